"""An incident outlives its spans, although a late span has its time replayed."""

import asyncio

import pytest

from kit.stack.incidents import briefs, erase, expire, watched
from kit.stack.recording import Recording
from zerostate.stack.derived.limits import Retention


@pytest.mark.parametrize("deletes", [False, True])
def test_incident_remains_beside_a_minute_that_still_has_spans(deletes):
    spans = Recording()
    traces = [
        spans.query(
            "web GET", at, error="refused" if 100 <= at < 140 else None
        ).trace_id
        for at in range(0, 200, 2)
    ]
    spans.add("shop GET", 30)
    unrelated = spans.add("other GET", 390)
    now_s = 500 if deletes else 2_000

    async def run():
        async with watched(spans.batch(), retention=Retention(1_000, 10**6)) as stack:
            [incident] = briefs(await stack.incidents(400))
            await expire(stack, traces)
            if deletes:
                await erase(stack, [unrelated.trace_id])
                await stack.listing.evaluator.erase_deleted()
            assert briefs(await stack.incidents(now_s)) == [incident]
            await stack.store.write(Recording().serve("shop GET", [-100]).batch())
            assert briefs(await stack.incidents(now_s + 10)) == [incident]

    asyncio.run(run())
