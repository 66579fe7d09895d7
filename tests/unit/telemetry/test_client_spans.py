"""The spans of clients that are unsampled, or whose error is expected."""

import pytest

from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.program.client_spans import YieldingProvider
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sampling import AlwaysOff, AlwaysOn, ParentBased


@pytest.mark.parametrize(("client", "has_id"), [("redis", False), ("httpx", True)])
def test_unsampled_call_is_counted_and_has_an_id_only_if_it_propagates(client, has_id):
    ledger = SpanLedger()
    recorder = RecorderProvider(
        resource={},
        sampler=ParentBased(AlwaysOff()),
        sink=None,
        ledger=ledger,
        limits=SpanLimits(),
    )
    provider = YieldingProvider(recorder, lambda _: True)
    tracer = provider.get_tracer(f"opentelemetry.instrumentation.{client}")

    with (
        recorder.get_tracer("tests").start_as_current_span("request"),
        tracer.start_as_current_span("GET") as call,
    ):
        assert call.get_span_context().is_valid is has_id

    assert ledger.snapshot().sampled_out == 2


@pytest.mark.parametrize(
    ("name", "is_ok"), [("NoScriptError", True), ("ResponseError", False)]
)
def test_unknown_script_of_redis_is_no_failure(name, is_ok):
    recorder = RecorderProvider(
        resource={},
        sampler=AlwaysOn(),
        sink=None,
        ledger=SpanLedger(),
        limits=SpanLimits(),
    )
    provider = YieldingProvider(recorder, lambda _: True)
    tracer = provider.get_tracer("opentelemetry.instrumentation.redis")
    error = type(name, (Exception,), {})

    with pytest.raises(error), tracer.start_as_current_span("EVALSHA") as call:
        raise error

    assert (call.status.is_ok, call.is_recording()) == (is_ok, False)
