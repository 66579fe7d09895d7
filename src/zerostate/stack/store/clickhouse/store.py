"""The ClickHouse store, which any number of instances can share."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from math import inf
from typing import Final, final

import numpy as np

from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.eraser import ClickHouseEraser
from zerostate.stack.store.clickhouse.insert import (
    min_start_ns,
    outcomes_of,
    span_rows,
)
from zerostate.stack.store.clickhouse.logs import LogsTable
from zerostate.stack.store.clickhouse.maintenance import Maintenance
from zerostate.stack.store.clickhouse.metric_tables import MetricTables
from zerostate.stack.store.clickhouse.schema import (
    TRACES,
    MaxAge,
    Schema,
    engine_of,
    prepare,
)
from zerostate.stack.store.clickhouse.span_samples import ClickHouseSamples
from zerostate.stack.store.clickhouse.table import ClickHouseBackend
from zerostate.stack.store.clickhouse.views import Views
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.queries.reader import SqlReader
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.writing.group_commit import GroupCommitQueue, Outcome
from zerostate.stack.store.writing.merge_copies import merge_copies
from zerostate.stack.store.writing.span_window import SpanWindow

_GROUP_BYTES: Final = 8 * 1024 * 1024
"""Maximum size of an insert batch: about 25,000 spans, an efficient size for ClickHouse."""

_MAX_CONCURRENT_INSERTS: Final = 4
"""Maximum number of concurrent inserts.

The server buffers asynchronous inserts for a fraction of a second, so a single insert
would spend most of its time waiting.
"""


@final
class ClickHouseStore:
    """A span, log and metric store on ClickHouse tables that other writers may share.

    A request is acknowledged once the server has stored it. Durability and replication
    depend on the server's configuration, and other replicas may see the batch later.
    Retention is controlled by the table's TTL.

    Create instances with `open`, and use each from a single event loop.
    """

    def __init__(self, client: Client, schema: Schema, keep_s: float = inf) -> None:
        self._client = client
        self._schema = schema
        self._max_age = MaxAge(client, schema.database, TRACES)
        self._max_age_s = inf
        self.views = Views(client, schema)
        self.maintenance = Maintenance(client, schema, self.views)
        self.backend = ClickHouseBackend(client, schema, self.views)
        self.reader = SqlReader(self.backend, ClickHouseSamples)
        self.logs = LogsTable(client, schema, keep_s)
        self.log_writer = self.logs
        self.eraser = ClickHouseEraser(client, schema, self.views, self.logs)
        self._metric_tables = MetricTables(client, schema, keep_s)
        self.metrics = MetricStore(self._metric_tables)
        self._window = SpanWindow()
        self._writes = GroupCommitQueue(
            self._insert, group_bytes=_GROUP_BYTES, concurrency=_MAX_CONCURRENT_INSERTS
        )

    @classmethod
    def open(
        cls,
        address: StoreAddress,
        keep_s: float,
        *,
        create_views: bool = True,
        maintains: bool = True,
    ) -> "ClickHouseStore":
        """Connect and create any missing tables, with a TTL of `keep_s`.

        Without `create_views`, missing views are left to `tend`. Without `maintains`,
        they are left to other instances, and `tend` only probes the server. This method
        blocks and does not need an event loop.

        Raises:
            StoreUnavailableError: The server is unreachable or rejects a statement.
        """
        client = Client(address)
        try:
            schema = prepare(client, address.database, keep_s)
            cluster = engine_of(client, address.database, TRACES).cluster
            store = cls(client, replace(schema, cluster=cluster), keep_s)
            store.maintenance.only_probes = not maintains
            store.views.inspect()
            if create_views and maintains:
                store.maintenance.create_views()
        except BaseException:
            client.close()
            raise
        return store

    @property
    def counters(self) -> StoreCounters:
        """Write counters of this instance. Storage statistics are left to the server."""
        return StoreCounters(
            failed_writes=self._writes.failed, repeated_requests=self._writes.repeated
        )

    async def write(self, batch: TraceBatch) -> None:
        if batch.span_count:
            await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        return await self._writes.write(body)

    async def tend(self) -> None:
        """Probe the server and maintain the views until cancelled."""
        await self.maintenance.run()

    def server_problem(self) -> str:
        return self.maintenance.problem

    async def exports_metrics(self) -> bool:
        return await asyncio.to_thread(self.maintenance.exports_metrics)

    def declare_forwarding(self) -> None:
        self.maintenance.is_forwarding = True

    async def has_forwarding_receivers(self) -> bool:
        return await asyncio.to_thread(self.maintenance.has_forwarding_receivers)

    async def aclose(self) -> None:
        """Wait for writes in flight, then close the connection. Idempotent."""
        await self._writes.aclose()
        await self.logs.aclose()
        await self._metric_tables.aclose()
        await asyncio.to_thread(self.reader.close)
        await asyncio.to_thread(self.maintenance.close)
        self._client.close()

    def _insert(self, bodies: list[bytes]) -> Sequence[Outcome]:
        decoded, outcomes = decode_requests(bodies)
        if not decoded:
            return outcomes_of(outcomes)
        if (max_age_s := self._max_age.seconds()) != self._max_age_s:
            if max_age_s > self._max_age_s:
                # Spans that were rejected as too old may now be stored.
                self._window.reset(())
            self._max_age_s = max_age_s
        min_ns = min_start_ns(max_age_s)
        starts = np.concatenate([columns.starts() for columns in decoded])
        with self._window.storing(bodies, decoded) as (_, new):
            if new:
                spans = merge_copies(Columns.join(new))
                rows = span_rows(spans, self._schema.columns, min_ns)
                self._client.insert(self._schema.table(TRACES), rows)
        return outcomes_of(outcomes, starts, min_ns)
