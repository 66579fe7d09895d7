"""Deletion from the embedded store, by rewriting the affected segments."""

import asyncio
import heapq
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from time import monotonic
from typing import Any, Final, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from sqlglot import exp

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.capabilities.erasure import (
    SAMPLE_SIZE,
    Deletion,
    KeySet,
    LogMatches,
)
from zerostate.stack.store.model.logs import LogQuery, StoredLog
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.segments.format.log_readings import (
    trace_ids_of,
    with_readings,
)
from zerostate.stack.store.segments.format.log_table import lacks_readings
from zerostate.stack.store.segments.format.parquet import read_columns
from zerostate.stack.store.segments.format.reindex import row_identity
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.legacy.migration import backups
from zerostate.stack.store.segments.logs.log_columns import with_columns
from zerostate.stack.store.segments.logs.log_search import LogConditions, LogSnapshot
from zerostate.stack.store.segments.logs.log_store import LogStore
from zerostate.stack.store.segments.logs.stored_logs import stored_logs
from zerostate.stack.store.segments.read.table_rows import columns_at
from zerostate.stack.store.segments.read.text_search import (
    attributes_condition,
    exemplars_condition,
)
from zerostate.stack.store.segments.substore import Substore
from zerostate.stack.store.segments.write.catalog_file import repair_command
from zerostate.stack.store.segments.write.quarantine import Quarantine
from zerostate.stack.store.segments.write.segment_store import SegmentStore

_READER_WAIT_S: Final = 60.0
"""Maximum wait for the queries and backups that still read deleted data."""

_POLL_INTERVAL_S: Final = 0.1


@dataclass(frozen=True, slots=True)
class _Edit:
    """A change to the segments of one signal.

    Attributes:
        may_apply: Returns False if a segment is unaffected, without decoding all of it.
        apply: Returns the changed table, or the same object if it is unaffected.
    """

    may_apply: Callable[[Segment], bool]
    apply: Callable[[pa.Table], pa.Table]


@final
class SegmentEraser:
    """The `Eraser` of a `DurableStore`.

    Each segment is replaced in one catalog transaction, as in a compaction. Ingestion
    continues, because every segment is a separate job of the sealing thread.
    """

    def __init__(self, spans: SegmentStore, logs: LogStore, metrics: Substore) -> None:
        self._spans = spans
        self._logs = logs
        self._metrics = metrics

    async def find_logs(self, query: LogQuery, limit: int) -> LogMatches:
        find = partial(_find_logs, query=query, limit=limit)
        return await self._logs.run_query(LogSnapshot, find, LogMatches({}, ()))

    async def find_metrics(
        self, words: Sequence[str], limit: int, timeout_s: float
    ) -> list[str]:
        find = partial(_find_metrics, words=words, deadline_s=monotonic() + timeout_s)
        names = await self._metrics.run_query(LogSnapshot, find, set[str]())
        return sorted(names)[:limit]

    async def authorise(self, deletion: Deletion) -> None:
        """Do nothing: the stack owns its files."""

    async def locate(self, deletion: Deletion) -> frozenset[int]:  # noqa: ARG002  # rollups belong to segments
        for store in self._stores():
            await store.flush()
        return frozenset()

    async def erase(self, deletion: Deletion) -> int:
        traces, logs, metrics = deletion.traces, self._logs.store, self._metrics.store
        removed_logs = 0
        if traces:
            await _edit(self._spans, _row_removal(deletion))
        if logs:
            if traces:
                # The traces that fields name are only known once those have been read.
                await _edit(logs, _Edit(lacks_readings, with_readings))
            removed_logs = await _edit(logs, _row_removal(deletion))
        if traces and metrics:
            await _edit(
                metrics,
                _Edit(
                    partial(_has_exemplars, metrics, traces),
                    partial(_without_exemplars, traces),
                ),
            )
        return removed_logs

    def unsearched_files(self) -> list[str]:
        files = [
            f"{path} is a backup from a migration; remove it"
            for path in backups(self._spans.files.directory)
        ]
        for store in self._stores():
            repair = repair_command(store.files.directory)
            files += (
                f"{store.files.path(segment.number)} is damaged; run {repair}"
                for segment in store.segment_set.current.damaged
            )
            quarantine = Quarantine(store.files.directory)
            if quarantine.pending():
                files.append(f"{quarantine.directory} has segments; run {repair}")
            elif quarantine.has_files():
                files.append(f"{quarantine.directory} has damaged files; remove it")
        return files

    def _stores(self) -> list[SegmentStore]:
        return list(filter(None, (self._spans, self._logs.store, self._metrics.store)))


async def _edit(store: SegmentStore, edit: _Edit) -> int:
    """Edit all segments, and return the number of removed rows."""
    removed = 0

    def apply(table: pa.Table) -> pa.Table:
        nonlocal removed
        remaining = edit.apply(table)
        removed += len(table) - len(remaining)
        return remaining

    counted = _Edit(edit.may_apply, apply)
    # Compaction may move rows to a new segment between two jobs.
    checked: set[int] = set()
    while await store.run(partial(_edit_next, store, counted, checked)):
        pass
    obsolete = await store.run(store.compactor.obsolete)
    deadline_s = monotonic() + _READER_WAIT_S
    while not await store.run(partial(store.compactor.erase_remnants, obsolete)):
        if monotonic() > deadline_s:
            raise StoreUnavailableError(
                f"cannot remove the old files in {store.files.directory}: a query, a "
                "backup or another program reads them, or their replacement is damaged"
            )
        await asyncio.sleep(_POLL_INTERVAL_S)
    return removed


def _edit_next(store: SegmentStore, edit: _Edit, checked: set[int]) -> bool:
    """Edit one segment that may be affected; return False if none is left."""
    for segment in store.segment_set.current.segments:
        if segment.number not in checked:
            checked.add(segment.number)
            if edit.may_apply(segment):
                store.compactor.rewrite(segment, edit.apply)
                return True
            if len(store.segment_set.current.memtables) > 1:
                return True
    return False


def _row_removal(deletion: Deletion) -> _Edit:
    fingerprints = trace_fingerprints(deletion.traces)
    times_ns = deletion.logs.times_ns()

    def may_apply(segment: Segment) -> bool:
        first = times_ns.searchsorted(np.uint64(segment.first_start_ns))
        return segment.may_share_traces(fingerprints) or bool(
            first < len(times_ns) and int(times_ns[first]) <= segment.last_start_ns
        )

    def apply(table: pa.Table) -> pa.Table:
        is_deleted = deletion.traces.column_mask(trace_ids_of(table)).copy()
        names = table.column_names
        if deletion.logs and "time_ns" in names:
            indices = np.flatnonzero(np.isin(table["time_ns"].to_numpy(), times_ns))
            rows = (
                row
                for batch in columns_at(table, indices)
                for row in zip(*batch.values(), strict=True)
            )
            is_deleted[indices] |= np.array(
                [_log_key(names, row) in deletion.logs for row in rows], bool
            )
        return table.filter(~is_deleted) if is_deleted.any() else table

    return _Edit(may_apply, apply)


def _has_exemplars(store: SegmentStore, traces: KeySet, segment: Segment) -> bool:
    try:
        table = read_columns(store.files.path(segment.number), ["exemplars"])
    except (OSError, pa.ArrowException):
        return True  # The rewrite verifies the file.
    return _without_exemplars(traces, table) is not table


def _without_exemplars(traces: KeySet, table: pa.Table) -> pa.Table:
    lists = table["exemplars"].combine_chunks()
    exemplars = lists.flatten()
    is_kept = ~traces.column_mask(exemplars.field("trace_id"))
    if is_kept.all():
        return table
    rows = pc.list_parent_indices(lists).to_numpy()[is_kept]
    offsets = np.cumsum([0, *np.bincount(rows, minlength=len(table))], dtype=np.int32)
    kept = pa.ListArray.from_arrays(offsets, exemplars.filter(is_kept), lists.type)
    return table.set_column(table.column_names.index("exemplars"), "exemplars", kept)


def _find_logs(snapshot: LogSnapshot, query: LogQuery, limit: int) -> LogMatches:
    conditions, deadline_s = LogConditions(query), monotonic() + query.timeout_s
    counts = Counter[bytes]()
    sample: list[StoredLog] = []
    for segment in filter(conditions.may_match, reversed(snapshot.segments)):
        condition = conditions.over([segment])
        source = with_columns(snapshot.engine, segment, deadline_s)
        batches = snapshot.engine.full_rows(source, condition, deadline_s)
        with closing(batches):
            for names, rows in batches:
                for row, log in zip(rows, stored_logs(names, rows), strict=True):
                    if len(counts) < limit and conditions.matches_attributes(log):
                        counts[_log_key(names, row)] += 1
                        sample.append(log)
                sample = heapq.nlargest(
                    SAMPLE_SIZE, sample, key=lambda log: log.record.time_ns
                )
                if len(counts) == limit:
                    return LogMatches(counts, tuple(sample))
    return LogMatches(counts, tuple(sample))


def _find_metrics(
    snapshot: LogSnapshot, words: Sequence[str], deadline_s: float
) -> set[str]:
    query, names = exp.select("name").distinct().from_(SPANS), set[str]()
    for segment in snapshot.segments:
        terms = (
            exp.or_(
                attributes_condition(word, [segment.labels]), exemplars_condition(word)
            )
            for word in words
        )
        rows = snapshot.engine.rows([segment], exp.and_(*terms), query, deadline_s)
        names.update(name for (name,) in rows)
    return names


def _log_key(names: list[str], row: tuple[Any, ...]) -> bytes:
    fields = dict(zip(names, row, strict=True))
    content = row_identity(fields).encode(errors="surrogatepass")
    time_ns: int = fields["time_ns"]
    return time_ns.to_bytes(8, "little") + blake2b(content, digest_size=8).digest()
