"""The log record store: a second segment store in a subdirectory."""

from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final, final

import pyarrow as pa

from zerostate.stack.store.aggregates.exception_shapes import SCHEMA
from zerostate.stack.store.model.logs import LogPage, LogQuery, LogVolume
from zerostate.stack.store.segments.logs.arrivals import arrived_between
from zerostate.stack.store.segments.logs.exception_listing import (
    CACHE_BYTES,
    list_exceptions,
    traces_with_exceptions,
)
from zerostate.stack.store.segments.logs.log_search import LogSearch, LogSnapshot
from zerostate.stack.store.segments.logs.log_volume import log_volume
from zerostate.stack.store.segments.read.partial_cache import PartialCache
from zerostate.stack.store.segments.substore import Substore
from zerostate.stack.store.segments.write.signal import LOG_RECORDS

_BEFORE_ALL: Final = 1
"""The position of a store that has never had a record."""


@final
class LogStore(Substore):
    """A `LogWriter` and `LogReader` whose files are created on the first write."""

    signal = LOG_RECORDS

    async def find(self, query: LogQuery) -> LogPage:
        def search(snapshot: LogSnapshot, position: int) -> LogPage:
            first = query.arrived_after
            if first and self.store:
                # A position of an earlier run says nothing about the stored records.
                first = max(first, self.store.segment_set.start_position)
            end = min(position, query.arrived_until or position)
            if first or end < position:
                snapshot = arrived_between(snapshot, position, range(first, end))
            return replace(LogSearch(snapshot, query).run(), position=end)

        empty = LogPage((), position=_BEFORE_ALL)
        return await self.run_query_at_position(LogSnapshot, search, empty)

    async def volume(self, query: LogQuery, step_ns: int) -> LogVolume:
        return await self.run_query(
            LogSnapshot, lambda snapshot: log_volume(snapshot, query, step_ns), {}
        )

    async def exception_shapes(self, query: LogQuery) -> pa.Table:
        cache = self._shapes
        return await self.run_query(
            LogSnapshot,
            lambda snapshot: list_exceptions(snapshot, query, cache),
            SCHEMA.empty_table(),
        )

    async def traces_with_exceptions(self, trace_ids: Sequence[bytes]) -> set[bytes]:
        return await self.run_query(
            LogSnapshot,
            lambda snapshot: traces_with_exceptions(snapshot, trace_ids),
            set(),
        )

    @cached_property
    def _shapes(self) -> PartialCache:
        return PartialCache(CACHE_BYTES)

    async def services(self) -> tuple[str, ...]:
        return await self.run_query(LogSnapshot, _services, ())


def _services(snapshot: LogSnapshot) -> tuple[str, ...]:
    labels = (segment.labels for segment in snapshot.segments)
    services = {name for entry in labels for name, _ in entry.operations.values}
    return tuple(sorted(services))
