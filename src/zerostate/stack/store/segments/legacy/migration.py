"""Takes over data directories of format 1, which held logs only."""

import hashlib
import logging
import re
from pathlib import Path
from typing import Final

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.store.segments.legacy.wal_v1 import read_log
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.compaction import Upkeep
from zerostate.stack.store.segments.write.memtable import Recent

_LOGS: Final = "wal"
_BACKUP: Final = "wal-backup"
_LOG_FILE: Final = re.compile(r"[0-9]{12}\.wal")

_log: Final = logging.getLogger(__name__)


def import_logs(directory: Path, catalog: Catalog, upkeep: Upkeep) -> None:
    """Make segments of what an earlier version left in `directory`.

    The files themselves are not changed; once all are in, their folder gets another
    name and stays as a backup. An import that was cut off goes on at the next start.

    Raises:
        StoreCorruptError: A file is not a log of that version.
        StoreUnavailableError: The disk refused.
    """
    logs = directory / _LOGS
    try:
        if not logs.is_dir():
            return
        if catalog.read_only:
            raise StoreUnavailableError(
                f"{logs} is in the format of version 0.1.0, which must be converted: "
                "start once without --read-only, on a copy if you prefer"
            )
        for path in sorted(logs.iterdir()):
            if _LOG_FILE.fullmatch(path.name):
                _import(path, catalog, upkeep)
        backup = _free_name(directory / _BACKUP)
        logs.rename(backup)
    except OSError as error:
        raise StoreUnavailableError(
            f"{logs} cannot be imported: {error.strerror}"
        ) from error
    _log.warning(
        "traces of an earlier version were imported; %s is a backup that you may delete",
        backup,
    )


def _import(path: Path, catalog: Catalog, upkeep: Upkeep) -> None:
    contents = path.read_bytes()
    digest = hashlib.blake2b(contents, digest_size=16).digest()
    if catalog.has_imported(digest):
        return
    found = read_log(contents, str(path))
    if found.corrupt_regions:
        _log.warning(
            "%s is damaged: %d stretches (%d bytes) were skipped",
            path,
            found.corrupt_regions,
            found.corrupt_bytes,
        )
    recent = Recent()
    outcomes = recent.decode(found.payloads)
    for body, outcome in zip(found.payloads, outcomes, strict=True):
        if isinstance(outcome, OtlpDecodeError):
            _log.error(
                "a request of %d bytes in %s is lost: %s", len(body), path, outcome
            )
    recent.publish(found.payloads, range(0))
    if recent.span_count:
        upkeep.adopt(recent, digest)


def _free_name(path: Path) -> Path:
    """Return `path`, or with a number behind it if an earlier backup is there."""
    number = 1
    free = path
    while free.exists():
        number += 1
        free = path.with_name(f"{path.name}-{number}")
    return free
