"""The space that a store takes beside its segments, which counts towards its size limit."""

import logging
import sqlite3
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, final

from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write import catalog_file
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.compaction_policy import Overhead, expired
from zerostate.units import NS_PER_S

_SEALING_NS: Final = 600 * NS_PER_S
"""The time after an upgrade in which the log of the earlier release becomes a segment."""

_log: Final = logging.getLogger(__name__)


@final
class DiskUsage:
    """The accounting of a store's size limit. Methods raise like those of `Catalog`.

    Releases up to 0.5.0 counted neither the catalog nor the write-ahead log. Their rule
    applies until their last segment is gone, so that an upgrade evicts nothing earlier.
    """

    def __init__(
        self,
        catalog: Catalog,
        directory: Path,
        bounds: StoreBounds,
        now_ns: int,
    ) -> None:
        self._catalog, self._directory, self._bounds = catalog, directory, bounds
        stored_ns = catalog.read(_read_upgrade)
        self._is_saved = stored_ns is not None
        newest_ns = now_ns + _SEALING_NS if catalog.moment() else -1
        self._upgrade_ns = newest_ns if stored_ns is None else stored_ns
        self._has_warned = False

    def save(self) -> None:
        """Record which segments predate the upgrade, unless that has been done."""

        def write(db: sqlite3.Connection) -> None:
            db.execute("create table if not exists uncounted(until_ns int not null)")
            db.execute("insert into uncounted values(?)", (self._upgrade_ns,))

        if not self._is_saved:
            self._catalog.transact(write)
            self._is_saved = True

    def predates_upgrade(self, segment: Segment) -> bool:
        return segment.stored_ns <= self._upgrade_ns

    def surplus(
        self, segments: Sequence[Segment], now_ns: int, derived_bytes: int
    ) -> tuple[list[Segment], list[Segment]]:
        """Return the segments past the retention period, and those over the size limits."""
        catalog_bytes = self._catalog.read(catalog_file.metadata_bytes)
        overhead = Overhead(derived_bytes, self._log_bytes(), catalog_bytes)
        counted = expired(segments, self._bounds, now_ns, overhead)
        if not any(map(self.predates_upgrade, segments)):
            return counted
        uncounted = expired(segments, self._bounds, now_ns, Overhead(derived_bytes))
        if counted != uncounted and not self._has_warned:
            self._has_warned = True
            _log.warning(
                "%s: the catalog and the write-ahead log take %.0f MB. They will count "
                "towards the size limit once the data from before the upgrade has expired; "
                "raise the limit by that much to retain as long a period as now",
                self._directory,
                (overhead.log_bytes + catalog_bytes) / 10**6,
            )
        return uncounted

    def _log_bytes(self) -> int:
        total_bytes = 0
        for path in self._directory.glob(f"{catalog_file.CATALOG}-log-*"):
            # The writer may have recycled the file.
            with suppress(OSError):
                total_bytes += path.stat().st_size
        return total_bytes


def _read_upgrade(db: sqlite3.Connection) -> int | None:
    if not db.execute("pragma table_info(uncounted)").fetchall():
        return None
    [(until_ns,)] = db.execute("select min(until_ns) from uncounted")
    return until_ns if isinstance(until_ns, int) else None
