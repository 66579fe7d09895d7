"""gRPC's standard health service, ``grpc.health.v1.Health``, for load balancers and probes."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Any, Final, TypeAlias

import grpc.aio  # type: ignore[import-untyped]  # grpcio ships no types
from google.protobuf.message import DecodeError
from google.protobuf.wrappers_pb2 import Int32Value, StringValue

from zerostate.stack.collector.read_limiter import ReadLimiter
from zerostate.stack.collector.reservation import BusyError

# grpcio is untyped.
# ruff: noqa: ANN401

WATCH_INTERVAL_S: Final = 1.0

MAX_READS: Final = 2
"""Concurrent reads. They have their own slots, so that they cannot evict an export."""

MAX_CALLS: Final = 1_024
"""Open calls, most of which are the ``Watch`` calls of load balancers."""

_SERVING, _NOT_SERVING, _SERVICE_UNKNOWN = 1, 2, 3

_Method: TypeAlias = Callable[[object, Any], Awaitable[bytes | None]]


def health_handler(services: Collection[str], problem: Callable[[], str]) -> Any:
    """Return the handler of ``Check`` and ``Watch``, which needs no token, like ``/readyz``.

    Each of the two messages has one field, so a wrapper type has the same wire format.
    """
    slots, calls = ReadLimiter(MAX_READS), asyncio.Semaphore(MAX_CALLS)

    async def is_known(context: Any) -> bool:
        try:
            async with slots.take():
                body = await context.read()
            return StringValue.FromString(body or b"").value in {"", *services}
        except (BusyError, TimeoutError):
            await context.abort(grpc.StatusCode.UNAVAILABLE, "cannot read the request")
        except DecodeError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "invalid request")
        return False

    def response(*, is_known: bool) -> bytes:
        status = _NOT_SERVING if problem() else _SERVING
        message = Int32Value(value=status if is_known else _SERVICE_UNKNOWN)
        return message.SerializeToString()

    async def check(_messages: object, context: Any) -> bytes:
        if not await is_known(context):
            await context.abort(grpc.StatusCode.NOT_FOUND, "unknown service")
        return response(is_known=True)

    async def watch(_messages: object, context: Any) -> None:
        known, sent = await is_known(context), b""
        while True:
            if (latest := response(is_known=known)) != sent:
                await context.write(sent := latest)
            await asyncio.sleep(WATCH_INTERVAL_S)

    # As client-streaming methods, so that their messages are also read within the limits.
    handlers = {
        "Check": grpc.stream_unary_rpc_method_handler(_limited(check, calls)),
        "Watch": grpc.stream_stream_rpc_method_handler(_limited(watch, calls)),
    }
    return grpc.method_handlers_generic_handler("grpc.health.v1.Health", handlers)


def _limited(method: _Method, calls: asyncio.Semaphore) -> _Method:
    async def call(messages: object, context: Any) -> bytes | None:
        if calls.locked():
            await context.abort(grpc.StatusCode.UNAVAILABLE, "too many health calls")
        async with calls:
            return await method(messages, context)

    return call
