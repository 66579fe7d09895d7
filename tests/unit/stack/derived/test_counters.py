"""How much a view reads of the minutes that have no counters yet."""

import asyncio
from math import inf
from unittest.mock import patch

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.errors import StoreUnavailableError
from zerostate.stack.derived import counters, follower, span_reader
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, MetricsQuery

_MINUTE = T0_NS // MINUTE_NS


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(follower, "MAX_DIRECT_SPANS", 0)
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 20)
    monkeypatch.setattr(counters, "_MAX_BRIEF_BATCHES", 3)


def _batch_sizes(minutes, *, waits=False, batch_s=0, now_min=600, round_fails=False):
    """Return the minutes in each batch that a view reads, with one span per minute."""
    spans = Recording().serve("api GET /", range(0, minutes * 60, 60))
    query = MetricsQuery(first_minute=_MINUTE, last_minute=_MINUTE + minutes)

    async def run():
        async with watched(spans.batch()) as stack:
            stack.clock.now_s += (_MINUTE + now_min) * 60 - stack.clock.wall_ns() / 1e9
            stack.analyses.data.is_scheduled = True
            requests = stack.analyses.requests
            if round_fails:
                error = StoreUnavailableError("the disk is full")
                with patch.object(requests, "_run_round", side_effect=error):
                    await requests.advance()
            reader = requests._reader
            with (
                patch.object(reader, "count", wraps=reader.count) as count,
                patch.object(counters, "monotonic", lambda: count.call_count * batch_s),
            ):
                figures = await requests.figures(query, waits=waits)
            sizes = [len(each.args[0]) for each in count.call_args_list]
            assert figures.is_complete == (sum(sizes) == minutes)
            return sizes

    return asyncio.run(run())


def test_brief_read_has_small_batches():
    assert _batch_sizes(6) == [2, 2, 2]


def test_brief_read_stops_at_its_time_limit():
    assert _batch_sizes(6, batch_s=0.3) == [2, 2]


def test_brief_read_leaves_a_backlog_to_the_rounds():
    assert _batch_sizes(8) == []


@pytest.mark.parametrize("options", [{"now_min": 0}, {"round_fails": True}])
def test_brief_read_counts_a_backlog_that_the_rounds_do_not(options):
    assert _batch_sizes(8, **options) == [2, 2, 2, 2]


def test_view_that_waits_reads_a_backlog_for_longer():
    assert _batch_sizes(80, waits=True, batch_s=2) == [20, 20, 20]


def test_small_store_is_read_completely(monkeypatch):
    monkeypatch.setattr(follower, "MAX_DIRECT_SPANS", inf)

    assert _batch_sizes(40, batch_s=60) == [20, 20]
