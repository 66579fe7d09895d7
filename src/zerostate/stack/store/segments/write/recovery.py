"""What a store finds in its directory when it is opened."""

import logging
import shutil
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from zerostate.clock import Clock
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.records import Accepted
from zerostate.stack.store.request_dedup import KnownRequests
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import CATALOG, repair_command
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.manifest import Manifest, read_acknowledged
from zerostate.stack.store.segments.write.memtable import Recent
from zerostate.stack.store.segments.write.quarantine import Quarantine
from zerostate.stack.store.segments.write.repair import (
    REPAIRED,
    install_repaired,
    repair_store,
)
from zerostate.stack.store.segments.write.retention_clock import MachineClock
from zerostate.stack.store.segments.write.segment_set import Held, Holdings
from zerostate.stack.store.segments.write.signal import Contents

_GROUP: Final = 32
"""Requests decoded together at most: a few small ones cost hardly more than one."""

_GROUP_BYTES: Final = 1024 * 1024
"""Size from which a group is decoded, however few they are."""

_log: Final = logging.getLogger(__name__)


def open_catalog(
    directory: Path, contents: Contents, clock: Clock | None, *, read_only: bool
) -> Catalog:
    """Open a store's catalog, after repairing it if it has been rolled back.

    Raises:
        StoreCorruptError: The catalog is damaged or missing, or of a newer version.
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
                f"{path} is older than the other files: run {repair_command(directory)}"
            )
        _log.warning("%s is older than the other files; rebuilding it", path)
        report = repair_store(
            directory, contents, clock or MachineClock(), partial(_log.error, "%s")
        )
        _log.warning("%s: adopted %d segments", path, report.adopted_segments)
    return Catalog(path, read_only=read_only)


def _is_rolled_back(path: Path) -> bool:
    directory, files = path.parent, SegmentFiles(path.parent)
    # Read-only: a writer would checkpoint a stale write-ahead log over newer pages.
    with closing(Catalog(path, read_only=True)) as catalog:
        position, last_log_id = catalog.position(), catalog.last_log_id()
        is_new = catalog.moment() is None and not last_log_id
    manifest, acknowledged_id = Manifest.read(directory), read_acknowledged(directory)
    generation = manifest.position.generation if manifest else 0
    is_behind = position.generation < generation or last_log_id < (acknowledged_id or 0)
    if is_new and (is_behind or files.numbers() - files.disposable()):
        raise StoreCorruptError(
            f"{path} is missing or empty, but {directory} has held data: put it back, "
            f"or rebuild it with {repair_command(directory)}"
        )
    return is_behind


def read_back(
    catalog: Catalog,
    files: SegmentFiles,
    bounds: StoreBounds,
    counted: StoreCounters,
    known: KnownRequests,
    *,
    contents: Contents,
) -> Holdings:
    """Return what is stored.

    Raises:
        StoreCorruptError: The catalog is damaged.
        StoreUnavailableError: The directory cannot be read.
    """
    segments = catalog.segments()
    logged = _logged(catalog, bounds, counted, known, contents)
    holdings = Holdings(Held(tuple(segments), tuple(logged)))
    for one in segments:
        if not files.has_size(one):
            why = StoreCorruptError(f"{files.path(one.number)} is missing or truncated")
            holdings.set_aside(one, why)
    return holdings


def clear_unlisted(
    catalog: Catalog, files: SegmentFiles, held: Held, now_ns: int
) -> int:
    """Delete what a crash left behind, and quarantine all other unlisted segments.

    Returns:
        The number of those that had to stay in place, and may hold acknowledged data.
    """
    listed = {segment.number for segment in (*held.segments, *held.damaged)}
    disposable = files.disposable()
    unknown = files.numbers() - listed - disposable
    retired: set[int] = set()
    if not catalog.position().generation:
        # Earlier versions left merged and expired files without a marker.
        newest = max(listed, default=0)
        retired = {number for number in unknown if number < newest}
    if catalog.read_only:
        return len(unknown - retired)
    shutil.rmtree(files.temporary, ignore_errors=True)
    for number in disposable:
        (files.keep if number in listed else files.remove)(number)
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


def _logged(
    catalog: Catalog,
    bounds: StoreBounds,
    counted: StoreCounters,
    known: KnownRequests,
    contents: Contents,
) -> list[Recent]:
    tables = [Recent(contents)]
    for group in _groups(catalog.logged()):
        if tables[-1].is_full(bounds):
            tables.append(Recent(contents))
        numbers, bodies = zip(*group, strict=True)
        for body, outcome in zip(bodies, tables[-1].decode(bodies), strict=True):
            if isinstance(outcome, Accepted):
                counted.replayed_spans += outcome.span_count
                known.add(body, outcome)
            else:
                counted.corrupt_regions += 1
                counted.corrupt_bytes += len(body)
                _log.error("a request of %d bytes is lost: %s", len(body), outcome)
        tables[-1].publish(bodies, range(numbers[0], numbers[-1] + 1))
    return tables


def _groups(logged: Iterable[tuple[int, bytes]]) -> Iterator[list[tuple[int, bytes]]]:
    group: list[tuple[int, bytes]] = []
    size = 0
    for number, body in logged:
        group.append((number, body))
        size += len(body)
        if len(group) == _GROUP or size >= _GROUP_BYTES:
            yield group
            group, size = [], 0
    if group:
        yield group
