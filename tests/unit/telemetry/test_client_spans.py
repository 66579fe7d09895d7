"""The spans of clients within an unsampled request."""

import pytest

from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.program.client_spans import YieldingProvider
from zerostate.telemetry.recorder import RecorderProvider, SpanLimits
from zerostate.telemetry.sampling import AlwaysOff, ParentBased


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
