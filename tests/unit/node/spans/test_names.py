"""The wait for the names of a short job's executors."""

from types import SimpleNamespace

import pytest
import trio

from zerostate.node.spans.service import NAMES_TIMEOUT_S, SpanReturns
from zerostate.testing import SpanRecorder


@pytest.mark.parametrize(
    ("sharer", "wait_s"), [("bob", 0.5), ("silent", NAMES_TIMEOUT_S), ("absent", 0)]
)
async def test_wait_for_names_ends_with_the_promised_spans(
    autojump_clock, sharer, wait_s
):
    returns = SpanReturns(SpanRecorder().provider, sharing="all", collects=True)
    returns._tasks = [SimpleNamespace(sharers={sharer})]

    async def report():
        await trio.sleep(0.5)
        returns.names["bob"] = "laptop"

    async with trio.open_nursery() as nursery:
        nursery.start_soon(report)
        await returns.wait_for_names(frozenset({"bob", "silent"}))
        assert trio.current_time() == pytest.approx(wait_s, abs=0.1)
