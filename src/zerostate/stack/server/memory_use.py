"""Returning the free memory of the native allocator to the operating system."""

import gc
from typing import Final

from zerostate._base.caches import shrink_caches
from zerostate._base.platform.memory import c_function, used_bytes

BUSY_BYTES: Final = 450 * 10**6
"""Resident size above which caches give way, to leave room for the peak of a heavy query."""

_MIN_CACHED_BYTES: Final = 64 * 10**6
"""Size of all caches that mere growth does not evict, so that live views stay incremental."""

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3

_EAGER_MMAP_BYTES: Final = 256 * 1024
_LAZY_MMAP_BYTES: Final = 32 * 1024 * 1024
"""The threshold that glibc reaches by itself once large blocks have been freed."""


def set_eager_release(*, enabled: bool) -> None:
    """Choose whether large blocks that are allocated from now on are unmapped when freed.

    That costs page faults. Otherwise the heaps retain freed blocks, which raises the peak
    of a heavy query. Arrow uses the same allocator; see `process_setup`.
    """
    if mallopt := c_function("mallopt"):
        threshold_bytes = _EAGER_MMAP_BYTES if enabled else _LAZY_MMAP_BYTES
        mallopt(_M_MMAP_THRESHOLD, threshold_bytes)
        mallopt(_M_TRIM_THRESHOLD, 2 * threshold_bytes)


def release_unused() -> None:
    """Return unused memory to the operating system. May take a few hundred milliseconds."""
    gc.collect()
    trim_allocators()


def make_room(needed_bytes: int = 0) -> None:
    """Release free memory and then cached data, until `needed_bytes` fit in `BUSY_BYTES`."""
    trim_allocators()
    if (excess_bytes := used_bytes() + needed_bytes - BUSY_BYTES) > 0:
        shrink_caches(excess_bytes, 0 if needed_bytes else _MIN_CACHED_BYTES)
        trim_allocators()


def trim_for_request(size_bytes: int) -> None:
    """Make room for a large request, because those fragment the allocator's heaps."""
    if size_bytes > 2 * 1024 * 1024 and used_bytes() > BUSY_BYTES:
        make_room()


def trim_allocators() -> None:
    """Return the free pages of the native allocator to the operating system."""
    if trim := c_function("malloc_trim"):  # glibc
        trim(0)
    elif relieve := c_function("malloc_zone_pressure_relief"):  # macOS
        relieve(None, None)
