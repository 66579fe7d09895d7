"""The context manager that makes a span current.

The context storage is shared with OpenTelemetry, so ``get_current_span`` sees these
spans and the recorder sees spans of other implementations.
"""

import functools
import inspect
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager
from types import TracebackType
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast, final

from opentelemetry.context import Context
from opentelemetry.trace import Link, Span, SpanKind, Tracer
from opentelemetry.util.types import Attributes

from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.telemetry.runtime.runtime_context import (
    SPAN_KEY,
    get_context,
    reset_context,
    set_context,
)

if TYPE_CHECKING:
    from contextvars import Token

P = ParamSpec("P")
R = TypeVar("R")


@final
class CurrentSpan:
    """Context manager and decorator returned by ``start_as_current_span``.

    Behaves like the SDK's, but also tolerates being exited out of order or in a different
    context, as happens with abandoned generators. In that case nothing is logged, and any
    context that still has this span as current reverts to the previous span.
    """

    __slots__ = (
        "_before",
        "_context",
        "_span",
        "_token",
        "attributes",
        "ends",
        "kind",
        "links",
        "name",
        "parent_context",
        "records_exceptions",
        "sets_status",
        "start_time",
        "tracer",
    )

    tracer: Tracer
    name: str
    parent_context: Context | None
    kind: SpanKind
    attributes: Attributes
    links: Sequence[Link] | None
    start_time: int | None
    records_exceptions: bool
    sets_status: bool
    ends: bool
    _before: Context
    _context: Context
    _span: Span
    _token: "Token[Context]"

    def __enter__(self) -> Span:
        """Start the span and make it current."""
        span = self.tracer.start_span(
            self.name,
            self.parent_context,
            self.kind,
            self.attributes,
            self.links,
            self.start_time,
            self.records_exceptions,
            self.sets_status,
        )
        self._before = before = get_context()
        # Inlines `set_span_in_context`; `Context.__setitem__` raises.
        values = before.copy()
        values[SPAN_KEY] = span
        self._context = context = Context(values)
        self._span = span
        self._token = set_context(context)
        return span

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc_val: BaseException | None,
        exc_tb: TracebackType | None,
    ) -> None:
        """Restore the previous context, record any failure and end the span."""
        span = self._span
        if get_context() is self._context:
            try:
                reset_context(self._token)
            except (ValueError, RuntimeError):
                # Entered in another task or thread. Its context variable cannot be
                # reset from here, but its `Context` object can be patched.
                _restore_span_in_place(self._context, self._before)
        else:
            self._exit_out_of_order()
        if (
            exc_val is not None
            and isinstance(exc_val, Exception)
            and isinstance(span, RecordedSpan)
        ):
            span.record_failure(
                exc_val,
                records=self.records_exceptions,
                sets_status=self.sets_status,
                escaped=False,
            )
        if self.ends:
            span.end()

    def __call__(self, function: Callable[P, R]) -> Callable[P, R]:
        """Wrap `function` so that each call runs in a new span."""
        renewed = self._new_instance
        if inspect.iscoroutinefunction(function):

            @functools.wraps(function)
            async def traced_coroutine(*args: P.args, **kwargs: P.kwargs) -> object:
                call = cast("Callable[P, Coroutine[Any, Any, object]]", function)
                with renewed():
                    return await call(*args, **kwargs)

            return cast("Callable[P, R]", traced_coroutine)

        @functools.wraps(function)
        def traced_function(*args: P.args, **kwargs: P.kwargs) -> R:
            with renewed():
                return function(*args, **kwargs)

        return traced_function

    def _new_instance(self) -> AbstractContextManager[Span]:
        return self.tracer.start_as_current_span(
            self.name,
            self.parent_context,
            self.kind,
            self.attributes,
            self.links,
            self.start_time,
            self.records_exceptions,
            self.sets_status,
            self.ends,
        )

    def _exit_out_of_order(self) -> None:
        inner = get_context().get(SPAN_KEY)
        has_open_inner_span = (
            isinstance(inner, Span) and inner is not self._span and inner.is_recording()
        )
        if has_open_inner_span:
            # Detaching now would displace the inner span, whose exit would then make
            # this span current permanently.
            _restore_span_in_place(self._context, self._before)
        else:
            try:
                reset_context(self._token)
            except (ValueError, RuntimeError):  # as in __exit__
                _restore_span_in_place(self._context, self._before)


def _restore_span_in_place(context: Context, before: Context) -> None:
    """Patch `context` in place so that its current span is that of `before`."""
    previous = before.get(SPAN_KEY)
    if previous is None:
        dict.pop(context, SPAN_KEY, None)
    else:
        dict.__setitem__(context, SPAN_KEY, previous)  # Context.__setitem__ raises
