"""Every host there is, and ClickHouse, for what must hold of each."""

import asyncio
import itertools
from contextlib import asynccontextmanager
from math import inf

import pytest

from kit.clickhouse.process import ClickHouseProcess
from kit.node.hosts import host_opener
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.store import DurableStore, MemoryStore


@pytest.fixture(params=["libp2p", "memory"])
def open_hosts(request):
    return host_opener(request.param)


@pytest.fixture(scope="session")
def clickhouse_addresses(tmp_path_factory):
    """Return what returns the address of a new database on a server."""
    numbers = itertools.count(1)
    with ClickHouseProcess(tmp_path_factory.mktemp("clickhouse")) as server:
        yield lambda: StoreAddress.parse(server.url(f"number{next(numbers)}"))


@asynccontextmanager
async def _closing(store):
    try:
        yield store, store.reader
    finally:
        await store.aclose()


@asynccontextmanager
async def _memory(_path):
    store = MemoryStore()
    yield store, store.reader


def _durable(path):
    return _closing(DurableStore.open(path))


@pytest.fixture(scope="module", params=["memory", "durable", "clickhouse"])
def backend(request):
    """Return the name of a backend, and what opens a fresh store of it at a path."""
    name = request.param
    if name == "clickhouse":
        from zerostate.stack.store.clickhouse.store import ClickHouseStore

        new_address = request.getfixturevalue("clickhouse_addresses")
        return name, lambda _path: _closing(
            # The tests' spans are years old.
            ClickHouseStore.open(new_address(), keep_s=inf)
        )
    return name, {"memory": _memory, "durable": _durable}[name]


@pytest.fixture
def ask_store(backend, tmp_path):
    """Write batches into a fresh store, then await what a function asks its reader."""
    _, open_store = backend

    def _ask(batches, question):
        async def run():
            async with open_store(tmp_path / "data") as (writer, reader):
                for one in batches:
                    await writer.write(one)
                return await question(reader)

        return asyncio.run(run())

    return _ask
