"""ClickHouse stores with views and rollups, on one server or on two shards."""

from contextlib import asynccontextmanager, closing
from math import inf
from types import SimpleNamespace

from kit.clickhouse.server import CLUSTER


def execute(address, *statements):
    from zerostate.stack.store.clickhouse.client import Client

    with closing(Client(address)) as client:
        for statement in statements:
            client.run(statement)


def create_shards(address):
    from zerostate.stack.store.clickhouse.cluster import cluster_statements

    execute(address, *cluster_statements(CLUSTER, address.database, keep_s=3600))


def refresh(store):
    """Aggregate every changed minute, and return the number of batches."""
    if not store.views.are_complete:
        store.views.backfill()
    return len(list(store.backend.rollups.refresh(is_forced=True)))


@asynccontextmanager
async def open_with_views(address, *, is_sharded):
    """Yield a writer and a reader. A refresh follows writes 1, 3, 5, 7, 15, 31 and so on.

    ClickHouse takes half a second of CPU time to analyse the statement that refreshes
    the service graph, however few spans there are.
    """
    from zerostate.stack.store.clickhouse.store import ClickHouseStore

    if is_sharded:
        create_shards(address)
    store, batches = ClickHouseStore.open(address, keep_s=inf), []

    async def write(batch):
        await store.write(batch)
        batches.append(batch)
        count = len(batches)
        if count == 5 or (count + 1).bit_count() == 1:
            refresh(store)

    try:
        writer = SimpleNamespace(write=write, write_protobuf=store.write_protobuf)
        yield writer, store.reader
    finally:
        await store.aclose()
