"""The production store in a temporary directory, for tests of the HTTP APIs."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.shared_duckdb import open_sharing_duckdb
from zerostate.clock import Clock
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.tempo.routes import tempo_routes
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store import DurableStore

OPEN_STORES = ExitStack()
"""Stores from `open_store`; a fixture in ``unit/stack`` closes them after each module."""


@contextmanager
def temporary_store(*batches: TraceBatch, **options) -> Iterator[DurableStore]:
    """Yield a store that contains `batches`; `options` go to `DurableStore.open`."""
    with TemporaryDirectory() as directory:
        store = open_sharing_duckdb(Path(directory), **options)
        try:
            for batch in batches:
                asyncio.run(store.write(batch))
            yield store
        finally:
            asyncio.run(store.aclose())


@asynccontextmanager
async def async_temporary_store(*batches: TraceBatch) -> AsyncIterator[DurableStore]:
    """Yield a store that contains `batches`, in a running event loop."""
    with TemporaryDirectory() as directory:
        store = open_sharing_duckdb(Path(directory))
        try:
            for batch in batches:
                await store.write(batch)
            yield store
        finally:
            await store.aclose()


def open_store(*batches: TraceBatch, **options) -> DurableStore:
    """Return a `temporary_store` that stays open until `OPEN_STORES` is closed."""
    return OPEN_STORES.enter_context(temporary_store(*batches, **options))


def query_client(*batches: TraceBatch, clock: Clock | None = None) -> AppClient:
    """Return a client of the query API over an `open_store` that contains `batches`."""
    reader = open_store(*batches).reader
    routes = query_routes(reader, clock) + tempo_routes(reader, clock)
    return AppClient(Starlette(routes=routes))
