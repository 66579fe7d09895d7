"""Tracer for disabled tracing: records nothing, but forwards the parent's context.

The API's ``NoOpTracer`` is unsuitable: it costs as much as a recorded span, and in older
versions it discards an explicit parent context.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeVar, final

from opentelemetry.context import Context
from opentelemetry.trace import (
    INVALID_SPAN,
    Link,
    NonRecordingSpan,
    NoOpTracer,
    Span,
    SpanKind,
    get_current_span,
    set_span_in_context,
)
from opentelemetry.util._decorator import _agnosticcontextmanager
from opentelemetry.util.types import Attributes
from typing_extensions import override

from zerostate.telemetry.runtime.runtime_context import (
    SPAN_KEY,
    get_context,
    reset_context,
    set_context,
)

_F = TypeVar("_F", bound=Callable[..., object])


@final
class DisabledTracer(NoOpTracer):
    @override
    def start_span(
        self,
        name: str,
        context: Context | None = None,
        kind: SpanKind = SpanKind.INTERNAL,
        attributes: Attributes = None,
        links: Sequence[Link] | None = None,
        start_time: int | None = None,
        record_exception: bool = True,
        set_status_on_exception: bool = True,
    ) -> Span:
        if context is None:
            current = get_context().get(SPAN_KEY, INVALID_SPAN)
            if type(current) is NonRecordingSpan:
                return current
        return NonRecordingSpan(get_current_span(context).get_span_context())

    @override
    def start_as_current_span(
        self,
        name: str,
        context: Context | None = None,
        kind: SpanKind = SpanKind.INTERNAL,
        attributes: Attributes = None,
        links: Sequence[Link] | None = None,
        start_time: int | None = None,
        record_exception: bool = True,
        set_status_on_exception: bool = True,
        end_on_exit: bool = True,
    ) -> Any:
        if context is None:
            current = get_context().get(SPAN_KEY)
            if current is None:
                return _NO_PARENT
            if type(current) is NonRecordingSpan:
                block = _UnchangedContext()
                block.span = current
                return block
        return _forward(self, context)


@final
class _UnchangedContext:
    """Block whose span is already current. Reusable, and a no-op as a decorator."""

    __slots__ = ("span",)

    span: Span

    def __enter__(self) -> Span:
        return self.span

    def __exit__(self, exc_type: object, exc: object, traceback: object) -> None:
        pass

    def __call__(self, function: _F) -> _F:
        return function


_NO_PARENT: Final = _UnchangedContext()
_NO_PARENT.span = INVALID_SPAN


@_agnosticcontextmanager  # unlike contextlib's, it also decorates coroutine functions
def _forward(tracer: DisabledTracer, parent: Context | None) -> Iterator[Span]:
    span = tracer.start_span("", parent)
    inside = set_span_in_context(span)
    token = set_context(inside)
    try:
        yield span
    finally:
        try:  # noqa: SIM105  # faster than `suppress`
            reset_context(token)
        except ValueError:  # a generator that is finalised in another context
            pass


DISABLED_TRACER: Final = DisabledTracer()
