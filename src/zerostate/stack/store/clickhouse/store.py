"""The store on a ClickHouse server, which any number of instances may share."""

import asyncio
from collections.abc import Sequence
from math import inf
from typing import Final, final

from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.insert import (
    outcomes_of,
    rows_of,
    too_late,
)
from zerostate.stack.store.clickhouse.logs import LogsTable
from zerostate.stack.store.clickhouse.schema import TRACES, Schema, prepare
from zerostate.stack.store.clickhouse.table import SpansTable
from zerostate.stack.store.group_commit import GroupedWrites, Outcome
from zerostate.stack.store.queries.reader import StoredReader
from zerostate.stack.store.records import Accepted
from zerostate.stack.store.segments.write.counters import StoreCounters

_GROUP_BYTES: Final = 8 * 1024 * 1024
"""Requests inserted in one go: some 25,000 spans, enough for the server to work well."""

_INSERTS: Final = 4
"""Groups under way at the same time. The server gathers the inserts of a fraction of a
second, so that one alone would mostly wait."""


@final
class ClickHouseStore:
    """A `Writer`, and the `Reader` of what anybody wrote into the same table.

    A request is acknowledged when the server has stored it. What it promises of its disk
    and its replicas is its operator's choice; a reader of another replica may see the
    batch later. How long spans are kept is the table's TTL.

    For one event loop, after `open`.
    """

    def __init__(self, client: Client, schema: Schema, keep_s: float = inf) -> None:
        """Wire a store; use `open`."""
        self._client = client
        self._schema = schema
        self.reader = StoredReader(SpansTable(client, schema))
        self.logs = LogsTable(client, schema, keep_s)
        self.log_writer = self.logs
        self._writes = GroupedWrites(
            self._insert, group_bytes=_GROUP_BYTES, at_once=_INSERTS
        )

    @classmethod
    def open(cls, address: StoreAddress, keep_s: float) -> "ClickHouseStore":
        """Connect, and make the exporter's tables if they are missing.

        Blocks; needs no event loop.

        Args:
            address: Where to.
            keep_s: How long tables that are made here keep spans and log records.

        Raises:
            StoreUnavailableError: The server cannot be reached, or refuses.
        """
        client = Client(address)
        try:
            schema = prepare(client, address.database, keep_s)
            return cls(client, schema, keep_s)
        except BaseException:
            client.close()
            raise

    @property
    def counters(self) -> StoreCounters:
        """What happened here; what is held, the server knows."""
        return StoreCounters(
            failed_writes=self._writes.failed, repeated_requests=self._writes.repeated
        )

    async def write(self, batch: TraceBatch) -> None:
        """See `Writer.write`."""
        if batch.span_count:
            await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        """See `ProtobufWriter.write_protobuf`."""
        return await self._writes.write(body)

    async def tend(self) -> None:
        """Do nothing: the server expires and merges by itself."""

    async def aclose(self) -> None:
        """Finish the writes under way and close the connection. May be called again."""
        await self._writes.aclose()
        await self.logs.aclose()
        await asyncio.to_thread(self.reader.close)
        self._client.close()

    def _insert(self, bodies: list[bytes]) -> Sequence[Outcome]:
        decoded, outcomes = decode_requests(bodies)
        if not decoded:
            return outcomes_of(outcomes)
        columns = Columns.join(decoded)
        self._client.insert(
            self._schema.table(TRACES), rows_of(columns, self._schema.columns)
        )
        return outcomes_of(outcomes, too_late(columns))
