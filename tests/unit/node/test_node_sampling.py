"""The node's sampler, with its separate rate for background traces."""

import pytest
from opentelemetry.context import Context
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.trace import Link, SpanContext, set_span_in_context

from kit.sdk_sampler import ToSdk
from zerostate.node.sampling import node_sampler
from zerostate.node.tracing import NodeTracer
from zerostate.p2p import P2PTracer
from zerostate.semconv import attributes as attr
from zerostate.telemetry import TraceCarrier

ROOTS = 400
MARKED = {attr.BACKGROUND: True}


def sampled_fraction(sampler, name, attributes=None, *, context=None, links=()):
    """Return the fraction of spans that `sampler` samples."""
    tracer = TracerProvider(sampler=ToSdk(sampler)).get_tracer("test")
    sampled = 0
    for _ in range(ROOTS):
        span = tracer.start_span(
            name, context or Context(), attributes=attributes, links=links
        )
        sampled += span.is_recording()
        span.end()
    return sampled / ROOTS


@pytest.fixture(autouse=True)
def _no_sampler_in_the_environment(monkeypatch):
    monkeypatch.delenv("OTEL_TRACES_SAMPLER", raising=False)
    monkeypatch.delenv("OTEL_TRACES_SAMPLER_ARG", raising=False)


@pytest.mark.parametrize(
    ("name", "attributes"),
    [("guild.heartbeat", {}), ("p2p.health_check", MARKED), ("p2p.dht.get", MARKED)],
)
def test_background_roots_use_background_rate(name, attributes):
    assert sampled_fraction(
        node_sampler(None, 0.25), name, attributes
    ) == pytest.approx(0.25, abs=0.12)
    assert sampled_fraction(node_sampler(None, 0.0), name, attributes) == 0
    assert sampled_fraction(node_sampler(None, 1.0), name, attributes) == 1


@pytest.mark.parametrize("name", ["task.run", "p2p.health_check", "p2p.dht.get"])
def test_user_initiated_roots_use_default_rate(name):
    assert sampled_fraction(node_sampler(None, 0.0), name) == 1
    assert sampled_fraction(node_sampler(0.0, 1.0), name) == 0


def test_background_rate_is_capped_by_default_rate():
    assert sampled_fraction(node_sampler(0.0, 1.0), "guild.heartbeat") == 0
    assert sampled_fraction(
        node_sampler(0.25, 1.0), "guild.heartbeat"
    ) == pytest.approx(0.25, abs=0.12)


def test_link_does_not_affect_background_rate():
    linked = SpanContext(0xFF << 120, 1, is_remote=False)
    links = [Link(linked, {attr.LINK_TRUST: "own"})]

    sampled = sampled_fraction(node_sampler(None, 0.25), "guild.heartbeat", links=links)

    assert sampled == pytest.approx(0.25, abs=0.12)


def test_child_span_follows_parent_decision():
    recorded = TracerProvider().get_tracer("test").start_span("parent")

    inside = set_span_in_context(recorded)

    sampled = sampled_fraction(
        node_sampler(None, 0.0), "guild.heartbeat", MARKED, context=inside
    )
    assert sampled == 1


def test_environment_sampler_applies_to_other_spans(monkeypatch):
    monkeypatch.setenv("OTEL_TRACES_SAMPLER", "always_off")
    assert sampled_fraction(node_sampler(None, 1.0), "task.run") == 0
    assert sampled_fraction(node_sampler(None, 1.0), "guild.heartbeat") == 0

    monkeypatch.setenv("OTEL_TRACES_SAMPLER", "parentbased_traceidratio")
    monkeypatch.setenv("OTEL_TRACES_SAMPLER_ARG", "0.25")
    assert sampled_fraction(node_sampler(None, 0.0), "task.run") == pytest.approx(
        0.25, abs=0.12
    )
    assert sampled_fraction(node_sampler(None, 0.0), "guild.heartbeat") == 0


def test_unknown_environment_sampler_logs_warning(monkeypatch, caplog):
    monkeypatch.setenv("OTEL_TRACES_SAMPLER", "sometimes")

    assert sampled_fraction(node_sampler(None, 0.0), "task.run") == 1
    assert "OTEL_TRACES_SAMPLER: 'sometimes'" in caplog.text


@pytest.mark.parametrize(
    "name",
    [
        "job.run",
        "task.executor.check",
        "task.queue.check",
        "p2p.health_check",
        "p2p.connection.close",
    ],
)
def test_jobs_and_checks_are_sampled_at_any_rate_above_zero(name):
    assert sampled_fraction(node_sampler(0.1, 0.0), name) == 1
    assert sampled_fraction(node_sampler(0.0, 0.0), name) == 0


def test_job_of_an_unsampled_caller_starts_a_sampled_trace():
    tracer = NodeTracer(TracerProvider(sampler=ToSdk(node_sampler(0.1, 0.0))))
    caller = TraceCarrier(f"00-{'ab' * 16}-{'cd' * 8}-00")

    with tracer.trace_job("job", "name", caller, {}):
        assert TraceCarrier.inject().span_context().trace_flags.sampled


def test_reporting_check_is_sampled_unless_background_work_is_off():
    check = "p2p.health_check", {**MARKED, attr.HEALTH_IS_REPORT: True}

    assert sampled_fraction(node_sampler(0.1, 0.05), *check) == 1
    assert sampled_fraction(node_sampler(0.1, 0.0), *check) == 0


def test_close_within_an_unsampled_trace_is_recorded_with_the_roster_name():
    provider = TracerProvider(sampler=ToSdk(node_sampler(0.1, 0.0)))
    tracer = P2PTracer(provider)
    tracer.name_of = {"id": "bob"}.get

    with (
        provider.get_tracer("test").start_as_current_span("guild.heartbeat"),
        tracer.trace_connection("id", "close", reason="local") as span,
    ):
        assert span.attributes[attr.PEER_NAME] == "bob"
