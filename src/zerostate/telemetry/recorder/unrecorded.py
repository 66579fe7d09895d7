"""Non-recording span for traces that were sampled out; it only propagates context."""

from collections.abc import Callable
from typing import TYPE_CHECKING, final

from opentelemetry.trace import NonRecordingSpan, SpanContext
from typing_extensions import override

from zerostate.telemetry.recorder.bits import TRACE_FLAGS
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context

if TYPE_CHECKING:
    from opentelemetry.trace import TraceState


@final
class UnrecordedSpan(NonRecordingSpan):
    """Non-recording span with a unique id, so that downstream spans still form a trace.

    The span context is built lazily, because it is rarely needed.
    """

    __slots__ = (
        "bits",
        "built_context",
        "count_child",
        "span_id",
        "trace_id",
        "trace_state",
    )

    trace_id: int
    span_id: int
    bits: int
    """W3C trace flags; the sampled flag is never set."""
    trace_state: "TraceState | None"
    built_context: SpanContext | None
    count_child: Callable[[], object] | None
    """Counts a child as sampled out; None if the sampler may record a child."""

    @override
    def get_span_context(self) -> SpanContext:
        context = self.built_context
        if context is None:
            context = SpanContext(
                self.trace_id,
                self.span_id,
                False,
                TRACE_FLAGS[self.bits],
                self.trace_state,
            )
            self.built_context = context
        return context

    @override
    def __repr__(self) -> str:
        return f"UnrecordedSpan({self.get_span_context()!r})"


def skip_child() -> bool:
    """Count a child of the current span as sampled out, if the sampler would drop it.

    The caller then need not start a span that it neither propagates nor makes current.
    """
    parent = get_context().get(SPAN_KEY)
    if type(parent) is not UnrecordedSpan or parent.count_child is None:
        return False
    parent.count_child()
    return True
