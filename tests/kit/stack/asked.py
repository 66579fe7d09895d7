"""The command line's questions, answered by the stack's API without a socket."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TypeVar

import httpx
from starlette.applications import Starlette

from zerostate.cli.query import QueryClient
from zerostate.stack.alerts import AlertsApi
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store import MemoryStore

_Answer = TypeVar("_Answer")


@asynccontextmanager
async def stack_of(*batches: TraceBatch) -> AsyncIterator[QueryClient]:
    """Give a client of a stack that has stored `batches`."""
    store = MemoryStore()
    for batch in batches:
        await store.write(batch)
    routes = [
        *tempo_routes(store.reader),
        *AlertsApi(None, store.reader, lambda: 0).routes(),
        *query_routes(store.reader),
    ]
    transport = httpx.ASGITransport(app=Starlette(routes=routes))
    base_url = "http://127.0.0.1"
    async with httpx.AsyncClient(transport=transport, base_url=base_url) as client:
        yield QueryClient(client, base_url)


def asked(
    ask: Callable[[QueryClient], Awaitable[_Answer]], *batches: TraceBatch
) -> _Answer:
    """Return what `ask` returns, given a client of a stack that has stored `batches`."""

    async def run() -> _Answer:
        async with stack_of(*batches) as client:
            return await ask(client)

    return asyncio.run(run())
