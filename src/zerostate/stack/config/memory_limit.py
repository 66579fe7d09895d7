"""The memory limit of a stack: its option, and the bounds on it."""

import logging
from mmap import PAGESIZE
from typing import Final

from zerostate._base.platform.memory import total_bytes
from zerostate.errors import ConfigError
from zerostate.stack.config.retention import parse_size_bytes

MEMORY_LIMIT_VARIABLE: Final = "ZEROSTATE_MEMORY_LIMIT"

MIN_BYTES: Final = 300 * 10**6

_BUDGET_RATIO: Final = 2 / 3
"""The share of a limit above the minimum that is budgeted. The rest covers peaks that
coincide, such as an explanation during a compaction."""

_MB: Final = 10**6

_log: Final = logging.getLogger(__name__)


def parse_memory_limit(text: str) -> int | None:
    """Return the bytes of ``--memory-limit``, or None for the default. Raises `ConfigError`."""
    if text.strip().lower() in ("", "default"):
        return None
    try:
        limit_bytes = int(parse_size_bytes(text))
    except ValueError as error:
        raise ConfigError(
            f"--memory-limit: {error} (for example 400MB or 2GB)"
        ) from error
    if limit_bytes < _MB:
        raise ConfigError(
            f"--memory-limit: {text} is less than 1MB; write 400MB or 2GB"
        )
    return limit_bytes


def effective_limit_bytes(chosen_bytes: int | None, default_bytes: int) -> int:
    """Return the limit within the memory of the container or host, and warn if it is unusable."""
    available_bytes = total_bytes()
    # The kernel rounds a container's limit down to whole pages.
    if chosen_bytes and chosen_bytes >= available_bytes + PAGESIZE:
        _log.warning(
            "--memory-limit exceeds the %d MB of this container or host, which apply instead",
            available_bytes // _MB,
        )
    limit_bytes = min(chosen_bytes or default_bytes, available_bytes)
    if limit_bytes + PAGESIZE <= MIN_BYTES:
        _log.warning(
            "%s allows %d MB of memory, but the stack needs at least %d MB; it may exceed "
            "the limit, and a container is then killed",
            "--memory-limit"
            if limit_bytes == chosen_bytes
            else "this container or host",
            limit_bytes // _MB,
            MIN_BYTES // _MB,
        )
    return max(limit_bytes, MIN_BYTES)


def budget_within(limit_bytes: int) -> int:
    """Return the largest budget whose peaks stay within a limit of at least `MIN_BYTES`."""
    return MIN_BYTES + round((limit_bytes - MIN_BYTES) * _BUDGET_RATIO)
