"""The segment lifecycle: sealing, compaction and retention."""

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from threading import Event
from types import MappingProxyType
from typing import Final, TypeVar, final

import numpy as np
import pyarrow as pa

from zerostate._base.platform.files import sync_directory
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store.segments.format.parquet import from_parquet, to_parquet
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.rollups.rollup_codec import (
    EncodedRollups,
    decode_service_graph,
)
from zerostate.stack.store.segments.rollups.service_graph import ServiceGraph
from zerostate.stack.store.segments.rollups.service_graph import merged as merged_calls
from zerostate.stack.store.segments.write.block_merge import merge_blocks
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.compaction_policy import (
    MAX_EXCESS_RATIO,
    mergeable,
)
from zerostate.stack.store.segments.write.disk_usage import DiskUsage
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.quarantine import Quarantine
from zerostate.stack.store.segments.write.retention_clock import RetentionClock
from zerostate.stack.store.segments.write.rewrite import rebuilt, rebuilt_service_graph
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.stack.store.segments.write.service_graph_finalise import (
    ServiceGraphFinaliser,
)
from zerostate.stack.store.segments.write.signal import Signal
from zerostate.stack.store.writing.failure_log import FailureLog
from zerostate.units import NS_PER_S

_RETRY_S: Final = 1.0

_WARN_EVERY_NS: Final = 3600 * NS_PER_S
"""Minimum interval between warnings about size-based eviction."""

_NO_TABLES: Final[Mapping[int, pa.Table]] = MappingProxyType({})

_Result = TypeVar("_Result")

_log: Final = logging.getLogger(__name__)


@final
class Compactor:
    """The writer of segment files: seals, compacts and expires them. Not thread-safe.

    A file is live only while it is in the catalog. Files are marked as disposable
    before they are added to or removed from the catalog. An expired file is deleted as
    soon as no query reads it. A compacted file is deleted in the next round, if its
    replacement is intact.
    """

    def __init__(  # noqa: PLR0917  # collaborators
        self,
        catalog: Catalog,
        files: SegmentFiles,
        segment_set: SegmentSet,
        bounds: StoreBounds,
        time: RetentionClock,
        closing: Event,
        signal: Signal,
    ) -> None:
        """Create a compactor. Setting the `closing` event aborts retries of failed writes."""
        self.failures: Final = FailureLog("writing segments")
        self.retired_spans = 0
        self.derived_bytes: Callable[[], int] = lambda: 0
        self.on_sealed: Callable[[Segment, Sequence[Segment]], None] | None = None
        """Receives each sealed segment, and segments in memory that have the same records."""

        self._catalog = catalog
        self._files = files
        self._segment_set = segment_set
        self._bounds = bounds
        self._time = time
        self._closing = closing
        self._signal = signal
        self._finaliser = ServiceGraphFinaliser(catalog, segment_set)
        self._quarantine = Quarantine(files.directory)
        self.quarantined = len(self._quarantine.pending())
        """Number of quarantined segments that await repair."""

        self._last_number = max([catalog.position().last_number, *files.numbers()])
        self._is_manifest_stale = True
        self._erased_ns = 0
        """When the catalog's free pages were last zeroed."""
        self._expired_ns: int | None = 0
        """`stored_ns` of the newest expired segment whose data the catalog file may still
        hold. Initially set, because the previous process may not have erased it."""
        version = segment_set.current
        now_ns = time.now().store_ns
        self.disk_usage: Final = DiskUsage(catalog, files.directory, bounds, now_ns)
        listed = {segment.number for segment in (*version.segments, *version.damaged)}
        self._obsolete = [] if catalog.read_only else list(files.disposable() - listed)
        self._unrecorded: list[int] = []
        """Expired segments that the catalog still lists."""
        self._needs_vacuum = True
        """Whether the catalog may hold remnants of a rewrite, also by an earlier process."""
        self._evicted_spans = 0
        self._warned_ns = self._unchecked_bytes = 0

    def seal(self, memtable: Memtable) -> None:
        """Flush `memtable` to a segment, retrying failed writes indefinitely.

        Raises:
            StoreUnavailableError: The store is closing; the spans remain in the WAL.
        """
        self._retry(lambda: self._quarantine_undecodable(memtable))
        if not memtable.span_count:
            now = self._time.now()
            self._retry(lambda: self._catalog.replace(now, logged=memtable.logged))
            self._segment_set.replace([memtable])
            self._is_manifest_stale = True
            return
        segment = memtable.to_segment()
        contents = to_parquet(segment.table)

        def write() -> Segment:
            try:
                return self._write(segment, contents)
            except StoreUnavailableError:
                # Retention may free enough disk space for the retry.
                self._expire()
                raise

        sums = self._rollups(segment.table)
        new = self._retry(write)
        if self.on_sealed:
            self.on_sealed(new, memtable.segments() if memtable.was_read else [segment])
        self._commit(new, [memtable], sums, logged=memtable.logged)
        self._unchecked_bytes += new.file_bytes
        if self._unchecked_bytes > self._bounds.max_bytes * MAX_EXCESS_RATIO:
            # A burst must not wait for the next round, which also reports any failure.
            with suppress(StoreUnavailableError):
                self._expire()

    def _quarantine_undecodable(self, memtable: Memtable) -> None:
        while bodies := memtable.undecodable:
            now_ns = self._time.now().store_ns
            try:
                path = self._quarantine.write("request.otlp", bodies[-1], now_ns)
            except StoreUnavailableError:
                self._expire()
                raise
            bodies.pop()
            _log.error("moved an undecodable request to %s", path)

    def adopt(self, memtable: Memtable, digest: bytes) -> None:
        """Write a segment for the imported format 1 file with this `digest`.

        Raises:
            StoreUnavailableError: The write failed.
        """
        segment = memtable.to_segment()
        new = self._write(segment, to_parquet(segment.table))
        sums = self._rollups(segment.table)
        self._catalog.replace(self._time.now(), new, sums=sums, imported=digest)
        self._publish(new, ())

    def write_manifest(self) -> None:
        """Update the manifest. A failed write is retried in the next round."""
        if self._is_manifest_stale:
            version = self._segment_set.current
            with suppress(StoreUnavailableError):
                self._catalog.manifest(
                    self._time.now(), (*version.segments, *version.damaged)
                ).write(self._files.directory)
                self._is_manifest_stale = False

    def maintain(self, *, yields: bool = False) -> bool:
        """Expire and compact segments, and return whether the round has ended.

        With `yields`, it stops after a compaction if a memtable awaits its seal. Writes would
        stall if the seals had to wait for all compactions.
        """
        self._time.warn_on_clock_jump()
        try:
            self._files.require_directory()
            self._expire()
            if not self._upgrade() and yields:
                return False
            for group in self._mergeable():
                if not self._closing.is_set():
                    self._merge(group)
                if yields and len(self._segment_set.current.memtables) > 1:
                    return False
            self._finaliser.finalise(self._time.now().store_ns)
            if self._signal.sums:
                merge_blocks(self._catalog, self._segment_set.current.segments)
            self._erase_expired()
            self._catalog.shrink()
        except StoreUnavailableError as error:
            self.failures.failed(error)
        else:
            self.failures.recovered()
        return True

    def _upgrade(self) -> bool:
        """Rewrite outdated segments, newest first. Return False if a seal has interrupted that."""
        outdated = filter(self._signal.is_outdated, self._segment_set.current.segments)
        for segment in sorted(outdated, key=lambda each: -each.stored_ns):
            if self._closing.is_set() or len(self._segment_set.current.memtables) > 1:
                return False
            self.rewrite(segment, self._signal.upgrade)
        return True

    def _mergeable(self) -> list[Sequence[Segment]]:
        segments = set(self._segment_set.current.segments)
        # Merged with new data, that of an earlier release would lose its exemption.
        earlier = set(filter(self.disk_usage.predates_upgrade, segments))
        parts = earlier, segments - earlier
        return [group for part in parts for group in mergeable(part, self._bounds)]

    def _expire(self) -> None:
        self._unchecked_bytes = 0
        self.delete_obsolete_files()
        version = self._segment_set.current
        now = self._time.now()
        old, evicted = self.disk_usage.surplus(
            (*version.segments, *version.damaged), now.store_ns, self.derived_bytes()
        )
        doomed = [*old, *evicted]
        self._quarantine.expire(now.store_ns - round(self._bounds.keep_s * NS_PER_S))
        self.quarantined = len(self._quarantine.pending())
        self._unrecorded += [segment.number for segment in doomed]
        self._obsolete += [segment.number for segment in doomed]
        for segment in doomed:
            self._files.mark_disposable(segment.number)
            self._expired_ns = max(self._expired_ns or 0, segment.stored_ns)
        self._segment_set.replace(doomed)
        for each in doomed:
            self._segment_set.journal.note_expiry(
                each.first_start_ns, each.last_start_ns
            )
        self.retired_spans += sum(segment.span_count for segment in doomed)
        self._evicted_spans += sum(segment.span_count for segment in evicted)
        if self._evicted_spans and now.store_ns - self._warned_ns >= _WARN_EVERY_NS:
            _log.warning(
                "size limit reached: deleted %d %s before the end of their retention "
                "period (limit: %s); raise --max-spans, --max-disk or, for logs, "
                "--max-log-disk; for metrics, --max-metric-disk",
                self._evicted_spans,
                self._signal.unit,
                _format_limits(self._bounds),
            )
            self._evicted_spans = 0
            self._warned_ns = now.store_ns
        try:
            self._catalog.replace(now, old=self._unrecorded)
        except StoreUnavailableError:
            # On a full disk, the transaction needs the space that the files occupy.
            self.delete_obsolete_files()
            self._catalog.replace(now, old=self._unrecorded)
        self._is_manifest_stale |= bool(self._unrecorded)
        self._unrecorded = []
        self.write_manifest()
        self.delete_obsolete_files()

    def _erase_expired(self) -> None:
        if self._expired_ns is None:
            return
        # Requests of a segment sealed before the last erasure are in no free page.
        is_in_free_pages = self._expired_ns >= self._erased_ns
        if self._catalog.erase_deleted(free_pages=is_in_free_pages):
            self._expired_ns = None
            if is_in_free_pages:
                self._erased_ns = self._time.now().store_ns

    def delete_obsolete_files(self) -> None:
        """Delete the files of merged and expired segments that are no longer in use.

        The inputs of a damaged compaction output remain, for repair to adopt, until the
        output is restored or expires.
        """
        pinned, version = self._segment_set.pinned(), self._segment_set.current
        listed = {s.number: s for s in (*version.segments, *version.damaged)}
        is_intact = cache(self._is_intact)
        for number in set(self._obsolete).difference(pinned):
            output = listed.get(self._files.merged_into(number))
            if (output is None or is_intact(output)) and self._files.remove(number):
                self._obsolete.remove(number)

    def _is_intact(self, segment: Segment) -> bool:
        try:
            self._files.read(segment)
        except StoreCorruptError as error:
            self._segment_set.mark_damaged(segment, error)
            return False
        return True

    def rewrite(self, old: Segment, edit: Callable[[pa.Table], pa.Table]) -> None:
        """Replace a segment with the result of `edit`, unless that is its argument.

        Raises:
            StoreUnavailableError: A read or write failed.
        """
        table = self._read(old)
        if table is None or (remaining := edit(table)) is table:
            return
        journal, column = self._segment_set.journal, self._signal.time_column
        deleted_ns = _removed(table[column].to_numpy(), remaining[column].to_numpy())
        del table
        self._needs_vacuum = True
        if not len(remaining):
            self._files.mark_disposable(old.number)
            self._catalog.replace(self._time.now(), old=[old.number])
            self._segment_set.replace([old])
            journal.note_deletion(deleted_ns)
            self._is_manifest_stale = True
            self.write_manifest()
            self._obsolete.append(old.number)
            return
        new, sums = rebuilt(old, remaining, self._signal), None
        del remaining
        if self._signal.sums is not None:
            others = self._segment_set.current.segments
            calls = rebuilt_service_graph(old, new, self._catalog, others, self._read)
            sums = self._signal.sums(new.table, calls)
        self._commit(self._write(new, to_parquet(new.table)), [old], sums)
        journal.note_deletion(deleted_ns)
        # Otherwise a large deletion would need twice the disk space.
        self.delete_obsolete_files()

    def obsolete(self) -> frozenset[int]:
        """Return the numbers of the replaced and expired segments that still have files."""
        return frozenset(self._obsolete)

    def erase_remnants(self, obsolete: frozenset[int]) -> bool:
        """Delete the files of `obsolete`, and erase deleted rows from the catalog.

        Returns:
            False if a reader prevented it; the caller must retry.
        """
        self.delete_obsolete_files()
        if not obsolete.isdisjoint(self._obsolete):
            return False
        sync_directory(self._files.directory)
        if self._needs_vacuum:
            self._catalog.vacuum()
            self._needs_vacuum = False
        return self._catalog.erase_deleted(free_pages=False)

    def _read(self, segment: Segment) -> pa.Table | None:
        try:
            return from_parquet(self._files.read(segment))
        except StoreCorruptError as error:
            self._segment_set.mark_damaged(segment, error)
            return None

    def _merge(self, segments: Sequence[Segment]) -> None:
        tables = {}
        for segment in segments:
            if (table := self._read(segment)) is None:
                return
            tables[segment.number] = table
        merged = Segment.merged(
            segments, pa.concat_tables(tables.values(), promote_options="default")
        )
        new = self._write(merged, to_parquet(merged.table))
        self._commit(new, segments, self._rollups(merged.table, tables))

    def _rollups(
        self, table: pa.Table, merged: Mapping[int, pa.Table] = _NO_TABLES
    ) -> EncodedRollups | None:
        """Compute the rollups of `table`. `merged` holds its source tables after compaction."""
        if self._signal.sums is None:
            return None
        return self._signal.sums(table, self._calls(merged) if merged else None)

    def _calls(self, tables: Mapping[int, pa.Table]) -> ServiceGraph:
        """Merge the service graphs of compacted segments, given their tables."""
        rows = self._catalog.calls("minutes", tables)
        calls = {
            number: decode_service_graph(data, ends) for number, data, ends in rows
        }
        return merged_calls(
            [
                calls[number] if number in calls else ServiceGraph.of_spans(table)
                for number, table in tables.items()
            ]
        )

    def _write(self, segment: Segment, contents: pa.Buffer) -> Segment:
        # A compacted segment inherits the age of its newest input.
        stored_ns = segment.stored_ns or self._time.now().store_ns
        stored = segment.on_disk(self._last_number + 1, stored_ns, contents)
        self._files.mark_disposable(stored.number)
        self._files.write(stored, contents)
        self._last_number = stored.number
        return stored

    def _commit(
        self,
        new: Segment,
        old: Sequence[Segment | Memtable],
        sums: EncodedRollups | None,
        *,
        logged: range = range(0),
    ) -> None:
        # The new file must not be deleted on failure: the next start may find that the
        # transaction was committed after all.
        numbers = [segment.number for segment in old if isinstance(segment, Segment)]
        for number in numbers:
            self._files.mark_disposable(number, merged_into=new.number)

        def commit() -> None:
            now = self._time.now()
            try:
                self._catalog.replace(now, new, numbers, sums=sums, logged=logged)
            except StoreUnavailableError:
                # The retry loop blocks the maintenance rounds that would free space.
                self._expire()
                raise

        self._retry(commit)
        self._publish(new, old)
        self._obsolete += numbers

    def _publish(self, new: Segment, old: Sequence[Segment | Memtable]) -> None:
        self._segment_set.replace(old, new)
        self._is_manifest_stale = True
        self.write_manifest()
        self._files.unmark_disposable(new.number)

    def _retry(self, work: Callable[[], _Result]) -> _Result:
        while True:
            try:
                result = work()
            except StoreUnavailableError as error:
                self.failures.failed(error)
                if self._closing.wait(_RETRY_S):
                    raise
            else:
                self.failures.recovered()
                return result


def _removed(before: np.ndarray, after: np.ndarray) -> np.ndarray:
    """Return the values that occur less often in `after`, which has no others."""
    values, counts = np.unique(before, return_counts=True)
    remaining = np.bincount(values.searchsorted(after), minlength=len(values))
    return np.asarray(values[remaining < counts])


def _format_limits(bounds: StoreBounds) -> str:
    size = f"{bounds.max_bytes / 10**6:,.0f} MB"
    if bounds.max_spans == StoreBounds().max_spans:
        return size
    return f"{bounds.max_spans:,} spans and {size}"
