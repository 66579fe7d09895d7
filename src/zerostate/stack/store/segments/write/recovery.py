"""Crash recovery: catalog validation, WAL replay and cleanup of unlisted files."""

import logging
import shutil
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from zerostate.clock import Clock
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import CATALOG, repair_command
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.manifest import Manifest, read_acknowledged
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.quarantine import Quarantine
from zerostate.stack.store.segments.write.repair import (
    REPAIRED,
    install_repaired,
    repair_store,
)
from zerostate.stack.store.segments.write.retention_clock import BootTimeClock
from zerostate.stack.store.segments.write.segment_set import (
    SegmentSet,
    SegmentSetVersion,
)
from zerostate.stack.store.segments.write.signal import Signal
from zerostate.stack.store.segments.write.unfinished import without_moved
from zerostate.stack.store.writing.request_dedup import RequestCache

_BATCH_REQUESTS: Final = 32
"""Maximum requests per replay batch. Batching amortises the cost of small requests."""

_BATCH_BYTES: Final = 1024 * 1024
"""Size at which a replay batch is complete, regardless of its request count."""

_IS_BEHIND: Final = "is older than the other files, or its log is incomplete"

_log: Final = logging.getLogger(__name__)


def open_catalog(
    directory: Path, signal: Signal, clock: Clock | None, *, read_only: bool
) -> Catalog:
    """Open a store's catalog, after repairing it if it has been rolled back.

    Raises:
        StoreCorruptError: The catalog is damaged or missing, or has a newer format.
        StoreUnavailableError: The directory cannot be read or written.
    """
    path = directory / CATALOG
    if not read_only:
        install_repaired(directory)
    elif (directory / REPAIRED).exists():
        path = directory / REPAIRED
    if _is_rolled_back(path):
        if read_only:
            raise StoreCorruptError(
                f"{path} {_IS_BEHIND}; run {repair_command(directory)}"
            )
        _log.warning("%s %s; rebuilding it", path, _IS_BEHIND)
        report = repair_store(
            directory,
            signal,
            clock or BootTimeClock(),
            partial(_log.error, "%s"),
            at_startup=True,
        )
        _log.warning("%s: adopted %d segments", path, report.adopted_segments)
    return Catalog(path, read_only=read_only)


def _is_rolled_back(path: Path) -> bool:
    directory, files = path.parent, SegmentFiles(path.parent)
    # Read-only: a writer would checkpoint a stale write-ahead log over newer pages.
    with closing(Catalog(path, read_only=True)) as catalog:
        is_new = catalog.moment() is None and not catalog.last_log_id()
        is_old = is_behind(
            catalog, Manifest.read(directory), read_acknowledged(directory)
        )
    if is_new and (is_old or files.numbers() - files.disposable()):
        raise StoreCorruptError(
            f"{path} is missing or empty, but {directory} has held data; restore it, "
            f"or rebuild it with {repair_command(directory)}"
        )
    return is_old


def is_behind(
    catalog: Catalog, manifest: Manifest | None, acknowledged_id: int | None
) -> bool:
    """Return whether `catalog` lacks transactions that the redundant files record."""
    generation = manifest.position.generation if manifest else 0
    lacks_requests = catalog.last_log_id() < (acknowledged_id or 0)
    lacks_requests |= catalog.log_files.has_gap
    return lacks_requests or catalog.position().generation < generation


def recover(
    catalog: Catalog,
    files: SegmentFiles,
    bounds: StoreBounds,
    counters: StoreCounters,
    known: RequestCache,
    *,
    signal: Signal,
) -> SegmentSet:
    """Load the segment list and replay the WAL into memtables.

    Raises:
        StoreCorruptError: The catalog is damaged.
        StoreUnavailableError: The directory cannot be read.
    """
    segments = catalog.segments()
    logged = _replay_wal(catalog, bounds, counters, known, signal)
    segment_set = SegmentSet(SegmentSetVersion(tuple(segments), tuple(logged)))
    for segment in segments:
        if not files.has_size(segment):
            error = StoreCorruptError(
                f"{files.path(segment.number)} is missing or truncated"
            )
            segment_set.mark_damaged(segment, error)
    return segment_set


def clear_unlisted(
    catalog: Catalog, files: SegmentFiles, version: SegmentSetVersion, now_ns: int
) -> int:
    """Quarantine the unlisted segments, except those that the compactor may delete.

    Returns:
        The number of unlisted files left in place that may hold acknowledged data.
    """
    listed = {segment.number for segment in (*version.segments, *version.damaged)}
    marked, last_number = files.disposable(), catalog.position().last_number
    disposable = {
        number
        for number in marked - listed
        # An uncommitted compaction output replaces nothing, and may be the only intact
        # copy of a damaged input.
        if files.merged_into(number) <= last_number
        and (number <= last_number or not version.damaged)
    }
    unknown = files.numbers() - listed - disposable
    retired: set[int] = set()
    if not catalog.position().generation:
        # Earlier versions left merged and expired files without a marker.
        newest = max(listed, default=0)
        retired = {number for number in unknown if number < newest}
    if catalog.read_only:
        return len(unknown - retired)
    shutil.rmtree(files.temporary, ignore_errors=True)
    for number in marked - disposable:
        files.unmark_disposable(number)
    quarantine = Quarantine(files.directory)
    for number in sorted(unknown):
        path, remedy = files.path(number), repair_command(files.directory)
        try:
            moved = quarantine.add(
                path, now_ns, ".retired" if number in retired else ""
            )
        except StoreUnavailableError as error:
            _log.error("%s; to adopt it, run %s", error, remedy)
            continue
        unknown.remove(number)
        if number in retired:
            _log.warning("%s was merged or had expired; moved it to %s", path, moved)
        else:
            _log.error(
                "%s is not in the catalog; moved it to %s. To adopt it, run %s",
                path,
                moved,
                remedy,
            )
    return len(unknown - retired)


def _replay_wal(
    catalog: Catalog,
    bounds: StoreBounds,
    counters: StoreCounters,
    known: RequestCache,
    signal: Signal,
) -> list[Memtable]:
    memtables = [Memtable(signal)]
    for batch in _batches(catalog.logged()):
        if memtables[-1].is_full(bounds):
            memtables.append(Memtable(signal))
        numbers, bodies = zip(*batch, strict=True)
        for body, outcome in zip(bodies, memtables[-1].decode(bodies), strict=True):
            if isinstance(outcome, Accepted):
                counters.replayed_spans += outcome.span_count
                known.add(body, outcome)
            else:
                counters.corrupt_regions += 1
                counters.corrupt_bytes += len(body)
                memtables[-1].undecodable.append(body)
                _log.error(
                    "skipped an undecodable request of %d bytes: %s", len(body), outcome
                )
        memtables[-1].publish(bodies, range(numbers[0], numbers[-1] + 1))
    return without_moved(memtables) if signal.has_copies else memtables


def _batches(logged: Iterable[tuple[int, bytes]]) -> Iterator[list[tuple[int, bytes]]]:
    batch: list[tuple[int, bytes]] = []
    size = 0
    for number, body in logged:
        batch.append((number, body))
        size += len(body)
        if len(batch) == _BATCH_REQUESTS or size >= _BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
