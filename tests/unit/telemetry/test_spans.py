"""`LayerTracer` and the recording of span outcomes."""

import pytest
import trio
from opentelemetry.context import Context, attach, detach
from opentelemetry.trace import (
    NonRecordingSpan,
    NoOpTracerProvider,
    SpanContext,
    StatusCode,
    get_current_span,
    set_span_in_context,
)

from zerostate.errors import PeerLostError, RemoteError
from zerostate.semconv import attributes as attr
from zerostate.semconv.spans import SpanSpec
from zerostate.telemetry import LayerTracer
from zerostate.telemetry.bound_ids import bound_ids
from zerostate.telemetry.outcome import MAX_MESSAGE_CHARS
from zerostate.telemetry.provider import DelegatingTracerProvider
from zerostate.testing import SpanRecorder, assert_trace

WORK = SpanSpec("work", "INTERNAL", "")
CALL = SpanSpec("call.{type}", "CLIENT", "")


@pytest.fixture
def recorder():
    return SpanRecorder()


@pytest.fixture
def tracer(recorder):
    return LayerTracer("test", recorder.provider)


def test_success_leaves_status_unset(recorder, tracer):
    with tracer.span(CALL, {"size": 1}, type="ping"):
        pass

    span = recorder.named("call.ping")
    assert span.status.status_code is StatusCode.UNSET
    assert span.attributes == {"size": 1}
    assert span.instrumentation_scope.name == "zerostate.test"
    assert_trace(recorder.spans, "call.ping CLIENT")


def test_failure_sets_error_code_and_one_exception_event(recorder, tracer):
    with pytest.raises(PeerLostError), tracer.span(WORK, {}):
        raise PeerLostError("gone" * 1000)

    span = recorder.named("work")
    assert span.status.status_code is StatusCode.ERROR
    assert len(span.status.description) == MAX_MESSAGE_CHARS
    assert span.attributes["error.type"] == "peer_lost"
    assert [event.name for event in span.events] == ["exception"]


def test_remote_error_uses_peer_code(recorder, tracer):
    with pytest.raises(RemoteError), tracer.span(WORK, {}):
        raise RemoteError("guild_full", "50 members")

    assert recorder.named("work").attributes["error.type"] == "guild_full"


def test_other_exception_uses_class_name(recorder, tracer):
    with pytest.raises(KeyError), tracer.span(WORK, {}):
        raise KeyError("x")

    assert recorder.named("work").attributes["error.type"] == "KeyError"


async def test_cancellation_is_not_an_error(recorder, tracer, autojump_clock):
    with trio.move_on_after(1), tracer.span(WORK, {}):
        await trio.sleep_forever()

    span = recorder.named("work")
    assert span.status.status_code is StatusCode.UNSET
    assert span.attributes == {"zerostate.cancelled": True}
    assert not span.events


async def test_exception_group_is_unwrapped(recorder, tracer):
    async def fail():
        raise PeerLostError("gone")

    with pytest.RaisesGroup(PeerLostError), tracer.span(WORK, {}):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fail)
            nursery.start_soon(trio.sleep_forever)

    assert recorder.named("work").attributes["error.type"] == "peer_lost"


def test_empty_context_starts_new_trace(recorder, tracer):
    with tracer.span(WORK, {}):
        with tracer.span(CALL, {}, type="a"):
            pass
        with tracer.span(CALL, {}, type="b", context=Context()):
            pass

    assert_trace(
        recorder.spans,
        """
        work
          call.a CLIENT
        call.b CLIENT
        """,
    )


def test_span_without_provider_is_no_op():
    with LayerTracer("test").span(WORK, {"a": 1}) as span:
        assert not span.is_recording()


def test_disabled_tracing_binds_ids_and_propagates_context():
    switch = DelegatingTracerProvider()
    tracer = LayerTracer("test", switch)
    parent = set_span_in_context(NonRecordingSpan(SpanContext(1, 2, is_remote=True)))
    token = attach(parent)
    try:
        with tracer.span(WORK, {attr.TASK_ID: "a", "size": 1}) as span:
            assert not span.is_recording()
            assert span.get_span_context().trace_id == 1
            assert get_current_span().get_span_context().span_id == 2
            with tracer.span(WORK, {attr.TASK_ID: "b"}):
                assert bound_ids() == {attr.TASK_ID: "b"}
            assert bound_ids() == {attr.TASK_ID: "a"}
        assert bound_ids() == {}
    finally:
        detach(token)


def test_disabled_tracing_does_not_modify_third_party_span(recorder):
    with recorder.provider.get_tracer("theirs").start_as_current_span("theirs"):
        with LayerTracer("test").span(WORK, {}) as span:
            span.set_attribute("ours", 1)
    assert recorder.named("theirs").attributes == {}


def test_tracer_follows_provider_switch(recorder):
    switch = DelegatingTracerProvider()
    tracer = LayerTracer("test", switch)
    with tracer.span(WORK, {}):
        pass
    switch.switch(recorder.provider)
    with tracer.span(CALL, {}, type="ping"):
        pass
    switch.switch(NoOpTracerProvider())
    with tracer.span(WORK, {}):
        pass
    assert_trace(recorder.spans, "call.ping CLIENT")


def test_equivalent_enclosing_span_is_adopted(recorder, tracer):
    same_layer = LayerTracer("test", recorder.provider)
    with same_layer.span(WORK, {"peer.id": "a"}) as by_hand:
        with tracer.span(WORK, {"peer.id": "a", "size": 1}, adopts=True) as own:
            assert own is by_hand
        assert not recorder.spans, "the outer block ends the span"

    assert_trace(recorder.spans, "work")
    assert recorder.named("work").attributes == {"peer.id": "a", "size": 1}


def test_different_span_is_not_adopted(recorder, tracer):
    with tracer.span(WORK, {"peer.id": "a"}):
        with tracer.span(WORK, {"peer.id": "b"}, adopts=True):
            pass
        with tracer.span(CALL, {"peer.id": "a"}, type="ping", adopts=True):
            pass

    assert_trace(recorder.spans, "work\n  work\n  call.ping CLIENT")


def test_span_is_adopted_only_once(recorder, tracer):
    with tracer.span(WORK, {}):
        for _ in range(2):
            with tracer.span(WORK, {}, adopts=True):
                pass

    assert_trace(recorder.spans, "work\n  work")


def test_failure_in_adopted_span_is_recorded_once(recorder, tracer):
    with (
        pytest.raises(PeerLostError),
        tracer.span(WORK, {}),
        tracer.span(WORK, {}, adopts=True),
    ):
        raise PeerLostError("gone")

    span = recorder.named("work")
    assert span.status.status_code is StatusCode.ERROR
    assert [event.name for event in span.events] == ["exception"]
