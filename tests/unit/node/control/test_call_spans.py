"""The lifetime and outcome of ``task.call`` spans."""

import pytest
import trio

from zerostate.node.control.calls import RETRY_TIMEOUT_S, CallSpans
from zerostate.node.tracing import NodeTracer
from zerostate.testing import SpanRecorder


@pytest.fixture
def recorder():
    return SpanRecorder()


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("", {}),
        ("trap", {"error.type": "trap"}),
        ("cancelled", {"zerostate.cancelled": True}),
    ],
)
async def test_attempts_share_a_span_with_the_clients_outcome(
    recorder, autojump_clock, code, expected
):
    async with trio.open_nursery() as nursery:
        calls = CallSpans(NodeTracer(recorder.provider), nursery)
        async with calls.attempt("call", {}) as first:
            pass
        async with calls.attempt("call", {}) as second:
            await trio.sleep(2 * RETRY_TIMEOUT_S)
        calls.end("call", code)

    (span,) = recorder.spans
    assert first == second != {}
    assert dict(span.attributes) == expected


@pytest.mark.parametrize(
    ("is_attached", "open_s"), [(True, 1), (False, RETRY_TIMEOUT_S)]
)
async def test_span_of_a_killed_client_is_cancelled(
    recorder, autojump_clock, is_attached, open_s
):
    started_s = trio.current_time()
    async with trio.open_nursery() as nursery:
        calls = CallSpans(NodeTracer(recorder.provider), nursery)
        with trio.move_on_after(1):
            async with calls.attempt("call", {}):
                if is_attached:
                    await trio.sleep_forever()

    (span,) = recorder.spans
    assert span.attributes["zerostate.cancelled"]
    assert trio.current_time() - started_s == pytest.approx(open_s)
