"""The global tracer provider installed by `init_tracer`."""

import copy
import sys

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from zerostate.telemetry import TelemetryConfig, init_tracer
from zerostate.telemetry.export import DestinationConfig, FileTarget
from zerostate.telemetry.provider import DelegatingTracerProvider
from zerostate.telemetry.sanitising import SanitiseConfig


@pytest.fixture
def config(tmp_path):
    target = FileTarget(path=str(tmp_path / "spans.jsonl"))
    to_file = DestinationConfig(name="file", target=target)

    def make(**fields):
        return TelemetryConfig(service_name="shop", destinations=(to_file,), **fields)

    return make


def test_global_provider_supports_sdk_methods(config):
    exporter = InMemorySpanExporter()
    with init_tracer(config()) as telemetry:
        provider = trace.get_tracer_provider()
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        trace.get_tracer("t").start_span("seen").end()

        assert provider.resource.attributes["service.name"] == "shop"
        assert provider.force_flush()
        assert telemetry.stats().destinations["file"].exported == 1
        assert provider.shutdown()
        trace.get_tracer("t").start_span("late").end()

    assert [span.name for span in exporter.get_finished_spans()] == ["seen"]
    assert telemetry.stats().ended == 1


def test_sdk_methods_work_when_tracing_is_disabled(config):
    for enabled in (False, True):
        with init_tracer(config(enabled=enabled)):
            provider = trace.get_tracer_provider()
        # After a shutdown it is as if tracing was disabled.
        provider.add_span_processor(SimpleSpanProcessor(InMemorySpanExporter()))
        assert provider.resource.attributes["service.name"] == "shop"
        assert provider.force_flush(10)
        assert provider.shutdown()


def test_unknown_attributes_are_not_delegated():
    provider = DelegatingTracerProvider()

    assert not hasattr(provider, "nonsense")
    assert not hasattr(copy.copy(provider), "_private")


LAYERS = {
    "execution": lambda tracer: tracer.trace_task_execution("task", "guild"),
    "guild": lambda tracer: tracer.trace_create_guild(),
    "node": lambda tracer: tracer.trace_task("task"),
    "p2p": lambda tracer: tracer.trace_health_check("peer"),
    "payment": lambda tracer: tracer.trace_payment_flow("task", "peer"),
}
TRACERS = {
    "execution": "ExecutionTracer",
    "guild": "GuildTracer",
    "node": "NodeTracer",
    "p2p": "P2PTracer",
    "payment": "PaymentTracer",
}


@pytest.mark.skipif(sys.platform != "linux", reason="peers need Linux")
@pytest.mark.parametrize("layer", LAYERS)
def test_layer_tracers_default_to_global_provider(config, layer):
    # The environments of `make test-versions` lack the peers' dependencies.
    kind = getattr(pytest.importorskip(f"zerostate.{layer}.tracing"), TRACERS[layer])
    early = kind()
    with LAYERS[layer](early) as span:
        assert not span.is_recording()
    with init_tracer(config()):
        for tracer in (early, kind()):
            with LAYERS[layer](tracer) as span:
                assert span.is_recording()
                assert span.instrumentation_scope.name == f"zerostate.{layer}"


@pytest.mark.parametrize("redacted", [{}, {"exception.stacktrace": "drop"}])
def test_exception_of_a_database_call_has_the_line_of_its_caller(config, redacted):
    exporter = InMemorySpanExporter()
    with init_tracer(config(sanitising=SanitiseConfig(attributes=redacted))):
        trace.get_tracer_provider().add_span_processor(SimpleSpanProcessor(exporter))
        with trace.get_tracer("t").start_span(
            "GET", attributes={"db.system": "redis"}
        ) as call:
            call.record_exception(OSError())

    [event] = exporter.get_finished_spans()[0].events
    function = event.attributes.get("code.function.name", "")
    assert function.endswith("line_of_its_caller") == (not redacted)
