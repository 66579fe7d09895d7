"""Repairs of the calls that OpenTelemetry's instrumentation of gRPC would break."""

# ruff: noqa: ANN401, SLF001  # the instrumentation is optional, and has no public hooks

import asyncio
import functools
import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any, Final

from opentelemetry.trace import Span, StatusCode

from zerostate.telemetry.runtime.private_patches import can_patch

_PACKAGE: Final = "opentelemetry.instrumentation.grpc"


@functools.cache
def repair(instrumentation: str) -> bool:
    """Repair the instrumentation of this name, and return whether it is safe to use."""
    if instrumentation not in _REPAIRS:
        return True
    module = import_module(f"{_PACKAGE}.{instrumentation.removeprefix('grpc')}")
    if not can_patch(module):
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

    def wrap(self: Any, handler: Any, details: object, *, is_stream: bool) -> Any:
        if inspect.iscoroutinefunction(handler):
            return wrap_coroutine(self, handler, details)
        if inspect.isasyncgenfunction(handler):
            return wrap_async_generator(self, handler, details)

        @contextmanager
        def span(context: object) -> Iterator[None]:
            with (
                self._set_remote_context(context),
                self._start_span(details, context, set_status_on_exception=True),
            ):
                yield

        def respond(request: object, context: object) -> object:
            with span(context):
                return handler(request, context)

        def stream(request: object, context: object) -> Iterator[object]:
            with span(context):
                yield from handler(request, context)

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
    intercept = kind._intercept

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

    def ending(span: Span, _: object) -> Callable[[Any], None]:
        def end(finished: Any) -> None:
            _set_outcome(span, finished.code(), finished.details())
            span.end()

        return end

    kind._intercept = kind._intercept_server_stream = call
    module._make_future_done_callback = ending


def _set_outcome(span: Span, code: Any, details: str) -> None:
    span.set_attribute("rpc.grpc.status_code", code.value[0])
    if code.name not in {"OK", "CANCELLED"}:
        span.set_status(StatusCode.ERROR, details)


_REPAIRS: Final = {
    "grpc_aio_client": _repair_aio_client,
    "grpc_aio_server": _repair_aio_server,
    "grpc_client": _repair_client,
}
