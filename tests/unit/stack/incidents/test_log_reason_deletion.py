"""A deletion reaches the reasons that quote log records."""

import asyncio

from kit.stack.incidents import erase, stored, watched
from kit.stack.reasons import FAULT, logged, slowdown
from zerostate.stack.store import LogQuery


def test_deletion_reaches_a_window_that_gained_as_many_records():
    async def run():
        async with watched(slowdown().batch()) as stack:
            logs = stack.store.logs
            await logs.write_protobuf(logged("no account for alice", FAULT))
            await stack.body(1_000)
            [before] = await stack.incidents(8_000)
            await logs.write_protobuf(logged("served", range(40), severity=9))
            query = LogQuery(words=("alice",))
            found = await stack.store.eraser.find_logs(query, 100)
            await erase(stack, logs=found.counts)
            await stack.listing.evaluator.erase_deleted()
            return before, await stack.incidents(), stored(stack)

    before, [after], database = asyncio.run(run())

    assert "alice" in before["summary"]
    assert "alice" not in after["summary"]
    assert b"alice" not in database
