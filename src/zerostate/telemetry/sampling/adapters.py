"""The adapter from OpenTelemetry SDK samplers to `Sampler`. Imports the SDK."""

import logging
from collections.abc import Mapping, Sequence
from typing import final

from opentelemetry.context import Context
from opentelemetry.sdk.trace.sampling import Decision as SdkDecision
from opentelemetry.sdk.trace.sampling import Sampler as SdkSampler
from opentelemetry.trace import (
    Link,
    NonRecordingSpan,
    SpanContext,
    SpanKind,
    TraceState,
    set_span_in_context,
)
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate.telemetry.sampling.contract import DROP, Decision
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
