"""An adapter that lets the tests run our samplers in the OpenTelemetry SDK."""

from collections.abc import Sequence
from typing import final

from opentelemetry.context import Context
from opentelemetry.sdk.trace.sampling import Decision as SdkDecision
from opentelemetry.sdk.trace.sampling import Sampler as SdkSampler
from opentelemetry.sdk.trace.sampling import SamplingResult
from opentelemetry.trace import (
    Link,
    SpanKind,
    TraceState,
    get_current_span,
)
from opentelemetry.util.types import Attributes
from typing_extensions import override

from zerostate.telemetry.sampling.contract import Sampler


@final
class ToSdk(SdkSampler):
    """Adapter that exposes a `Sampler` to an OpenTelemetry SDK provider."""

    def __init__(self, sampler: Sampler) -> None:
        self._sampler = sampler

    @override
    def should_sample(
        self,
        parent_context: Context | None,
        trace_id: int,
        name: str,
        kind: SpanKind | None = None,
        attributes: Attributes = None,
        links: Sequence[Link] | None = None,
        trace_state: TraceState | None = None,
    ) -> SamplingResult:
        span = get_current_span(parent_context).get_span_context()
        parent = span if span.is_valid else None
        decision = self._sampler.decide(
            parent=parent,
            trace_id=trace_id,
            name=name,
            kind=kind if kind is not None else SpanKind.INTERNAL,
            attributes=attributes,
            links=links or (),
        )
        state = decision.trace_state
        if state is None and parent is not None:
            state = parent.trace_state
        # The SDK replaces the span's attributes with those of the result.
        merged = {**(attributes or {}), **(decision.attributes or {})}
        return SamplingResult(
            _SDK_DECISIONS[decision.record, decision.sampled],
            merged if decision.record else None,
            state,
        )

    @override
    def get_description(self) -> str:
        return repr(self._sampler)


_SDK_DECISIONS = {
    (True, True): SdkDecision.RECORD_AND_SAMPLE,
    (True, False): SdkDecision.RECORD_ONLY,
    (False, False): SdkDecision.DROP,
    (False, True): SdkDecision.RECORD_AND_SAMPLE,
}
