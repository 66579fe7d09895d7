"""What a view or another digest has read does not outlive its validity."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS
from unit.stack.requests.test_stored_requests import _MINUTE, _QUERY, _totals
from zerostate.stack.derived.span_reader import SpanReader
from zerostate.stack.requests.figures import outcomes_of
from zerostate.stack.store.context.repeatable_reads import repeatable_reads


@pytest.mark.parametrize("event", ["rebuild", "deletion"])
def test_overtaken_count_is_neither_offered_nor_kept(event):
    spans = Recording().serve("api GET /", (0, 1_000))
    count = SpanReader.count

    async def run():
        async def count_during_traffic(*arguments):
            await stack.store.write(spans.batch(first_s=20))
            await feed.poll()
            return await count(*arguments)

        async with watched(spans.batch(end_s=20)) as stack:
            requests, feed = stack.analyses.requests, stack.analyses.data.feed
            with patch.object(SpanReader, "count", count_during_traffic):
                await _totals(stack)
            assert _MINUTE not in requests._offers
            if event == "rebuild":
                await feed.rebuild(lambda: None)
            else:
                await requests.erase_deleted()
            with patch.object(
                SpanReader, "count", autospec=True, side_effect=count
            ) as recount:
                await _totals(stack)
            assert recount.call_count == 1

    asyncio.run(run())


@pytest.mark.parametrize("starts_ns", [None, range(T0_NS, T0_NS + 50 * 10**9)])
def test_count_includes_spans_that_arrived_after_its_view_began(starts_ns):
    spans = Recording().serve("api GET /", (10, 30), facts=http(404))
    query = replace(_QUERY, last_minute=_MINUTE, starts_ns=starts_ns)

    async def rejected(stack):
        figures = await stack.analyses.requests.figures(query, waits=True)
        metrics = await stack.store.reader.operation_metrics(query)
        return outcomes_of(figures.endpoints(metrics)).rejected

    async def run():
        async with watched(spans.batch(end_s=20)) as stack:
            with repeatable_reads():
                assert await rejected(stack) == 1
                await stack.store.write(spans.batch(first_s=20))
                await rejected(stack)
            assert await rejected(stack) == 2

    asyncio.run(run())
