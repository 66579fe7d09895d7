"""The views of a busy stack leave the reading of spans to the rounds."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.stack.derived import data
from zerostate.stack.derived.request_counts import View
from zerostate.stack.selection.window import Window
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, MetricsQuery

_MINUTE = T0_NS // MINUTE_NS


@pytest.mark.parametrize(
    ("limit", "waits", "reads"), [(5, False, False), (5, True, True), (50, False, True)]
)
def test_busy_stack_estimates_requests_without_reading_spans(
    monkeypatch, limit, waits, reads
):
    monkeypatch.setattr(data, "MAX_UNSAMPLED_SPANS", limit)
    query = MetricsQuery(first_minute=_MINUTE, last_minute=_MINUTE + 1)

    async def run():
        async with watched(Recording().serve("api GET /", range(9)).batch()) as stack:
            stack.analyses.data.is_scheduled, stack.clock.now_s = True, 110
            await stack.analyses.data.feed.poll()
            samples, requests = stack.store.reader.samples, stack.analyses.requests
            samples.of_window = AsyncMock(wraps=samples.of_window)

            figures = await requests.figures(query, View.ENDPOINT, waits=waits)

            [row] = figures.measure(figures.services).rows
            assert row.durations.weight == 9
            assert samples.of_window.called == figures.is_complete == reads

    asyncio.run(run())


@pytest.mark.parametrize(("limit", "groups"), [(5, 0), (50, 1)])
def test_busy_stack_marks_errors_as_incomplete_instead_of_searching(
    monkeypatch, limit, groups
):
    monkeypatch.setattr(data, "MAX_UNSAMPLED_SPANS", limit)
    spans = Recording().serve("api GET /", range(9), error="KeyError")

    async def run():
        async with watched(spans.batch()) as stack:
            stack.analyses.data.is_scheduled, stack.clock.now_s = True, 60
            await stack.analyses.data.feed.poll()
            times_ns = T0_NS, stack.clock.wall_ns()
            window = await Window.load(stack.store.reader, times_ns)
            return (await stack.analyses.errors.groups(window, waits=False)).body

    body = asyncio.run(run())

    assert (len(body["groups"]), body["complete"]) == (groups, groups > 0)
