"""The telemetry library's self-metrics and attributes match the registry."""

from kit.semconv_source import registry
from zerostate.semconv import attributes as attr
from zerostate.telemetry import span_attributes
from zerostate.telemetry.export.metrics import KINDS, metric_points
from zerostate.telemetry.export.snapshot import (
    DestinationSnapshot,
    Histogram,
    LedgerSnapshot,
    RecoveredSnapshot,
)
from zerostate.testing import SpanRecorder

DURATIONS = Histogram(bounds=(1.0,), counts=(1, 0), sum=0.5)


def populated_ledger():
    destination = DestinationSnapshot(
        exported=3,
        queued=1,
        spooled=0,
        dropped={"rejected": 1},
        recovered=RecoveredSnapshot(),
        inflight=1,
        pending_bytes=100,
        component_type="otlp_http_span_exporter",
        server_address="127.0.0.1",
        server_port=4318,
        durations={"": DURATIONS, "timeout": DURATIONS},
    )
    return LedgerSnapshot(
        started=6,
        live=1,
        ended=5,
        sampled_out=2,
        queue_spans=1,
        queue_capacity=2048,
        encoding=0,
        destinations={"main": destination},
    )


def test_emitted_metrics_match_registry():
    registered = {m.name: (m.kind, m.unit) for m in registry().metrics}

    assert {k.name: (k.instrument, k.unit) for k in KINDS} == registered


def test_metric_attributes_match_registry():
    points = list(metric_points(populated_ledger(), {"shutdown": 1}))

    for metric in registry().metrics:
        registered = {use.key for use in metric.uses}
        required = {use.key for use in metric.uses if use.level == "required"}
        emitted = [set(p.attributes) for p in points if p.name == metric.name]
        assert set().union(*emitted) == registered, metric.name
        assert all(keys >= required for keys in emitted), metric.name


def test_span_attribute_helpers_match_registry():
    (group,) = [group for group in registry().groups if group.name == "zerostate.marks"]

    recorder = SpanRecorder()
    with recorder.provider.get_tracer("t").start_as_current_span("marked") as span:
        span_attributes.record_success(span, 1.5)
        span_attributes.record_size(span, 2)
        span_attributes.record_count(span, 3)

    assert recorder.named("marked").attributes == {
        attr.DURATION_MS: 1.5,
        attr.SIZE_BYTES: 2,
        attr.COUNT: 3,
    }
    assert {use.key for use in group.uses} == set(recorder.named("marked").attributes)
