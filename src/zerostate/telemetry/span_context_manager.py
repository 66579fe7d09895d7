"""Span context manager that determines the span's outcome once, on exit.

``with tracer.start_span(...)`` is unsuitable because:

* it records ``trio.Cancelled`` as an ERROR, although cancellation is not a failure;
* nurseries raise ``ExceptionGroup``, which would become the ``exception.type`` of every
  failure;
* an OK status is final in OpenTelemetry, so it must not be set while the block can still
  fail.
"""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from types import TracebackType
from typing import TYPE_CHECKING, Final, final

from opentelemetry.context import Context, attach, detach, get_current
from opentelemetry.trace import (
    Link,
    Span,
    SpanKind,
    Status,
    StatusCode,
    Tracer,
    set_span_in_context,
)
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate.errors import ZeroStateError
from zerostate.telemetry.bound_ids import bind_new, ids_in, unbind
from zerostate.telemetry.outcome import record_block_exit
from zerostate.telemetry.recorder.bits import DISCARDED, SAMPLED
from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.telemetry.suppression import is_suppressed, suppressed_span

if TYPE_CHECKING:
    from contextvars import Token

_OPEN_BLOCKS: Final[dict[int, "SpanContextManager"]] = {}
"""Innermost open block of each recording span, keyed by ``id(span)``.

The block holds a reference to its span, so the id cannot be reused.
"""


@final
class SpanContextManager(AbstractContextManager[Span]):
    """Single-use context manager that starts a span, makes it current and ends it.

    A failure sets the status to ERROR with ``error.type``; cancellation sets
    ``zerostate.cancelled`` and leaves the status unset. Domain ids in `attributes` are
    bound to log lines inside the block. No span is started while tracing is suppressed.

    Do not use around a ``yield``: the span would stay current in the generator's consumer.
    """

    __slots__ = (
        "_adopted",
        "_attributes",
        "_context",
        "_context_inside",
        "_ids_token",
        "_kind",
        "_links",
        "_name",
        "_outer_token",
        "_span",
        "_span_token",
        "_succeeded",
        "_tracer",
    )

    def __init__(
        self,
        tracer: Tracer,
        name: str,
        *,
        kind: SpanKind = SpanKind.INTERNAL,
        attributes: Mapping[str, AttributeValue],
        context: Context | None = None,
        links: Sequence[Link] = (),
        is_context_attached: bool = False,
    ) -> None:
        """Store the arguments; the span starts on entry.

        Args:
            attributes: Set at span start, so that samplers can see them.
            context: Parent context; defaults to the current context.
            is_context_attached: Attach all of `context`, including baggage, inside the
                block.
        """
        self._tracer = tracer
        self._name = name
        self._kind = kind
        self._attributes = attributes
        self._context = context
        self._links = links
        self._context_inside = context if is_context_attached else None
        self._succeeded = False
        self._adopted = False
        self._span_token: Token[Context] | None = None
        self._ids_token: Token[Mapping[str, str]] | None = None
        self._outer_token: Token[Context] | None = None

    @override
    def __enter__(self) -> Span:
        if is_suppressed():
            span = self._enter_suppressed()
        else:
            if self._context_inside is not None:
                self._outer_token = attach(self._context_inside)
            span = self._start()
            self._span_token = attach(set_span_in_context(span))
            if span.is_recording():
                _OPEN_BLOCKS[id(span)] = self
        self._span = span
        self._ids_token = bind_new(ids_in(self._attributes))
        return span

    @override
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        is_discarded = False
        try:
            if exc is not None and self._span.is_recording():
                is_discarded = isinstance(exc, ZeroStateError) and not exc.is_traced
                if not is_discarded:
                    record_block_exit(self._span, exc)
            elif self._succeeded:
                self._confirm_success()
        finally:
            self._close(is_discarded=is_discarded)

    def _start(self) -> Span:
        return self._tracer.start_span(
            self._name,
            context=self._context,
            kind=self._kind,
            attributes=self._attributes,
            links=self._links or None,
            record_exception=False,
            set_status_on_exception=False,
        )

    def _enter_suppressed(self) -> Span:
        span = suppressed_span(self._context)
        self._context_inside = set_span_in_context(span, self._context_inside)
        self._outer_token = attach(self._context_inside)
        return span

    def _confirm_success(self) -> None:
        status = getattr(self._span, "status", None)
        # If the span does not expose its status, OK could overwrite an error.
        if status is not None and status.status_code is not StatusCode.ERROR:
            self._span.set_status(Status(StatusCode.OK))

    def _close(self, *, is_discarded: bool) -> None:
        if _OPEN_BLOCKS.get(key := id(self._span)) is self:
            del _OPEN_BLOCKS[key]
        if self._ids_token is not None:
            unbind(self._ids_token)
        if self._span_token is not None:
            detach(self._span_token)
            if is_discarded:
                _discard(self._span)
            else:
                self._span.end()
        # A generator may be finalised in a different context, where detaching would log
        # an error.
        if self._outer_token is not None and get_current() is self._context_inside:
            detach(self._outer_token)

    def adopt(self, name: str, attributes: Mapping[str, AttributeValue]) -> bool:
        """Reuse this block's span for an equivalent nested span; return True on success.

        A span can be adopted once, if the names match and no shared attribute differs.
        Additional `attributes` are set on the span.
        """
        if self._adopted or self._name != name:
            return False
        own = self._attributes
        if any(own.get(key, value) != value for key, value in attributes.items()):
            return False
        self._adopted = True
        self._span.set_attributes(dict(attributes))
        return True

    def discard(self) -> None:
        """Leave the block without exporting its span."""
        self._close(is_discarded=True)

    def succeed(self) -> None:
        """Set the status to OK on exit unless a failure is recorded."""
        self._succeeded = True


@final
class NoOpSpanContextManager(AbstractContextManager[Span]):
    """No-op replacement for `SpanContextManager` when tracing is off, at a third of the cost.

    Yields `span`, the current non-recording span, and still binds the domain ids.
    Single use.
    """

    __slots__ = ("_attributes", "_ids_token", "_span")

    def __init__(self, span: Span, attributes: Mapping[str, AttributeValue]) -> None:
        self._span = span
        self._attributes = attributes
        self._ids_token: Token[Mapping[str, str]] | None = None

    @override
    def __enter__(self) -> Span:
        self._ids_token = bind_new(ids_in(self._attributes))
        return self._span

    @override
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._ids_token is not None:
            unbind(self._ids_token)


def _discard(span: Span) -> None:
    """End `span` as unsampled. Another provider's span is left open, and so never exported."""
    if isinstance(span, RecordedSpan):
        span.bits = span.bits & ~SAMPLED | DISCARDED
        span.end()


def open_block(span: Span) -> SpanContextManager | None:
    """Return the open block that owns `span`, or None."""
    return _OPEN_BLOCKS.get(id(span))
