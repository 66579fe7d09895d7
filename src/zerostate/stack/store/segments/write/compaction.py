"""Segments over time: written, merged, and dropped when they are old."""

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from threading import Event
from types import MappingProxyType
from typing import Final, TypeVar, final

import pyarrow as pa

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.failure_log import Trouble
from zerostate.stack.store.segments.format.parquet import from_parquet, to_parquet
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.rollups.rollup_codec import KeptSums, calls_from
from zerostate.stack.store.segments.rollups.service_graph import Calls
from zerostate.stack.store.segments.rollups.service_graph import merged as merged_calls
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.compaction_policy import expired, mergeable
from zerostate.stack.store.segments.write.memtable import Recent
from zerostate.stack.store.segments.write.quarantine import Quarantine
from zerostate.stack.store.segments.write.retention_clock import StoreTime
from zerostate.stack.store.segments.write.segment_set import Holdings
from zerostate.stack.store.segments.write.service_graph_finalise import Settling
from zerostate.stack.store.segments.write.signal import Contents
from zerostate.units import NS_PER_S

_RETRY_S: Final = 1.0
"""Pause before the disk is asked again for what it refused."""

_WARN_EVERY_NS: Final = 3600 * NS_PER_S
"""Pause between warnings of spans that are dropped early."""

_NONE: Final[Mapping[int, pa.Table]] = MappingProxyType({})

_Result = TypeVar("_Result")

_log: Final = logging.getLogger(__name__)


@final
class Upkeep:
    """Writes the files of segments and removes them. For one thread at a time.

    A file counts once the catalog names it. Until then, and again before the catalog drops
    it, it is marked as disposable. An expired file is removed as soon as no query reads it,
    a merged one a round later.
    """

    def __init__(  # noqa: PLR0917  # what it works on
        self,
        catalog: Catalog,
        files: SegmentFiles,
        holdings: Holdings,
        bounds: StoreBounds,
        time: StoreTime,
        closing: Event,
        contents: Contents,
    ) -> None:
        """Wire it. What is set at `closing` ends whatever waits for the disk."""
        self.trouble: Final = Trouble("writing segments")
        self.retired_spans = 0
        """Spans dropped to stay within the bounds."""

        self._catalog = catalog
        self._files = files
        self._holdings = holdings
        self._bounds = bounds
        self._time = time
        self._closing = closing
        self._contents = contents
        self._settling = Settling(catalog, holdings)
        self._quarantine = Quarantine(files.directory)
        self.quarantined = len(self._quarantine.pending())
        """Segments in quarantine that await a repair."""

        self._last_number = max([catalog.position().last_number, *files.numbers()])
        self._is_manifest_stale = True
        self._erased_ns = 0
        """When the catalog's free pages were last zeroed."""
        self._expired_ns: int | None = 0
        """`stored_ns` of the newest expired segment whose data the catalog file may still
        hold. Initially set, because the previous process may not have erased it."""
        self._forgotten: list[int] = []
        self._unrecorded: list[int] = []
        """Expired segments that the catalog still lists."""
        self._dropped_early = 0
        self._warned_ns = 0

    def seal(self, recent: Recent) -> None:
        """Make a segment of `recent`, however long the disk refuses.

        Raises:
            StoreUnavailableError: The store closes, and the log still has the spans.
        """
        segment = recent.whole()
        contents = to_parquet(segment.table)

        def write() -> Segment:
            try:
                return self._write(segment, contents)
            except StoreUnavailableError:
                # There may be room when what is old has gone.
                self._expire()
                raise

        sums = self._sums(segment.table)
        new = self._until_done(write)
        self._commit(new, [recent], sums, logged=recent.logged)

    def adopt(self, recent: Recent, digest: bytes) -> None:
        """Make a segment of what a file of an earlier version held.

        Raises:
            StoreUnavailableError: The disk refused.
        """
        segment = recent.whole()
        new = self._write(segment, to_parquet(segment.table))
        sums = self._sums(segment.table)
        self._catalog.replace(self._time.now(), new, sums=sums, imported=digest)
        self._committed(new, ())

    def write_manifest(self) -> None:
        """Bring the manifest up to date; after a failure, the next round retries."""
        if self._is_manifest_stale:
            held = self._holdings.now
            with suppress(StoreUnavailableError):
                self._catalog.manifest(
                    self._time.now(), (*held.segments, *held.damaged)
                ).write(self._files.directory)
                self._is_manifest_stale = False

    def tend(self) -> None:
        """Drop what is beyond the bounds, and merge what is small."""
        self._time.tell_of_jumps()
        try:
            self._files.require_directory()
            self._expire()
            for group in list(mergeable(self._holdings.now.segments, self._bounds)):
                if not self._closing.is_set():
                    self._merge(group)
            self._settling.settle(self._time.now().store_ns)
            self._erase_expired()
        except StoreUnavailableError as error:
            self.trouble.met(error)
        else:
            self.trouble.over()

    def _expire(self) -> None:
        self.remove_forgotten()
        held = self._holdings.now
        now = self._time.now()
        old, too_many = expired(
            (*held.segments, *held.damaged), self._bounds, now.store_ns
        )
        gone = [*old, *too_many]
        self._quarantine.expire(now.store_ns - round(self._bounds.keep_s * NS_PER_S))
        self.quarantined = len(self._quarantine.pending())
        self._unrecorded += [segment.number for segment in gone]
        self._forgotten += [segment.number for segment in gone]
        for segment in gone:
            self._files.mark_disposable(segment.number)
            self._expired_ns = max(self._expired_ns or 0, segment.stored_ns)
        self._holdings.replace(gone)
        self.retired_spans += sum(one.span_count for one in gone)
        self._dropped_early += sum(one.span_count for one in too_many)
        if self._dropped_early and now.store_ns - self._warned_ns >= _WARN_EVERY_NS:
            _log.warning(
                "%d spans were dropped before their time: the store holds at most %s; "
                "--max-spans, --max-disk and, for logs, --max-log-disk change that",
                self._dropped_early,
                _sizes(self._bounds),
            )
            self._dropped_early = 0
            self._warned_ns = now.store_ns
        try:
            self._catalog.replace(now, old=self._unrecorded)
        except StoreUnavailableError:
            # On a full disk, the transaction needs the space that the files take.
            self.remove_forgotten()
            self._catalog.replace(now, old=self._unrecorded)
        self._is_manifest_stale |= bool(self._unrecorded)
        self._unrecorded = []
        self.write_manifest()
        self.remove_forgotten()

    def _erase_expired(self) -> None:
        if self._expired_ns is None:
            return
        # Requests of a segment sealed before the last erasure are in no free page.
        is_in_free_pages = self._expired_ns >= self._erased_ns
        if self._catalog.erase_deleted(free_pages=is_in_free_pages):
            self._expired_ns = None
            if is_in_free_pages:
                self._erased_ns = self._time.now().store_ns

    def remove_forgotten(self) -> None:
        """Delete the files of merged and expired segments that no query reads."""
        looked_at = self._holdings.looked_at()
        for number in self._forgotten[:]:
            if number not in looked_at:
                self._files.remove(number)
                self._forgotten.remove(number)

    def _merge(self, segments: Sequence[Segment]) -> None:
        tables = {}
        for one in segments:
            try:
                tables[one.number] = from_parquet(self._files.read(one))
            except StoreCorruptError as error:
                self._holdings.set_aside(one, error)
                return
        merged = Segment.merged(
            segments, pa.concat_tables(tables.values(), promote_options="default")
        )
        new = self._write(merged, to_parquet(merged.table))
        self._commit(new, segments, self._sums(merged.table, tables))

    def _sums(
        self, table: pa.Table, merged: Mapping[int, pa.Table] = _NONE
    ) -> KeptSums | None:
        """Return what to keep of `table`, into which the tables of segments may have gone."""
        if self._contents.sums is None:
            return None
        return self._contents.sums(table, self._calls(merged) if merged else None)

    def _calls(self, tables: Mapping[int, pa.Table]) -> Calls:
        """Return the calls of segments that are merged, given their spans."""
        kept = self._catalog.calls("minutes", tables)
        calls = {number: calls_from(data, ends) for number, data, ends in kept}
        return merged_calls(
            [
                calls[number] if number in calls else Calls.of_spans(table)
                for number, table in tables.items()
            ]
        )

    def _write(self, segment: Segment, contents: pa.Buffer) -> Segment:
        # A segment that others went into is as old as they are.
        stored_ns = segment.stored_ns or self._time.now().store_ns
        stored = segment.on_disk(self._last_number + 1, stored_ns, contents)
        self._files.mark_disposable(stored.number)
        self._files.write(stored, contents)
        self._last_number = stored.number
        return stored

    def _commit(
        self,
        new: Segment,
        old: Sequence[Segment | Recent],
        sums: KeptSums | None,
        *,
        logged: range = range(0),
    ) -> None:
        # Until this is settled the file must stay: a transaction that failed may be
        # found complete by the next start.
        numbers = [one.number for one in old if isinstance(one, Segment)]
        for number in numbers:
            self._files.mark_disposable(number)

        def commit() -> None:
            now = self._time.now()
            try:
                self._catalog.replace(now, new, numbers, sums=sums, logged=logged)
            except StoreUnavailableError:
                # Retrying blocks the rounds that would free the space.
                self._expire()
                raise

        self._until_done(commit)
        self._committed(new, old)
        self._forgotten += numbers

    def _committed(self, new: Segment, old: Sequence[Segment | Recent]) -> None:
        self._holdings.replace(old, new)
        self._is_manifest_stale = True
        self.write_manifest()
        self._files.keep(new.number)

    def _until_done(self, work: Callable[[], _Result]) -> _Result:
        while True:
            try:
                result = work()
            except StoreUnavailableError as error:
                self.trouble.met(error)
                if self._closing.wait(_RETRY_S):
                    raise
            else:
                self.trouble.over()
                return result


def _sizes(bounds: StoreBounds) -> str:
    size = f"{bounds.max_bytes / 10**6:,.0f} MB"
    if bounds.max_spans == StoreBounds().max_spans:
        return size
    return f"{bounds.max_spans:,} spans and {size}"
