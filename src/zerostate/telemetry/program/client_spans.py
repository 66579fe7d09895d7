"""One span per call of a client that the program has instrumented too.

An instrumentation patches a library's classes for us, and may also wrap a single client
for the program. The program's span then encloses ours, which is omitted. Pika's
instrumentation repeats itself, in a blocking channel and the one beneath it.
"""

import functools
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from importlib import import_module
from types import TracebackType
from typing import Any, Final, final

from opentelemetry import trace
from opentelemetry.trace import NonRecordingSpan, Span, SpanKind
from typing_extensions import override

from zerostate.telemetry.recorder.unrecorded import skip_child
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context

_REDIS: Final = "opentelemetry.instrumentation.redis"
"""It does not propagate its spans, so nothing needs the id of an unsampled one."""

_CALL_KINDS: Final = (SpanKind.CLIENT, SpanKind.PRODUCER)
_NO_SPAN: Final = nullcontext(trace.INVALID_SPAN)


def yield_to_trace_configs(scope: str) -> None:
    """Omit the instrumentation's trace config from an aiohttp session that has one already.

    Two would end their spans in the wrong order, which leaves one of them current. Call
    this before the activation, so that it sees what the instrumentation appends.
    """
    session = import_module("aiohttp").ClientSession
    initialise = session.__init__

    @functools.wraps(initialise)
    def initialise_with_one(*args: object, **kwargs: Any) -> None:  # noqa: ANN401  # third-party signature
        configs = kwargs.get("trace_configs") or ()
        if any(
            getattr(callback, "__module__", None) == scope
            for config in filter(_is_from_program, configs)
            for callback in config.on_request_start
        ):
            kwargs["trace_configs"] = list(filter(_is_from_program, configs))
        with HIDDEN_FRAME:
            initialise(*args, **kwargs)

    session.__init__ = initialise_with_one


def _is_from_program(config: object) -> bool:
    return not getattr(config, "_is_instrumented_by_opentelemetry", False)


@final
class YieldingProvider(trace.TracerProvider):
    """Provider whose tracers do not repeat the current span of their instrumentation.

    Args:
        is_automatic: Whether the program has not called the instrumentor of a scope.
    """

    def __init__(
        self, provider: trace.TracerProvider, is_automatic: Callable[[str], bool]
    ) -> None:
        self._provider, self._is_automatic = provider, is_automatic

    @override
    def get_tracer(self, name: str, *args: Any, **kwargs: Any) -> trace.Tracer:  # type: ignore[override]  # called positionally
        tracer = self._provider.get_tracer(name, *args, **kwargs)
        return _YieldingTracer(tracer, name, self._is_automatic)


@final
class _YieldingTracer(trace.Tracer):
    def __init__(
        self, tracer: trace.Tracer, scope: str, is_automatic: Callable[[str], bool]
    ) -> None:
        self._tracer, self._scope, self._is_automatic = tracer, scope, is_automatic

    @override
    def start_span(self, name: str, *args: Any, **kwargs: Any) -> Span:
        return self._substitute(name) or self._tracer.start_span(name, *args, **kwargs)

    @override
    def start_as_current_span(self, name: str, *args: Any, **kwargs: Any) -> Any:
        if self._scope == _REDIS and skip_child():
            return _NO_SPAN
        if span := self._substitute(name):
            return nullcontext(span)
        opened = self._tracer.start_as_current_span(name, *args, **kwargs)
        if self._scope == _REDIS and str(name).startswith("EVALSHA"):
            return _ScriptCall(opened)
        return opened

    def _substitute(self, name: str) -> Span | None:
        """Return a span that records nothing, if the current one describes this call."""
        current: Any = get_context().get(SPAN_KEY)
        if (
            getattr(current, "kind", None) in _CALL_KINDS
            and current.is_recording()
            and getattr(current.instrumentation_scope, "name", None) == self._scope
            # Another name means a further call, unless the program's hook has chosen it.
            and (current.name == name or not self._is_automatic(self._scope))
        ):
            return NonRecordingSpan(current.get_span_context())
        return None


@final
class _ScriptCall:
    """The span of ``EVALSHA``, for which an unknown script is a cache miss, not a failure.

    The client then loads the script. If it does not, the exception fails the caller's span.
    """

    def __init__(self, opened: AbstractContextManager[Span]) -> None:
        self._opened = opened

    def __enter__(self) -> Span:
        return self._opened.__enter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if kind is not None and kind.__name__ == "NoScriptError":
            kind = error = traceback = None
        self._opened.__exit__(kind, error, traceback)
