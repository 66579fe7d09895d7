"""A CLI `QueryClient` connected in-process to the query API of a temporary store."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TypeVar

from starlette.applications import Starlette

from kit.stack.response_schemas import checked_client
from kit.stack.temp_store import async_temporary_store
from zerostate.cli.query import QueryClient
from zerostate.stack.api.native.alerts import AlertsApi
from zerostate.stack.api.native.logs import LogsApi
from zerostate.stack.api.native.trace.error_origin import ErrorOriginApi
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store import DurableStore

_Result = TypeVar("_Result")


@asynccontextmanager
async def stack_client(*batches: TraceBatch) -> AsyncIterator[QueryClient]:
    """Yield a client of a stack that contains `batches`."""
    async with async_temporary_store(*batches) as store, store_client(store) as client:
        yield client


@asynccontextmanager
async def store_client(store: DurableStore) -> AsyncIterator[QueryClient]:
    routes = [
        *tempo_routes(store.reader),
        *AlertsApi(None, store.reader, lambda: 0).routes(),
        *ErrorOriginApi(store.logs, store.reader).routes(),
        *LogsApi(store.logs, store.reader).routes(),
        *query_routes(store.reader, logs=store.logs),
    ]
    async with checked_client(Starlette(routes=routes)) as client:
        yield QueryClient(client, "http://127.0.0.1")


def asked(
    query: Callable[[QueryClient], Awaitable[_Result]], *batches: TraceBatch
) -> _Result:
    """Run `query` against a stack that contains `batches`, and return its result."""

    async def run() -> _Result:
        async with stack_client(*batches) as client:
            return await query(client)

    return asyncio.run(run())
