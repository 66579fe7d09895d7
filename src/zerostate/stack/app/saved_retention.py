"""Retention options that are saved in the data directory and persist across restarts."""

import json
import logging
import math
import zlib
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Final

from zerostate._base.files import replace_atomically
from zerostate._base.platform.files import make_private_directory
from zerostate.errors import StoreError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config.retention import store_bounds
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import CATALOG, LOGS, METRICS
from zerostate.units import NS_PER_S

RETENTION_FILE: Final = "retention.json"


_FOR_ANY_STORE: Final = ("keep_incidents",)
"""Options that are also saved with ``--store``, because their data stays in the directory.

The other saved options belong to local storage, which the directory may still hold.
"""

_MB: Final = 10**6
_DAY_S: Final = 86_400

_SLACK_NS: Final = 300 * NS_PER_S
"""Grace period before a limit counts as exceeded: a few maintenance rounds."""

_log: Final = logging.getLogger(__name__)


def with_saved_retention(config: StackConfig) -> StackConfig:
    """Return `config` with unset retention options filled in from the saved ones."""
    data_dir, explicit = config.data_dir, config.retention
    if explicit is None:
        return config
    saved = _read(data_dir / RETENTION_FILE)
    if config.store:
        saved = _for_any_store(saved or {})
    elif saved is None:
        saved = {} if config.read_only else _inferred(data_dir, explicit)
    options = {name: text for name, text in {**saved, **explicit}.items() if text}
    # The default depends on the disk, and a backup may be opened on a smaller one.
    default_mb = max(1, store_bounds(data_dir).max_bytes // _MB)
    options.setdefault("max_disk", f"{default_mb}MB")
    return replace(config, retention=options, bounds=store_bounds(data_dir, **options))


def _for_any_store(options: Mapping[str, str]) -> dict[str, str]:
    return {name: options[name] for name in _FOR_ANY_STORE if name in options}


def describe_retention(config: StackConfig) -> str:
    if config.read_only:
        return "none: --read-only deletes nothing and rejects new data"
    if config.retention is None or config.store:
        return ""
    options = {"keep": f"{config.bounds.keep_s / _DAY_S:g}d", **config.retention}
    return " ".join(f"{_option(name)} {text}" for name, text in options.items())


def _option(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def save_retention(config: StackConfig) -> None:
    """Save the retention options in the data directory. Failures are only logged."""
    path, options = config.data_dir / RETENTION_FILE, config.retention
    if options is None or config.read_only:
        return
    saved = _read(path, warn=False)
    if config.store:
        if _for_any_store(options) == _for_any_store(saved or {}):
            return
        local = _inferred(config.data_dir, {}) if saved is None else saved
        kept = {name: local[name] for name in local if name not in _FOR_ANY_STORE}
        options = kept | _for_any_store(options)
    elif saved == options:
        return
    document = {"options": options, "crc32": _checksum(options)}
    try:
        make_private_directory(config.data_dir)
        replace_atomically(path, f"{json.dumps(document)}\n".encode())
    except OSError as error:
        _log.warning(
            "cannot write %s: %s; repeat the retention options at the next start",
            path,
            error.strerror,
        )


def _read(path: Path, *, warn: bool = True) -> dict[str, str] | None:
    try:
        document = json.loads(path.read_bytes())
        basic = document["options"]
        # Up to release 0.8.0, `keep_incidents` was saved apart.
        extended = document.get("extended", {})
        if document["crc32"] == _checksum(basic) and (
            not extended or document["extended_crc32"] == _checksum(extended)
        ):
            return dict(basic) | dict(extended)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError, KeyError, TypeError):
        pass
    if warn:
        _log.warning("%s is damaged or unreadable, and is ignored", path)
    return None


def _checksum(options: object) -> int:
    return zlib.crc32(json.dumps(options, sort_keys=True).encode())


def _inferred(data_dir: Path, explicit: Mapping[str, str]) -> dict[str, str]:
    """Infer higher limits where the stored data exceeds the defaults."""
    bounds = store_bounds(data_dir, **explicit)
    options = {
        name: text for name, text in _exceeded(data_dir, bounds) if name not in explicit
    }
    for name, text in options.items():
        option = _option(name)
        _log.warning(
            "%s has no saved retention options and holds more than the default of %s "
            "allows; using %s %s so that nothing is deleted. Pass the option to change it",
            *(data_dir, option, option, text),
        )
    return options


def _exceeded(data_dir: Path, bounds: StoreBounds) -> Iterator[tuple[str, str]]:
    """Yield ``(option, new value)`` for each exceeded limit; the value is twice the usage."""
    oldest_s = 0.0
    for name, directory, max_bytes in (
        ("max_disk", data_dir, bounds.max_bytes),
        ("max_log_disk", data_dir / LOGS, bounds.max_log_bytes),
        ("max_metric_disk", data_dir / METRICS, bounds.max_metric_bytes),
    ):
        segments, now_ns = _stored(directory)
        checked = [
            segment for segment in segments if segment.stored_ns < now_ns - _SLACK_NS
        ]
        if sum(segment.file_bytes for segment in checked) > max_bytes:
            yield (
                name,
                f"{2 * math.ceil(sum(segment.file_bytes for segment in segments) / _MB)}MB",
            )
        for segment in checked:
            age_s = (now_ns - _SLACK_NS - segment.stored_ns) / NS_PER_S
            oldest_s = max(oldest_s, age_s)
    if oldest_s > bounds.keep_s:
        yield "keep", f"{2 * math.ceil(oldest_s / _DAY_S)}d"


def _stored(directory: Path) -> tuple[list[Segment], int]:
    """Return a store's segments, and the store time at which it was last running."""
    try:
        with closing(Catalog(directory / CATALOG, read_only=True)) as catalog:
            moment = catalog.moment()
            return catalog.segments(), moment.store_ns if moment else 0
    except (StoreError, OSError):
        # Opening the store will report the error, and no options are saved.
        return [], 0
