"""What a view or another digest has read does not outlive its validity."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS
from unit.stack.requests.test_stored_requests import (
    _MINUTE,
    _QUERY,
    _rows,
    _settle,
    _totals,
)
from zerostate.stack.derived.span_reader import SpanReader
from zerostate.stack.requests.figures import outcomes_of
from zerostate.stack.store.context.repeatable_reads import repeatable_reads


def test_count_that_a_round_overtook_is_not_stored():
    spans = Recording().serve("api GET /", (0, 30))
    count = SpanReader.count

    async def run():
        async def count_slowly(*arguments):
            reading = await count(*arguments)
            await stack.store.write(spans.batch(first_s=20))
            await _settle(stack)
            return reading

        async with watched(spans.batch(end_s=20)) as stack:
            with patch.object(SpanReader, "count", count_slowly):
                await _totals(stack)
            await _settle(stack)
            assert await _totals(stack) == (2, 0)

    asyncio.run(run())


def test_concurrent_views_share_a_reading_until_the_database_is_rebuilt():
    spans = Recording().serve("api GET /", [0])

    async def run():
        async with watched(spans.batch()) as stack:
            with patch.object(
                SpanReader, "count", autospec=True, side_effect=SpanReader.count
            ) as count:
                await asyncio.gather(_totals(stack), _totals(stack))
                assert count.call_count == 1
                await stack.analyses.data.feed.rebuild(lambda: None)
                assert await _totals(stack) == (1, 0)
                assert count.call_count == 2

    asyncio.run(run())


@pytest.mark.parametrize("starts_ns", [None, range(T0_NS, T0_NS + 50 * 10**9)])
def test_count_includes_spans_that_arrived_after_its_view_began(starts_ns):
    spans = Recording().serve("api GET /", (10, 30), facts=http(404))
    query = replace(_QUERY, last_minute=_MINUTE, starts_ns=starts_ns)

    async def rejected(stack):
        return outcomes_of(await _rows(stack, query=query)).rejected

    async def run():
        async with watched(spans.batch(end_s=20)) as stack:
            with repeatable_reads():
                assert await rejected(stack) == 1
                await stack.store.write(spans.batch(first_s=20))
                await rejected(stack)
            assert await rejected(stack) == 2

    asyncio.run(run())
