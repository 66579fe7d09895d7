"""Parsing of the retention options, such as ``7d`` and ``20GB``."""

import os
import re
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from zerostate.errors import ConfigError
from zerostate.stack.bounds import StoreBounds
from zerostate.units import NS_PER_S, OPTION_UNITS, parse_duration, parse_quantity

KEEP_VARIABLE: Final = "ZEROSTATE_KEEP"
KEEP_INCIDENTS_VARIABLE: Final = "ZEROSTATE_KEEP_INCIDENTS"
MAX_DISK_VARIABLE: Final = "ZEROSTATE_MAX_DISK"
MAX_LOG_DISK_VARIABLE: Final = "ZEROSTATE_MAX_LOG_DISK"
MAX_METRIC_DISK_VARIABLE: Final = "ZEROSTATE_MAX_METRIC_DISK"
MAX_SPANS_VARIABLE: Final = "ZEROSTATE_MAX_SPANS"

_KEEP_UNITS: Final = OPTION_UNITS | dict.fromkeys(
    ("M", "month", "months"), 30 * OPTION_UNITS["d"]
)
_BYTES: Final = {
    "": 1,
    "b": 1,
    "k": 10**3,
    "m": 10**6,
    "g": 10**9,
    "t": 10**12,
    "kb": 10**3,
    "mb": 10**6,
    "gb": 10**9,
    "tb": 10**12,
    "ki": 2**10,
    "mi": 2**20,
    "gi": 2**30,
    "ti": 2**40,
    "kib": 2**10,
    "mib": 2**20,
    "gib": 2**30,
    "tib": 2**40,
}
_COUNTS: Final = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9}

_MIN_DISK_BYTES: Final = 10**6
"""Smaller sizes probably lack a unit: 50 instead of 50GB would delete all data."""

_DISK_SHARE: Final = 4
"""By default, the store uses at most a quarter of the disk."""


def store_bounds(
    data_dir: Path,
    *,
    keep: str = "",
    keep_incidents: str = "",
    max_disk: str = "",
    max_log_disk: str = "",
    max_metric_disk: str = "",
    max_spans: str = "",
) -> StoreBounds:
    """Parse the retention options. Empty ones take their defaults.

    Raises:
        ConfigError: An option is invalid; lists every error.
    """
    defaults = StoreBounds()
    problems: list[str] = []

    def read(
        option: str,
        text: str,
        parse: Callable[[str], float],
        example: str,
        unit: str,
        *,
        minimum: int = 1,
    ) -> float:
        try:
            quantity = parse(text)
        except ValueError as error:
            problems.append(f"{option}: {error} (for example {example})")
            return minimum
        if quantity < minimum:
            problems.append(
                f"{option}: must be at least {minimum:,} {unit}, is {text}; "
                f"write {example}"
            )
            return minimum
        return quantity

    def read_size(option: str, text: str, default: int) -> int:
        example = "20GB or 500MB"
        size = text and read(
            option,
            text,
            parse_size_bytes,
            example,
            "bytes",
            minimum=_MIN_DISK_BYTES,
        )
        return int(size or default)

    keep_s = (
        read("--keep", keep, _parse_keep_s, "7d or 12h", "second")
        if keep
        else defaults.keep_s
    )
    keep_incidents_s = (
        read("--keep-incidents", keep_incidents, _parse_keep_s, "90d", "second")
        if keep_incidents
        else None
    )
    default_bytes = _default_max_bytes(data_dir, defaults.max_bytes)
    max_bytes = read_size("--max-disk", max_disk, default_bytes)
    max_log_bytes = read_size("--max-log-disk", max_log_disk, max_bytes)
    max_metric_bytes = read_size(
        "--max-metric-disk", max_metric_disk, max(_MIN_DISK_BYTES, max_bytes // 4)
    )
    spans = (
        int(
            read(
                "--max-spans",
                max_spans,
                partial(parse_quantity, units=_COUNTS),
                "5000000 or 5M",
                "span",
            )
        )
        if max_spans
        else defaults.max_spans
    )
    if problems:
        raise ConfigError(*problems)
    return StoreBounds(
        keep_s=keep_s,
        keep_incidents_s=keep_incidents_s,
        max_bytes=max_bytes,
        max_log_bytes=max_log_bytes,
        max_metric_bytes=max_metric_bytes,
        max_spans=spans,
        # Keep segments small relative to the limits, so that one eviction deletes
        # little.
        generation_spans=max(1, min(defaults.generation_spans, spans // 2)),
        generation_bytes=max(1, min(defaults.generation_bytes, max_bytes // 2)),
    )


def parse_size_bytes(text: str) -> float:
    """Parse a size such as ``500MB`` or ``512Mi``, or raise `ValueError`."""
    return parse_quantity(text, units=_BYTES)


def _parse_keep_s(text: str) -> float:
    keep_ns = parse_duration(text, _KEEP_UNITS, strict=False)
    units = re.findall(r"[^\W\d_]+", text)
    initials = "".join(unit if unit == "M" else unit[0].lower() for unit in units)
    # In 1H30M, M is probably minutes. Months only follow years and precede weeks or days.
    if "M" in initials and not re.fullmatch("y?Mw?d?", initials):
        raise ValueError(
            f"{text[:80]!r} is ambiguous, because 'M' can mean months or minutes: "
            "write 'm' for minutes or 'months'"
        )
    return keep_ns / NS_PER_S


def _default_max_bytes(data_dir: Path, limit: int) -> int:
    # Unlike `Path.exists`, this is false without permission, which the store then reports.
    existing = next(filter(os.path.exists, (data_dir, *data_dir.parents)))
    # Some network file systems report a size of 0.
    return min(limit, shutil.disk_usage(existing).total // _DISK_SHARE or limit)
