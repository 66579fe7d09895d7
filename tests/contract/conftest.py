"""Fixtures that run the contract tests against every host and store implementation."""

import asyncio
import itertools
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from math import inf

import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.shared_duckdb import open_sharing_duckdb
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.store import DurableStore


@pytest.fixture(params=["libp2p", "memory"])
def open_hosts(request):
    from kit.node.hosts import host_opener

    return host_opener(request.param)


@pytest.fixture(scope="package")
def clickhouse_addresses(tmp_path_factory):
    """Start a ClickHouse server and yield a factory for fresh database addresses."""
    if sys.platform == "win32":
        pytest.skip("the embedded ClickHouse server has no Windows build")
    from kit.clickhouse.process import ClickHouseProcess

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
    return _closing(open_sharing_duckdb(path))


@pytest.fixture(
    scope="module",
    params=[
        "memory",
        "durable",
        "clickhouse",
        pytest.param(
            "clickhouse-views", marks=[pytest.mark.slow, pytest.mark.rotated(0)]
        ),
        pytest.param(
            "clickhouse-shards", marks=[pytest.mark.slow, pytest.mark.rotated(2)]
        ),
    ],
)
def backend(request):
    """Return a backend's name and a function that opens a fresh store at a path."""
    name = request.param
    if name.startswith("clickhouse-"):
        new_address = request.getfixturevalue("clickhouse_addresses")
        from kit.clickhouse.stores import open_with_views

        is_sharded = name == "clickhouse-shards"
        return "clickhouse", lambda _path: open_with_views(
            new_address(), is_sharded=is_sharded
        )
    if name == "clickhouse":
        from zerostate.stack.store.clickhouse.store import ClickHouseStore

        new_address = request.getfixturevalue("clickhouse_addresses")
        return name, lambda _path: _closing(
            # The tests' spans are years old.
            ClickHouseStore.open(new_address(), keep_s=inf, create_views=False)
        )
    return name, {"memory": _memory, "durable": _durable}[name]


@pytest.fixture
def query_store(backend, tmp_path):
    """Return a function that writes batches to a fresh store and runs a query on it."""
    _, open_store = backend

    def run_query(batches, query):
        async def run():
            async with open_store(tmp_path / "data") as (writer, reader):
                for batch in batches:
                    await writer.write(batch)
                return await query(reader)

        return asyncio.run(run())

    return run_query


@pytest.fixture(scope="module")
def query_shared_store(backend, tmp_path_factory):
    """Like `query_store`, but consecutive calls with equal batches share one store."""
    _, open_store = backend
    opened, stored, reader = AsyncExitStack(), None, None

    async def run(batches, query):
        nonlocal stored, reader
        if batches != stored:
            stored = None
            await opened.aclose()
            path = tmp_path_factory.mktemp("store") / "data"
            writer, reader = await opened.enter_async_context(open_store(path))
            for batch in batches:
                await writer.write(batch)
            stored = batches
        return await query(reader)

    with asyncio.Runner() as runner:
        yield lambda batches, query: runner.run(run(batches, query))
        runner.run(opened.aclose())


@pytest.fixture(params=["durable", "clickhouse"])
def with_store(request, tmp_path):
    """Return a function that runs a coroutine function against a fresh store."""
    name = request.param
    addresses = name == "clickhouse" and request.getfixturevalue("clickhouse_addresses")

    def run_scenario(scenario):
        async def run():
            if addresses:
                from zerostate.stack.store.clickhouse.store import ClickHouseStore

                store = ClickHouseStore.open(addresses(), keep_s=inf)
            else:
                store = DurableStore.open(tmp_path)
            try:
                return await scenario(store)
            finally:
                await store.aclose()

        return asyncio.run(run())

    return run_scenario


@pytest.fixture(autouse=True)
def _long_deadlines(monkeypatch):
    """Keep busy cores from making a result partial. Tests of deadlines set their own.

    `benchmarks.stack.search_deadlines` measures how much of these deadlines the searches need.
    """
    for name in (
        "store.queries.analysis._SAMPLE_TIMEOUT_S",
        "error_groups.search.SEARCH_TIMEOUT_S",
        "gaps.search._QUERY_TIMEOUT_S",
        "gaps.search._SEARCH_TIMEOUT_S",
    ):
        monkeypatch.setattr(f"zerostate.stack.{name}", 300)
