"""The `traced` decorator, which wraps each call of a function in a span."""

import functools
import inspect
from collections.abc import Callable, Sequence
from typing import ParamSpec, TypeVar, cast, overload

from opentelemetry import trace
from opentelemetry.trace import SpanKind, TracerProvider

from zerostate.telemetry.helper import SpanOption, merged
from zerostate.telemetry.span_context_manager import SpanContextManager

P = ParamSpec("P")
R = TypeVar("R")


@overload
def traced(function: Callable[P, R], /) -> Callable[P, R]: ...


@overload
def traced(
    name: str | None = None,
    /,
    *options: SpanOption,
    kind: SpanKind = SpanKind.INTERNAL,
    provider: TracerProvider | None = None,
) -> Callable[[Callable[P, R]], Callable[P, R]]: ...


def traced(
    function_or_name: Callable[P, R] | str | None = None,
    /,
    *options: SpanOption,
    kind: SpanKind = SpanKind.INTERNAL,
    provider: TracerProvider | None = None,
) -> Callable[P, R] | Callable[[Callable[P, R]], Callable[P, R]]:
    """Run each call of the decorated function in a new current span.

    Use as ``@traced`` or ``@traced("orders.charge", {"shop.id": "7"})`` on synchronous or
    ``async`` functions and methods. The outcome is recorded as in `TraceHelper.start_span`,
    and exceptions propagate unchanged. Arguments and return values are not recorded. The
    instrumentation scope is the function's module.

    Args:
        function_or_name: Span name; defaults to ``<module>.<qualified name>``.
        options: Initial span attributes.
        provider: Defaults to the global provider, even if `init_tracer` is called later.

    Raises:
        TypeError: The target is a generator function (its span would stay current in the
            consumer), a class, a callable object, or a ``staticmethod`` or ``classmethod``.
    """
    if function_or_name is not None and not isinstance(function_or_name, str):
        return _wrap(function_or_name, None, options, kind, provider)
    name = function_or_name

    def decorate(function: Callable[P, R]) -> Callable[P, R]:
        return _wrap(function, name, options, kind, provider)

    return decorate


def _wrap(
    function: Callable[P, R],
    name: str | None,
    options: Sequence[SpanOption],
    kind: SpanKind,
    provider: TracerProvider | None,
) -> Callable[P, R]:
    _check_traceable(function)
    span_name = name or _default_name(function)
    attributes = merged(options)
    tracer = trace.get_tracer(function.__module__, tracer_provider=provider)

    def block() -> SpanContextManager:
        return SpanContextManager(tracer, span_name, kind=kind, attributes=attributes)

    if inspect.iscoroutinefunction(function):

        @functools.wraps(function)
        async def call_async(*args: P.args, **kwargs: P.kwargs) -> object:
            with block():
                return await function(*args, **kwargs)

        return cast("Callable[P, R]", call_async)

    @functools.wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> R:
        with block():
            return function(*args, **kwargs)

    return call


def _default_name(function: Callable[..., object]) -> str:
    # "<locals>." only adds noise to a span name.
    qualified = function.__qualname__.replace("<locals>.", "")
    return f"{function.__module__}.{qualified}"


def _check_traceable(function: object) -> None:
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(
            f"@traced: {function.__qualname__} is a generator function, and its span"
            " would stay current in the consumer; instead wrap the work on each"
            " item in TraceHelper(...).start_span(...)"
        )
    if isinstance(function, staticmethod | classmethod):
        raise TypeError(
            f"@traced: must be placed below @{type(function).__name__}, next to the function"
        )
    # Since Python 3.14 a partial is a method descriptor, and so counts as a routine.
    if isinstance(function, functools.partial) or not inspect.isroutine(function):
        raise TypeError(
            f"@traced: {function!r} is not a function or method; decorate one of its"
            " methods instead"
        )
