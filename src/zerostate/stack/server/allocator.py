"""Returning the free memory of the native allocator to the operating system."""

from typing import Final

from zerostate._base.platform.memory import c_function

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


def trim_allocators() -> None:
    """Return the free pages of the native allocator to the operating system."""
    if trim := c_function("malloc_trim"):  # glibc
        trim(0)
    elif relieve := c_function("malloc_zone_pressure_relief"):  # macOS
        relieve(None, None)
