"""`suppress_tracing` and `is_tracing_enabled`."""

import asyncio
import threading

import pytest
import trio
from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.sdk.trace import TracerProvider as SdkTracerProvider

from kit.closed_port import UNREACHABLE_ADDRESS
from zerostate.semconv.spans import SpanSpec
from zerostate.telemetry import TelemetryConfig, TraceCarrier, init_tracer
from zerostate.telemetry.decorator import traced
from zerostate.telemetry.helper import TraceHelper
from zerostate.telemetry.remote import with_remote_span
from zerostate.telemetry.spans import LayerTracer
from zerostate.telemetry.suppression import is_tracing_enabled, suppress_tracing
from zerostate.testing import SpanRecorder, assert_trace

WORK = SpanSpec("work", "INTERNAL", "")


@pytest.fixture
def recorder():
    return SpanRecorder()


@pytest.fixture
def helper(recorder):
    return TraceHelper("shop", provider=recorder.provider)


def test_no_api_starts_spans_while_suppressed(recorder, helper):
    @traced(provider=recorder.provider)
    def work():
        pass

    layer = LayerTracer("test", recorder.provider)
    with helper.start_span("outer"), suppress_tracing():
        work()
        with helper.start_span("a"), layer.span(WORK, {}):
            pass
        with helper.start_span("own root", context=Context()):
            pass
        with with_remote_span("shop", "b", None, provider=recorder.provider):
            pass
        helper.start_manual_span("c").end()
    with helper.start_span("after"):
        pass

    assert_trace(
        recorder.spans,
        """
        outer
        after
        """,
    )


def test_enclosing_context_is_propagated_while_suppressed(helper):
    with helper.start_span("outer"):
        outside = TraceCarrier.inject()
        with suppress_tracing(), helper.start_span("inner") as inner:
            assert TraceCarrier.inject() == outside
            assert not inner.is_recording()


def test_suppressed_attributes_do_not_reach_enclosing_span(recorder, helper):
    with helper.start_span("outer"), suppress_tracing(), helper.start_span("inner"):
        trace.get_current_span().set_attribute("inner", True)

    assert recorder.named("outer").attributes == {}


def test_suppressed_failure_marks_enclosing_span(recorder, helper):
    with pytest.raises(KeyError), helper.start_span("outer"):
        with suppress_tracing(), helper.start_span("inner"):
            raise KeyError("x")

    assert_trace(recorder.spans, "outer ERROR=KeyError")


async def test_suppression_is_inherited_by_trio_tasks_and_threads(recorder):
    seen = {}

    async def look(name):
        seen[name] = is_tracing_enabled(recorder.provider)

    async with trio.open_nursery() as nursery:
        with suppress_tracing():
            nursery.start_soon(look, "started inside")
            seen["thread"] = await trio.to_thread.run_sync(
                is_tracing_enabled, recorder.provider
            )
        nursery.start_soon(look, "started after")

    assert seen == {"started inside": False, "thread": False, "started after": True}


def test_suppression_is_inherited_by_asyncio_tasks_and_threads(recorder):
    async def look():
        return is_tracing_enabled(recorder.provider)

    async def main():
        with suppress_tracing():
            inside = asyncio.create_task(look())
            thread = await asyncio.to_thread(is_tracing_enabled, recorder.provider)
        return await inside, thread, await look()

    assert asyncio.run(main()) == (False, False, True)


def test_other_threads_are_not_suppressed(recorder):
    seen = []
    with suppress_tracing():
        thread = threading.Thread(
            target=lambda: seen.append(is_tracing_enabled(recorder.provider))
        )
        thread.start()
        thread.join()

    assert seen == [True]


def test_suppression_nests(recorder):
    with suppress_tracing():
        with suppress_tracing():
            pass
        assert not is_tracing_enabled(recorder.provider)
    assert is_tracing_enabled(recorder.provider)


def test_exit_in_different_context_is_safe():
    section = suppress_tracing()
    thread = threading.Thread(target=section.__enter__)
    thread.start()
    thread.join()

    section.__exit__(None, None, None)
    assert is_tracing_enabled(SdkTracerProvider(shutdown_on_exit=False))


def test_is_tracing_enabled_follows_init_tracer():
    config = TelemetryConfig(service_name="s", otlp_endpoint=UNREACHABLE_ADDRESS)
    assert not is_tracing_enabled()
    with init_tracer(config):
        assert is_tracing_enabled()
        with suppress_tracing():
            assert not is_tracing_enabled()
    assert not is_tracing_enabled()
    with init_tracer(TelemetryConfig(service_name="s", enabled=False)) as telemetry:
        assert not is_tracing_enabled()
        assert not is_tracing_enabled(telemetry.provider)
