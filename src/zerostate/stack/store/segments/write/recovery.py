"""What a store finds in its directory when it is opened."""

import logging
import shutil
from collections.abc import Iterable, Iterator
from typing import Final

from zerostate.errors import StoreCorruptError
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.records import Accepted
from zerostate.stack.store.request_dedup import KnownRequests
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.memtable import Recent
from zerostate.stack.store.segments.write.segment_set import Held, Holdings
from zerostate.stack.store.segments.write.signal import Contents

_GROUP: Final = 32
"""Requests decoded together at most: a few small ones cost hardly more than one."""

_GROUP_BYTES: Final = 1024 * 1024
"""Size from which a group is decoded, however few they are."""

_log: Final = logging.getLogger(__name__)


def read_back(
    catalog: Catalog,
    files: SegmentFiles,
    bounds: StoreBounds,
    counted: StoreCounters,
    known: KnownRequests,
    *,
    contents: Contents,
) -> Holdings:
    """Return what is stored, and remove what a process that died left half done.

    Raises:
        StoreCorruptError: The catalog is damaged, or gone.
        StoreUnavailableError: The directory cannot be read or written.
    """
    segments = catalog.segments()
    present = files.numbers()
    # Asked of its contents, not of its age: a start that was refused leaves a new one behind.
    if present and catalog.moment() is None:
        raise StoreCorruptError(
            f"{files.directory} holds {len(present)} segments, but not the catalog.db "
            "that lists them: put it back, or choose another directory with --data"
        )
    for number in present - {one.number for one in segments}:
        files.remove(number)
    shutil.rmtree(files.temporary, ignore_errors=True)
    logged = _logged(catalog, bounds, counted, known, contents)
    holdings = Holdings(Held(tuple(segments), tuple(logged)))
    for one in segments:
        if not files.has_size(one):
            why = StoreCorruptError(f"{files.path(one.number)} is gone or cut off")
            holdings.set_aside(one, why)
    return holdings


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
