"""Returning the free memory of the native allocator to the operating system."""

import os
import re
from ctypes import c_size_t, c_void_p
from pathlib import Path
from typing import Final

from zerostate._base.platform.memory import c_function

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3

_MADV_DONTNEED: Final = 4
_LIBRARY_MAPPING: Final = re.compile(
    rb"(?m)^([0-9a-f]+)-([0-9a-f]+) r-[-x]p .*\.so[.\d]*\n"
    rb"(?:[A-Z].*\n)*?Anonymous: +(\d+).*\n(?:[A-Z].*\n)*?Swap: +(\d+)"
)
"""A read-only part of a library. Relocations are read-only too, but have anonymous pages."""

EAGER_MMAP_BYTES: Final = 256 * 1024
QUIET_MMAP_BYTES: Final = 1024 * 1024
LAZY_MMAP_BYTES: Final = 32 * 1024 * 1024
"""The threshold that glibc reaches by itself once large blocks have been freed."""


def set_mmap_threshold(threshold_bytes: int) -> None:
    """Set the size from which blocks that are allocated from now on are unmapped when freed.

    That costs page faults. Otherwise the heaps retain freed blocks, which raises the peak
    of the process. Arrow uses the same allocator; see `process_setup`.
    """
    if mallopt := c_function("mallopt"):
        mallopt(_M_MMAP_THRESHOLD, threshold_bytes)
        mallopt(_M_TRIM_THRESHOLD, 2 * threshold_bytes)


def disable_thread_caches() -> None:
    """Keep DuckDB's own allocator from retaining memory per thread. Call it before any query."""
    os.environ.setdefault("DUCKDB_JE_MALLOC_CONF", "tcache:false,narenas:1")


def release_library_pages() -> None:
    """Unmap the unmodified pages of shared libraries on Linux, which a later use maps again.

    A third of them are needed only for loading. They remain in the system's page cache.
    """
    if madvise := c_function("madvise"):
        # A library that is being loaded has a provisional mapping, so read the list twice.
        for start, end in _clean_mappings() & _clean_mappings():
            madvise(c_void_p(start), c_size_t(end - start), _MADV_DONTNEED)


def _clean_mappings() -> set[tuple[int, int]]:
    try:
        text = Path("/proc/self/smaps").read_bytes()
    except OSError:
        return set()
    return {
        (int(start, 16), int(end, 16))
        for start, end, modified_kb, swapped_kb in _LIBRARY_MAPPING.findall(text)
        if modified_kb == swapped_kb == b"0"
    }


def trim_allocators() -> None:
    """Return the free pages of the native allocator to the operating system."""
    if trim := c_function("malloc_trim"):  # glibc
        trim(0)
    elif relieve := c_function("malloc_zone_pressure_relief"):  # macOS
        relieve(None, None)
