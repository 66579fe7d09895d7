"""Reconstruction of a catalog from the segment files, manifest and salvaged rows."""

import logging
import os
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, final

import pyarrow as pa
import pyarrow.compute as pc

from zerostate._base.files import remove_durably, replace_atomically
from zerostate._base.platform.files import remove
from zerostate._base.platform.files import replace as replace_file
from zerostate._base.sqlite import ensure_temporary_directory
from zerostate.clock import Clock
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.segments.format.parquet import from_parquet, to_parquet
from zerostate.stack.store.segments.format.reindex import row_identity
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import (
    CATALOG,
    LOGS,
    METRICS,
    require_known_format,
)
from zerostate.stack.store.segments.write.log_files import find_log_files
from zerostate.stack.store.segments.write.manifest import (
    ACKNOWLEDGED,
    MANIFEST,
    Manifest,
    Position,
    read_acknowledged,
    write_acknowledged,
)
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.quarantine import Quarantine
from zerostate.stack.store.segments.write.retention_clock import (
    BootTimeClock,
    ClockReading,
)
from zerostate.stack.store.segments.write.salvage import salvage
from zerostate.stack.store.segments.write.signal import (
    DATA_POINTS,
    LOG_RECORDS,
    SPANS,
    Signal,
)
from zerostate.stack.store.writing.directory import DataDirectory
from zerostate.units import NS_PER_S

REPAIRED: Final = f"{CATALOG}.repaired"
"""A complete new catalog. Renaming the draft to this name commits a repair."""

_DRAFT: Final = f"{CATALOG}.draft"

_SHARING_FORMATS: Final = range(1, 5)
"""Formats in which concurrent small requests may share a WAL entry."""

_UNREADABLE: Final = ".unreadable"
"""Quarantine suffix after an I/O error, which may be transient: each repair retries."""

_LOSSES: Final = "losses-{}.txt"
"""The losses of a repair at startup, kept until `repair` has reported them.

Named by the catalog's generation, so that retrying an interrupted repair replaces the file.
"""

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class RepairReport:
    """The outcome of repairing the store of one signal.

    Attributes:
        unit: "spans", "log records" or "data points".
        segments: Segments in the new catalog.
        records: Records that can be queried.
        adopted_segments: Segments that the old catalog did not list.
        losses: One sentence for each loss.
    """

    unit: str
    segments: int = 0
    records: int = 0
    adopted_segments: int = 0
    losses: list[str] = field(default_factory=list)


def repair(
    path: Path,
    clock: Clock | None = None,
    *,
    on_loss: Callable[[str], None] = lambda _: None,
) -> list[RepairReport]:
    """Repair the span, log and metric stores of a data directory.

    Safe to interrupt and to repeat. Applies no retention. `on_loss` is called for each
    loss before the repair is committed, so that an interruption hides none.

    Raises:
        StoreLockedError: A stack uses the directory.
        StoreCorruptError: The store was written by a newer version.
        StoreUnavailableError: `path` is not a data directory, or is not writable.
    """
    stores = [
        (directory, signal)
        for directory, signal in (
            (path, SPANS),
            (path / LOGS, LOG_RECORDS),
            (path / METRICS, DATA_POINTS),
        )
        if any(directory.glob(f"{CATALOG}*"))
        or any(directory.glob("[0-9]" * 12 + ".parquet"))
        or (directory / ACKNOWLEDGED).exists()
    ]
    if not stores:
        raise StoreUnavailableError(
            f"{path} contains no catalog or segments; pass the stack's data directory with --data"
        )
    ensure_temporary_directory(path)
    with closing(DataDirectory(path)):
        return [
            repair_store(*store, clock or BootTimeClock(), on_loss) for store in stores
        ]


def repair_store(
    directory: Path,
    signal: Signal,
    clock: Clock,
    on_loss: Callable[[str], None],
    *,
    at_startup: bool = False,
) -> RepairReport:
    """Repair one store, whose data directory the caller has locked."""
    install_repaired(directory)
    try:
        return _Repair(directory, signal, clock).run(on_loss, at_startup=at_startup)
    except OSError as error:
        raise StoreUnavailableError(
            f"cannot repair {error.filename or directory}: {error.strerror}"
        ) from error


def install_repaired(directory: Path) -> None:
    """Replace the catalog with the result of a committed repair, if there is one.

    The old catalog is always quarantined. Nothing proves that all its requests were
    salvaged, because SQLite ignores a damaged tail of its log and ACKNOWLEDGED may lag.
    """
    if not (directory / REPAIRED).exists():
        return
    with closing(Catalog(directory / REPAIRED, read_only=True)) as catalog:
        moment = catalog.moment()
    now_ns = moment.store_ns if moment else BootTimeClock().wall_ns()
    try:
        for file in find_log_files(directory / CATALOG):
            Quarantine(directory).add(file.path, now_ns)
        for suffix in ("-shm", "-wal", ""):
            old = directory / f"{CATALOG}{suffix}"
            if suffix != "-shm" and old.exists():
                Quarantine(directory).add(old, now_ns)
            remove_durably(old)
        replace_file(directory / REPAIRED, directory / CATALOG)
    except OSError as error:
        raise StoreUnavailableError(
            f"cannot install {directory / REPAIRED}: {error.strerror}"
        ) from error


@final
class _Repair:
    """A single repair run. No existing file changes until the new catalog is complete."""

    def __init__(self, directory: Path, signal: Signal, clock: Clock) -> None:
        self._directory = directory
        self._signal = signal
        self._clock = clock
        self._files = SegmentFiles(directory)
        self._quarantine = Quarantine(directory)
        self._report = RepairReport(signal.unit)
        manifest = Manifest.read(directory)
        self._acknowledged_id = read_acknowledged(directory)
        self._old = salvage(
            directory / CATALOG,
            range(manifest.position.sealed_id + 1, (self._acknowledged_id or 0) + 1)
            if manifest
            else range(0),
        )
        if manifest is None:
            require_known_format(self._old.version, directory / CATALOG)
        # The manifest wins a tie: unlike the catalog, it has a checksum.
        self._manifests = [*filter(None, [manifest]), *self._old.manifests]
        now = ClockReading(clock.wall_ns(), clock.wall_ns())
        self._newest = max(
            self._manifests,
            key=lambda listed: listed.position.generation,
            default=Manifest(Position(), now, ()),
        )
        self._moment = self._newest.moment
        self._last_number = max(
            [self._newest.position.last_number, *self._files.numbers()]
        )
        self._segments: list[Segment] = []
        self._to_quarantine: list[tuple[Path, int, str]] = []
        self._redundant: list[Path] = []

    def run(self, on_loss: Callable[[str], None], *, at_startup: bool) -> RepairReport:
        draft = self._directory / _DRAFT
        for suffix in ("-shm", "-wal", ""):
            remove_durably(Path(f"{draft}{suffix}"))
        with closing(Catalog(draft)) as catalog:
            logged = self._copy_log(catalog)
            for segment in self._listed():
                self._add(catalog, segment)
            for segment in self._unlisted(logged):
                self._add(catalog, segment)
            for digest in self._old.imported:
                catalog.replace(self._moment, imported=digest)
            catalog.replace(self._moment)
            catalog.advance(self._newest.position.generation + 1, self._last_number)
            manifest = catalog.manifest(self._moment, self._segments)
            last_log_id = catalog.last_log_id()
            # Closing would checkpoint too, but does not report a failure.
            catalog.erase_deleted(free_pages=False)
        if at_startup:
            self._save_losses()
        else:
            self._load_losses()
        for loss in self._report.losses:
            on_loss(loss)
        replace_file(draft, self._directory / REPAIRED)
        install_repaired(self._directory)
        remove_durably(self._directory / MANIFEST)
        manifest.write(self._directory)
        remove_durably(self._directory / ACKNOWLEDGED)
        write_acknowledged(self._directory, last_log_id)
        for path, stored_ns, suffix in self._to_quarantine:
            self._quarantine.add(path, stored_ns, suffix)
        for path in self._redundant:
            remove(path)
        for number in self._files.disposable():
            self._files.unmark_disposable(number)
        known = {e.number for listed in self._old.manifests[:1] for e in listed.entries}
        numbers = {segment.number for segment in self._segments}
        self._report.segments = len(numbers)
        self._report.adopted_segments = len(numbers - known)
        return self._report

    def _losses_path(self) -> Path:
        return self._directory / _LOSSES.format(self._newest.position.generation)

    def _save_losses(self) -> None:
        if self._report.losses:
            now = datetime.fromtimestamp(self._clock.wall_ns() // NS_PER_S, UTC)
            suffix = f" (detected at startup, {now:%Y-%m-%d %H:%M} UTC)\n"
            text = "".join(loss + suffix for loss in self._report.losses)
            replace_atomically(self._losses_path(), os.fsencode(text))

    def _load_losses(self) -> None:
        # If the repair at startup was interrupted, this one has found the same losses.
        repeated = self._losses_path() if self._report.losses else None
        for path in sorted(self._directory.glob(_LOSSES.format("*"))):
            if path != repeated:
                self._report.losses += path.read_text("utf-8", "replace").splitlines()
            self._redundant.append(path)

    def _copy_log(self, catalog: Catalog) -> list[Segment]:
        """Copy the unsealed WAL entries, and return them as in-memory segments."""
        old, sealed_id = self._old, self._newest.position.sealed_id
        ids = sorted(log_id for log_id in old.bodies if log_id > sealed_id)
        bodies = [old.bodies[log_id] for log_id in ids]
        memtable = Memtable(self._signal)
        valid = [
            body for body in bodies if isinstance(memtable.decode([body])[0], Accepted)
        ]
        memtable.publish(valid, range(0))
        last_id = max(sealed_id, self._acknowledged_id or 0)
        lost = {*range(sealed_id + 1, last_id + 1)}
        lost |= {log_id for log_id in old.damaged_ids if log_id > sealed_id}
        path = self._directory / CATALOG
        if count := len(lost - set(ids)) + len(bodies) - len(valid):
            bound = "" if old.is_complete else " or more"
            is_shared = self._signal.has_copies and old.version in _SHARING_FORMATS
            note = "; concurrent small requests count as one" if is_shared else ""
            self._report.losses.append(
                f"{path}: lost {count:,}{bound} acknowledged request(s) with "
                f"{self._signal.unit} that were not in a segment yet{note}"
            )
        elif not old.is_complete:
            self._report.losses.append(
                f"{path}: missing or damaged; any {self._signal.unit} that were not "
                "in a segment yet may be lost"
            )
        # New ids, so that the next repair finds no gaps to report.
        last_id = max([last_id, *ids])
        catalog.skip_log_ids(last_id)
        catalog.insert_logged(enumerate(valid, last_id + 1))
        self._report.records += memtable.span_count
        return list(memtable.segments())

    def _listed(self) -> Iterator[Segment]:
        checksums = {(e.number, e.checksum) for m in self._manifests for e in m.entries}
        for entry in self._newest.entries:
            path = self._files.path(entry.number)
            data = self._read(path)
            if data is not None and (entry.number, zlib.crc32(data)) in checksums:
                segment = self._signal.reindex(from_parquet(data))
                segment = replace(segment, request_bytes=entry.request_bytes)
                yield _stored(segment, entry.number, entry.stored_ns, data)
            else:
                self._record_loss(path, data, entry.stored_ns, f"{entry.span_count:,}")

    def _read(self, path: Path) -> bytes | None:
        try:
            return self._files.read_unverified(path)
        except StoreCorruptError:
            return None

    def _record_loss(
        self, path: Path, data: bytes | None, stored_ns: int, count: str
    ) -> None:
        moved = f"moved to {self._quarantine.directory}"
        if data is not None:
            state = f"damaged, {moved}"
            self._to_quarantine.append((path, stored_ns, ".damaged"))
        elif path.exists():
            state = f"I/O error, {moved}, where the next repair retries it"
            self._to_quarantine.append((path, stored_ns, _UNREADABLE))
        else:
            state = "missing"
        self._report.losses.append(f"{path}: {state}; lost {count} {self._signal.unit}")

    def _unlisted(self, logged: list[Segment]) -> Iterator[Segment]:
        """Yield the rows of unlisted and quarantined files that are stored nowhere else."""
        present = self._files.numbers()
        listed = {entry.number for entry in self._newest.entries}
        lost = listed - {segment.number for segment in self._segments}
        retired = {
            number
            for number in (present - listed) & self._files.disposable()
            if (output := self._files.merged_into(number)) not in lost
            and max(number, output) <= self._newest.position.last_number
        }
        self._redundant += map(self._files.path, retired)
        paths = [*map(self._files.path, sorted(present - listed - retired))]
        paths += self._quarantine.pending()
        paths += sorted(self._quarantine.directory.glob(f"*{_UNREADABLE}"))
        # Measure ages from the newest file, so that downtime does not count.
        all_paths = (*paths, *map(self._files.path, present))
        newest_ns = max((path.stat().st_mtime_ns for path in all_paths), default=0)
        for path in paths:
            age_ns = newest_ns - path.stat().st_mtime_ns
            stored_ns = max(1, self._moment.store_ns - age_ns)
            data = self._read(path)
            try:
                table = from_parquet(data or b"", verify=True)
                segment = self._signal.reindex(table)
            except (pa.ArrowException, OSError, KeyError, ValueError):
                if data is not None or path.suffix != _UNREADABLE:
                    self._record_loss(path, data, stored_ns, "an unknown number of")
                continue
            new_rows = self._new_rows(segment, logged)
            if duplicates := len(table) - len(new_rows):
                # Equal records may still be distinct events.
                self._to_quarantine.append((path, stored_ns, ".duplicate"))
                _log.warning(
                    "%s: skipping %d duplicate %s; moving the file to %s",
                    path,
                    duplicates,
                    self._signal.unit,
                    self._quarantine.directory,
                )
            elif data and path.parent == self._directory:
                yield _stored(segment, int(path.stem), stored_ns, data)
                continue
            else:
                self._redundant.append(path)
            if new_rows:
                segment = self._signal.reindex(table.take(new_rows))
                contents = to_parquet(segment.table)
                self._last_number += 1
                segment = _stored(segment, self._last_number, stored_ns, contents)
                self._files.mark_disposable(segment.number)
                self._files.write(segment, contents)
                yield segment

    def _new_rows(self, segment: Segment, logged: list[Segment]) -> list[int]:
        """Return the rows of `segment` that neither another segment nor the log holds."""
        stored, duplicates = Counter[str](), set[int]()
        candidates: dict[int, str] = {}
        for other in (*self._segments, *logged):
            if (
                other.first_start_ns <= segment.last_start_ns
                and other.last_start_ns >= segment.first_start_ns
            ):
                table = other.table or from_parquet(self._files.read(other))
                stored.update(self._identities(table, segment.table).values())
                candidates |= self._identities(segment.table, table)
        for row, identity in candidates.items():
            if stored[identity]:
                stored[identity] -= 1
                duplicates.add(row)
        return [row for row in range(segment.span_count) if row not in duplicates]

    def _identities(self, table: pa.Table, other: pa.Table) -> dict[int, str]:
        """Return the identity of each row of `table` whose timestamp occurs in `other`."""
        name = self._signal.time_column
        rows = pc.indices_nonzero(pc.is_in(table[name], other[name]))
        identities = map(row_identity, table.take(rows).to_pylist())
        return dict(zip(rows.to_pylist(), identities, strict=True))

    def _add(self, catalog: Catalog, segment: Segment) -> None:
        sums = self._signal.sums and self._signal.sums(segment.table, None)
        segment = replace(segment, table=None)
        catalog.replace(self._moment, segment, sums=sums)
        self._segments.append(segment)
        self._report.records += segment.span_count


def _stored(segment: Segment, number: int, stored_ns: int, data: bytes) -> Segment:
    """Return `segment` as stored in the file `data`, with its table still attached."""
    # Compaction bounds its memory by `request_bytes`, which no file records.
    request_bytes = segment.request_bytes or (
        segment.table.nbytes if segment.table else 0
    )
    stored = segment.on_disk(number, stored_ns, data)
    return replace(stored, table=segment.table, request_bytes=request_bytes)
