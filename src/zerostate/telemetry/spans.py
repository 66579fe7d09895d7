"""`LayerTracer`, the span API for ZeroState's own layers, built on `SpanContextManager`.

Success leaves the status unset, as the OpenTelemetry specification requires of
instrumentation libraries.
"""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace import (
    Link,
    Span,
    SpanKind,
    TracerProvider,
    get_current_span,
)
from opentelemetry.util.types import AttributeValue

from zerostate.semconv.spans import SpanSpec
from zerostate.telemetry.outcome import (
    error_type,
    first_failure,
)
from zerostate.telemetry.provider import span_if_off
from zerostate.telemetry.sharing import ObservedProvider
from zerostate.telemetry.span_context_manager import (
    NoOpSpanContextManager,
    SpanContextManager,
    open_block,
)

__all__ = [
    "LayerTracer",
    "error_type",
    "first_failure",
]


class LayerTracer:
    """Span factory for one layer ("p2p", "guild", "execution", "payment", "node").

    Each layer subclasses it in ``tracing.py`` with a typed method per span. Safe to share
    between tasks and threads.

    Args:
        layer: Layer name; the instrumentation scope is ``zerostate.<layer>``.
        provider: Defaults to the global provider, even if `init_tracer` is called later.
    """

    def __init__(self, layer: str, provider: TracerProvider | None = None) -> None:
        self._provider = provider
        self._wrappers = (
            provider.wrappers if isinstance(provider, ObservedProvider) else {}
        )
        self._tracer = trace.get_tracer(f"zerostate.{layer}", tracer_provider=provider)

    def span(
        self,
        spec: SpanSpec,
        attributes: Mapping[str, AttributeValue],
        *,
        context: Context | None = None,
        links: Sequence[Link] = (),
        adopts: bool = False,
        **fields: str,
    ) -> AbstractContextManager[Span]:
        """Return a context manager that starts the span `spec`, makes it current and yields it.

        The outcome is recorded on exit: a failure sets the status to ERROR with
        ``error.type``; cancellation sets ``zerostate.cancelled`` and leaves the status
        unset. Do not use around a ``yield``: the span would stay current in the
        consumer.

        Args:
            spec: Span definition from `zerostate.semconv.spans`.
            attributes: Set at span start, so that samplers can see them.
            context: Parent context; defaults to the current context. An empty `Context`
                starts a new trace.
            links: Links to related spans.
            adopts: Reuse the current span if the caller already opened an equivalent one,
                avoiding a duplicate. The caller's block then records the outcome.
            fields: Values for the placeholders in ``spec.name``.
        """
        name = spec.name.format(**fields)
        if context is None:
            if (current := span_if_off(self._provider)) is not None:
                return NoOpSpanContextManager(current, attributes)
            if adopts:
                current = get_current_span()
                block = open_block(current)
                if block is not None and block.adopt(name, attributes):
                    return nullcontext(current)
        manager = SpanContextManager(
            self._tracer,
            name,
            kind=SpanKind[spec.kind],
            attributes=attributes,
            context=context,
            links=links,
        )
        wrap = self._wrappers.get(name)
        return manager if wrap is None else wrap(manager)
