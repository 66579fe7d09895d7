"""Online backup of a data directory."""

import secrets
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from zerostate._base.files import touch_private, write_new
from zerostate._base.platform.files import (
    make_private_directory,
    read_file,
    remove,
    replace,
    sync_directory,
    sync_path,
)
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import (
    CATALOG,
    LOGS,
    METRICS,
    repair_command,
)
from zerostate.stack.store.segments.write.log_files import find_log_files, read_log
from zerostate.stack.store.segments.write.manifest import (
    Manifest,
    read_acknowledged,
    write_acknowledged,
)
from zerostate.stack.store.segments.write.quarantine import Quarantine
from zerostate.stack.store.segments.write.recovery import is_behind


@dataclass(frozen=True, slots=True)
class Backup:
    size_bytes: int
    damaged: Mapping[Path, str]
    """The files that make the backup incomplete, each with its problem."""

    has_traces: bool = True
    """False for the directory of a stack that stores its traces on a database server."""


def back_up(
    source: Path,
    to: Path,
    others: tuple[str, ...] = (),
    *,
    on_copied: Callable[[], None] = lambda: None,
    databases: Mapping[str, Callable[[Path, Path], Mapping[Path, str]]] | None = None,
) -> Backup:
    """Copy a consistent snapshot of each of the span, log and metric stores.

    `to` appears atomically once the copy is durable. A running stack is not blocked.

    Args:
        source: The data directory, which may be in use.
        to: The destination; must be missing or empty.
        others: Additional files to copy if present. Their writers must replace them
            atomically.
        on_copied: Called after each segment.
        databases: Additional files that cannot be copied byte for byte, each with a function
            that copies it from one directory to another and returns its problems.

    Raises:
        StoreUnavailableError: A directory is inaccessible.
        StoreCorruptError: The catalog is corrupt, or was written by a newer version.
    """
    databases = databases or {}
    try:
        has_traces = (source / CATALOG).is_file()
        if not has_traces:
            _require_state_only(source, (*others, *databases))
        if to.exists() and (not to.is_dir() or any(to.iterdir())):
            raise StoreUnavailableError(f"{to} exists; choose a new directory")
        staging = to.parent / f"{to.name}.{secrets.token_hex(4)}.part"
        make_private_directory(staging)
        try:
            damaged = (
                _copy_segments(source, staging, "spans", on_copied)
                if has_traces
                else {}
            )
            for name, unit in ((LOGS, "log records"), (METRICS, "data points")):
                if (source / name / CATALOG).is_file():
                    make_private_directory(staging / name)
                    damaged |= _copy_segments(
                        source / name, staging / name, unit, on_copied
                    )
                elif read_acknowledged(source / name):
                    damaged[source / name / CATALOG] = f"missing; skipped all {unit}"
            for name in others:
                with suppress(FileNotFoundError):
                    write_new(staging / name, read_file(source / name))
            for copy in databases.values():
                damaged |= copy(source, staging)
            size_bytes = sum(
                path.stat().st_size for path in staging.rglob("*") if path.is_file()
            )
            _publish(staging, to)
        except BaseException:
            shutil.rmtree(staging, ignore_errors=True)
            raise
    except OSError as error:
        raise StoreUnavailableError(
            f"cannot access {error.filename or to}: {error.strerror}"
        ) from error
    return Backup(size_bytes, damaged, has_traces)


def _publish(staging: Path, to: Path) -> None:
    for path in (*staging.rglob("*"), staging):
        (sync_directory if path.is_dir() else sync_path)(path)
    if to.is_dir():
        to.rmdir()  # Windows cannot replace even an empty directory.
    replace(staging, to)
    sync_directory(to.parent)


def _require_state_only(source: Path, names: Iterable[str]) -> None:
    """Check that a directory without a catalog has one of `names`, and lost no store."""
    if not any((source / name).is_file() for name in names):
        raise StoreUnavailableError(
            f"{source} contains no traces, tokens or alert state; pass the stack's data "
            "directory with --data"
        )
    if read_acknowledged(source) or SegmentFiles(source).numbers():
        raise StoreCorruptError(
            f"{source / CATALOG} is missing; run {repair_command(source)}"
        )


def _copy_segments(
    source: Path, to: Path, unit: str, on_copied: Callable[[], None]
) -> dict[Path, str]:
    """Copy a catalog and its segments; return the problem of each damaged file."""
    # Read first: they lag behind an intact catalog, even while the stack is running.
    manifest, acknowledged_id = Manifest.read(source), _committed_id(source)
    files, copies = SegmentFiles(source), SegmentFiles(to)
    copied: dict[int, int] = {}
    unreadable: set[int] = set()
    while True:
        listed = _copy_catalog(source / CATALOG, to / CATALOG)
        previously_unreadable, unreadable = unreadable, set()
        for segment in listed:
            if copied.get(segment.number) == segment.checksum:
                continue
            try:
                copies.write(segment, files.read(segment))
            except StoreCorruptError:
                unreadable.add(segment.number)
            else:
                copied[segment.number] = segment.checksum
                on_copied()
        # Files compacted or expired during the copy drop out of the next catalog.
        if unreadable <= previously_unreadable:
            break
    for number in copies.numbers() - {segment.number for segment in listed}:
        remove(copies.path(number))
    damaged = {
        files.path(
            segment.number
        ): f"damaged or missing; skipped {segment.span_count:,} {unit}"
        for segment in listed
        if segment.number in unreadable
    }
    for path in Quarantine(source).pending():
        damaged[path] = f"not in the catalog; skipped its {unit}"
    if problem := _catalog_problem(to / CATALOG, manifest, acknowledged_id):
        damaged[source / CATALOG] = problem
    return damaged


def _committed_id(source: Path) -> int:
    """Return a lower bound of the last committed entry's id."""
    ids = {log_id for log_id, _ in read_log(find_log_files(source / CATALOG), 0)}
    # ACKNOWLEDGED may lag, but a frame proves that the entries before it were committed.
    before_gaps = {log_id - 1 for log_id in ids} - ids
    return max([read_acknowledged(source) or 0, *before_gaps])


def _catalog_problem(
    copy: Path, manifest: Manifest | None, acknowledged_id: int | None
) -> str:
    with closing(Catalog(copy)) as catalog:
        try:
            for _ in catalog.logged():  # verifies the checksums
                pass
        except StoreCorruptError:
            return "has a damaged request; repair the backup before use"
        if is_behind(catalog, manifest, acknowledged_id):
            return "older than the other files, or damaged; skipped the newer data"
    return ""


def _copy_catalog(source: Path, to: Path) -> list[Segment]:
    remove(to)
    touch_private(to)
    # Read first: an entry that leaves the files meanwhile is in the copy of the catalog.
    logged = list(read_log(find_log_files(source), 0))
    try:
        with (
            closing(
                sqlite3.connect(f"file:{quote(str(source))}?mode=ro", uri=True)
            ) as read,
            closing(sqlite3.connect(to)) as target_db,
        ):
            # A single step yields a consistent snapshot.
            read.backup(target_db)
    except sqlite3.OperationalError as error:
        raise StoreUnavailableError(f"cannot copy {source}: {error}") from error
    except sqlite3.Error as error:
        raise StoreCorruptError(
            f"{source} is damaged: {error}; run {repair_command(source.parent)}"
        ) from error
    with closing(Catalog(to)) as catalog:
        segments, taken_id = catalog.segments(), catalog.last_log_id()
        later = enumerate((e for e in logged if e[0] > taken_id), taken_id + 1)
        # A gap is either a frame that was being written, or damage that `is_behind` reports.
        catalog.insert_logged(entry for log_id, entry in later if entry[0] == log_id)
        # Derived from the copy, because the source's manifest may already be newer.
        if moment := catalog.moment():
            catalog.manifest(moment, segments).write(to.parent)
        write_acknowledged(to.parent, catalog.last_log_id())
        return segments
