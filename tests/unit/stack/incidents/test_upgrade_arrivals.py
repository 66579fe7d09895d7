"""Spans that arrive while the summaries of an earlier release are revised."""

import asyncio
from unittest.mock import patch

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from zerostate.stack.derived.span_reader import SpanReader
from zerostate.stack.incidents import summariser


def test_outage_that_arrives_between_the_poll_and_the_revision_is_found(monkeypatch):
    spans = Recording().serve("api GET /", range(241))
    spans.serve("api GET /", range(241, 300), error="timeout")
    read, late = SpanReader.read, [spans.batch(first_s=241)]

    async def run():
        async def read_after_arrival(*arguments):
            if late:
                await stack.store.write(late.pop())
            return await read(*arguments)

        async with watched(spans.batch(end_s=241)) as stack:
            assert not await stack.incidents(340)
            monkeypatch.setattr(summariser, "_REVISION", summariser._REVISION + 1)
            stack.restart()
            with patch.object(SpanReader, "read", read_after_arrival):
                await stack.incidents(350)
            return await stack.incidents(370)

    assert [each["effect"] for each in asyncio.run(run())] == ["failing"]
