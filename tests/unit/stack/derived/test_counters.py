"""How many of the minutes that have no counters yet are read for a view."""

import asyncio

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.stack.derived import counters
from zerostate.stack.derived.request_counts import View
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, MetricsQuery

_MINUTE = T0_NS // MINUTE_NS


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(counters, "_MAX_BRIEF_SPANS", 3)
    monkeypatch.setattr(counters, "_MAX_AWAITED_SPANS", 5)


def _counted(minutes, *, waits=False, is_scheduled=True):
    """Return the minutes that a view need not estimate, with one span per minute."""
    spans = Recording().serve("api GET /", range(0, minutes * 60, 60))
    query = MetricsQuery(
        first_minute=_MINUTE, last_minute=_MINUTE + minutes, step_minutes=1
    )

    async def run():
        async with watched(spans.batch()) as stack:
            stack.clock.now_s += (_MINUTE + 600) * 60 - stack.clock.wall_ns() / 1e9
            stack.analyses.data.is_scheduled = is_scheduled
            requests = stack.analyses.requests
            await stack.analyses.data.feed.poll()
            await requests.release_memory()
            return await requests.figures(query, View.SERVICE, waits=waits)

    figures = asyncio.run(run())
    rows = figures.measure(figures.services).rows
    assert [row.durations.weight for row in rows] == [1] * minutes
    exact = [row.minute - _MINUTE for row in rows if not row.durations.is_estimate]
    assert figures.is_complete == (len(exact) == minutes)
    return exact


def test_small_backlog_is_counted():
    assert _counted(3) == [0, 1, 2]


def test_large_backlog_is_left_to_the_rounds():
    assert _counted(4) == []


@pytest.mark.parametrize("options", [{"waits": True}, {"is_scheduled": False}])
def test_newest_part_of_a_backlog_is_counted_when_waiting_or_without_rounds(options):
    assert _counted(8, **options) == [3, 4, 5, 6, 7]
