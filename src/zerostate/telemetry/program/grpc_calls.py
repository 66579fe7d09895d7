"""Repairs of the calls that OpenTelemetry's instrumentation of gRPC would break."""

# ruff: noqa: ANN401, SLF001  # the instrumentation is optional, and has no public hooks

import asyncio
import functools
import inspect
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from typing import Any, Final

from opentelemetry.trace import Span, StatusCode

from zerostate.telemetry.runtime.private_patches import can_patch

_PACKAGE: Final = "opentelemetry.instrumentation.grpc"
_CHANNEL: Final = "grpc._channel"
_STATUS_CODE: Final = "rpc.grpc.status_code"


@functools.cache
def repair(instrumentation: str) -> bool:
    """Repair the instrumentation of this name, and return whether it is safe to use."""
    if instrumentation not in _REPAIRS:
        return True
    module = import_module(f"{_PACKAGE}.{instrumentation.removeprefix('grpc')}")
    if not can_patch(module):
        return False
    if instrumentation == "grpc_client" and not can_patch(import_module(_CHANNEL)):
        return False
    _REPAIRS[instrumentation](module)
    return True


def _repair_aio_server(module: Any) -> None:
    """Wrap each handler in a function of its own kind, by which gRPC decides how to call it.

    The instrumentation expects a generator for each stream, and a coroutine otherwise.
    """
    kind = module.OpenTelemetryAioServerInterceptor
    wrap_coroutine = kind._intercept_aio_server_unary
    wrap_async_generator = kind._intercept_aio_server_stream
    abort_error = import_module("grpc.aio").AbortError

    def abort(
        self: Any, code: Any, details: str = "", *args: Any, **kwargs: Any
    ) -> Any:
        self._self_active_span.set_attribute(_STATUS_CODE, code.value[0])
        self._self_active_span.set_status(module._server_status(code, details))
        return self.__wrapped__.abort(code, details, *args, **kwargs)

    # The instrumentation's proxy records the status, but its `abort` is a coroutine.
    proxy = module._OpenTelemetryAioServicerContext
    sync_proxy = type(proxy)("SyncServicerContext", (proxy,), {"abort": abort})

    def wrap(self: Any, handler: Any, details: object, *, is_stream: bool) -> Any:
        if inspect.iscoroutinefunction(handler):
            return wrap_coroutine(self, handler, details)
        if inspect.isasyncgenfunction(handler):
            return wrap_async_generator(self, handler, details)

        @contextmanager
        def traced(context: object) -> Iterator[object]:
            with self._set_remote_context(context), ExitStack() as stack:
                span = stack.enter_context(
                    self._start_span(details, context, set_status_on_exception=True)
                )
                try:
                    yield sync_proxy(context, span)
                except abort_error:
                    stack.close()  # only the status code decides whether it has failed
                    raise

        def respond(request: object, context: object) -> object:
            with traced(context) as observed:
                return handler(request, observed)

        def stream(request: object, context: object) -> Iterator[object]:
            with traced(context) as observed:
                yield from handler(request, observed)

        return stream if is_stream else respond

    kind._intercept_aio_server_unary = functools.partialmethod(wrap, is_stream=False)
    kind._intercept_aio_server_stream = functools.partialmethod(wrap, is_stream=True)


def _repair_aio_client(module: Any) -> None:
    """Do not wait for the response before the program can write its requests."""
    tasks: set[asyncio.Task[None]] = set()

    async def end_with(call: Any, span: Span) -> None:
        try:
            _set_outcome(span, await call.code(), await call.details())
        finally:
            span.end()

    async def start(_: object, continuation: Any, span: Span) -> object:
        call = await continuation()
        task = asyncio.create_task(end_with(call, span))
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return call

    module.StreamUnaryAioClientInterceptor._wrap_unary_response = start


def _repair_client(module: Any) -> None:
    """Return a stream's call instead of a generator, and keep repeated metadata keys."""
    kind = module.OpenTelemetryClientInterceptor
    intercept, trace_result = kind._intercept, kind._trace_result
    running_call = import_module(_CHANNEL)._Rendezvous

    def call(
        self: object, request: object, metadata: Any, info: Any, invoke: Any
    ) -> Any:
        given = tuple(metadata or ())
        latest = dict(given)

        def invoke_with_all(request: object, injected: Any) -> object:
            added = {k: v for k, v in dict(injected).items() if latest.get(k) != v}
            kept = [(key, value) for key, value in given if key not in added]
            return invoke(request, (*kept, *added.items()))

        return intercept(self, request, given, info, invoke_with_all)

    def end(span: Span, state: Any) -> None:
        _set_outcome(span, state.code, state.details)
        span.end()

    def end_with(self: object, span: Span, info: object, result: Any) -> Any:
        if not isinstance(result, running_call):
            return trace_result(self, span, info, result)
        # gRPC cancels a call that the program drops, so the callback must not hold it.
        # A weak reference would lose the status of one that is dropped as it completes.
        callback = functools.partial(end, span, result._state)
        if not result.add_callback(callback):
            callback()
        return result

    kind._intercept = kind._intercept_server_stream = call
    kind._trace_result = end_with


def _set_outcome(span: Span, code: Any, details: str) -> None:
    span.set_attribute(_STATUS_CODE, code.value[0])
    if code.name not in {"OK", "CANCELLED"}:
        span.set_status(StatusCode.ERROR, details)


_REPAIRS: Final = {
    "grpc_aio_client": _repair_aio_client,
    "grpc_aio_server": _repair_aio_server,
    "grpc_client": _repair_client,
}
