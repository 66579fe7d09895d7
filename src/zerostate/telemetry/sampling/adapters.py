"""Adapters between `Sampler` and OpenTelemetry SDK samplers. Imports the SDK."""

import logging
from collections.abc import Mapping, Sequence
from typing import final

from opentelemetry.context import Context
from opentelemetry.sdk.trace.sampling import Decision as SdkDecision
from opentelemetry.sdk.trace.sampling import Sampler as SdkSampler
from opentelemetry.sdk.trace.sampling import SamplingResult
from opentelemetry.trace import (
    Link,
    NonRecordingSpan,
    SpanContext,
    SpanKind,
    TraceState,
    get_current_span,
    set_span_in_context,
)
from opentelemetry.util.types import Attributes, AttributeValue
from typing_extensions import override

from zerostate.telemetry.sampling.contract import DROP, Decision, Sampler
from zerostate.telemetry.tracestate import EMPTY_TRACESTATE


@final
class FromSdk:
    """Adapter that exposes an OpenTelemetry SDK sampler as a `Sampler`.

    If the sampler raises, the span is dropped; the first failure is logged.
    """

    def __init__(self, sampler: SdkSampler) -> None:
        self._sampler = sampler
        self._has_failed = False

    def decide(
        self,
        *,
        parent: SpanContext | None,
        trace_id: int,
        name: str,
        kind: SpanKind,
        attributes: Mapping[str, AttributeValue] | None,
        links: Sequence[Link],
    ) -> Decision:
        """Delegate to the SDK sampler; see `Sampler.decide`."""
        context = Context()
        state = None
        if parent is not None:
            context = set_span_in_context(NonRecordingSpan(parent), context)
            state = parent.trace_state
        try:
            result = self._sampler.should_sample(
                context, trace_id, name, kind, attributes, links, state
            )
        except Exception:  # third-party code on the application's thread
            if not self._has_failed:
                self._has_failed = True
                logging.getLogger("zerostate.telemetry").exception(
                    "telemetry: the sampler %r raised an exception; dropping the span",
                    self._sampler,
                )
            return DROP
        initial = attributes or {}
        added = {
            key: value
            for key, value in (result.attributes or {}).items()
            if value is not initial.get(key)
        }
        return Decision(
            result.decision is not SdkDecision.DROP,
            result.decision is SdkDecision.RECORD_AND_SAMPLE,
            _convert_trace_state(state, result.trace_state),
            added or None,
        )

    @override
    def __repr__(self) -> str:
        return f"FromSdk({self._sampler.get_description()})"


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


def _convert_trace_state(
    before: TraceState | None, after: TraceState | None
) -> TraceState | None:
    # None means an empty tracestate in the SDK, but the parent's tracestate in
    # `Decision`.
    if after is before:
        return None
    if after is not None:
        return after
    return EMPTY_TRACESTATE if before else None
