"""A copy of a data directory, whose stack may go on working."""

import os
import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import (
    CATALOG,
    LOGS,
    repair_command,
)
from zerostate.stack.store.segments.write.manifest import write_acknowledged
from zerostate.stack.store.segments.write.quarantine import Quarantine


@dataclass(frozen=True, slots=True)
class Backup:
    """What was copied."""

    size_bytes: int
    damaged: tuple[Path, ...]
    """Segments that cannot be read any more, or are in quarantine; the copy is without them."""


def back_up(
    source: Path,
    to: Path,
    others: tuple[str, ...] = (),
    *,
    on_copied: Callable[[], None] = lambda: None,
) -> Backup:
    """Copy the spans and log records of a data directory as they are at one moment each.

    `to` appears when the copy is complete and on disk. Nobody has to wait for it.

    Args:
        source: The data directory, in use or not.
        to: The copy; must not exist, or be empty.
        others: Names of more files to copy, if they are there; written in one piece.
        on_copied: Called after each segment.

    Raises:
        StoreUnavailableError: A directory cannot be used.
        StoreCorruptError: The catalog is damaged, or was written by a newer version.
    """
    try:
        if not (source / CATALOG).is_file():
            raise StoreUnavailableError(
                f"{source} holds no traces; --data names the stack's directory"
            )
        if to.exists() and (not to.is_dir() or any(to.iterdir())):
            raise StoreUnavailableError(f"{to} exists; choose a new directory")
        to.parent.mkdir(parents=True, exist_ok=True)
        begun = Path(
            tempfile.mkdtemp(prefix=f"{to.name}.", suffix=".part", dir=to.parent)
        )
        try:
            damaged = _copy_segments(source, begun, on_copied)
            if (source / LOGS / CATALOG).is_file():
                (begun / LOGS).mkdir(mode=0o700)
                damaged += _copy_segments(source / LOGS, begun / LOGS, on_copied)
            for name in others:
                with suppress(FileNotFoundError):
                    shutil.copy2(source / name, begun / name)
            size_bytes = sum(
                one.stat().st_size for one in begun.rglob("*") if one.is_file()
            )
            _sync([*begun.rglob("*"), begun])
            begun.rename(to)
            _sync([to.parent])
        except BaseException:
            shutil.rmtree(begun, ignore_errors=True)
            raise
    except OSError as error:
        raise StoreUnavailableError(
            f"{error.filename or to} cannot be used: {error.strerror}"
        ) from error
    return Backup(size_bytes, tuple(damaged))


def _copy_segments(source: Path, to: Path, on_copied: Callable[[], None]) -> list[Path]:
    """Copy a catalog and its segments; return the files that cannot be read."""
    files, copies = SegmentFiles(source), SegmentFiles(to)
    copied: dict[int, int] = {}
    unread: set[int] = set()
    while True:
        listed = _copy_catalog(source / CATALOG, to / CATALOG)
        unread_before, unread = unread, set()
        for one in listed:
            if copied.get(one.number) == one.checksum:
                continue
            try:
                copies.write(one, files.read(one))
            except StoreCorruptError:
                unread.add(one.number)
            else:
                copied[one.number] = one.checksum
                on_copied()
        # What the stack merged or deleted meanwhile, a newer catalog does not list.
        if unread <= unread_before:
            break
    for number in copies.numbers() - {one.number for one in listed}:
        copies.remove(number)
    return [*map(files.path, sorted(unread)), *Quarantine(source).pending()]


def _copy_catalog(source: Path, to: Path) -> list[Segment]:
    to.unlink(missing_ok=True)
    to.touch(mode=0o600)
    try:
        with (
            closing(
                sqlite3.connect(f"file:{quote(str(source))}?mode=ro", uri=True)
            ) as read,
            closing(sqlite3.connect(to)) as written,
        ):
            # In one step, and so of one moment.
            read.backup(written)
    except sqlite3.OperationalError as error:
        raise StoreUnavailableError(f"{source} cannot be copied: {error}") from error
    except sqlite3.Error as error:
        raise StoreCorruptError(
            f"{source} is damaged: {error}; run {repair_command(source.parent)}"
        ) from error
    with closing(Catalog(to)) as catalog:
        segments = catalog.segments()
        # Derived from the copy: the source's own may be ahead of it already.
        if moment := catalog.moment():
            catalog.manifest(moment, segments).write(to.parent)
        write_acknowledged(to.parent, catalog.last_log_id())
        return segments


def _sync(paths: Iterable[Path]) -> None:
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
