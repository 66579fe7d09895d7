"""Memory usage and limits of the current process."""

import ctypes
import gc
import os
from pathlib import Path
from typing import Final

_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_CGROUP_LIMIT: Final = Path("/sys/fs/cgroup/memory.max")

_LIBC: Final = ctypes.CDLL(None)
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3

_EAGER_MMAP_BYTES: Final = 256 * 1024
_LAZY_MMAP_BYTES: Final = 32 * 1024 * 1024
"""The threshold that glibc reaches by itself once large blocks have been freed."""


def set_eager_release(*, enabled: bool) -> None:
    """Choose whether large blocks that are allocated from now on are unmapped when freed.

    That costs page faults. Otherwise the heaps retain freed blocks, which raises the peak
    of a heavy query. Arrow uses the same allocator; see `process_setup`.
    """
    if mallopt := getattr(_LIBC, "mallopt", None):
        threshold_bytes = _EAGER_MMAP_BYTES if enabled else _LAZY_MMAP_BYTES
        mallopt(_M_MMAP_THRESHOLD, threshold_bytes)
        mallopt(_M_TRIM_THRESHOLD, 2 * threshold_bytes)


def used_bytes() -> int:
    # Every query calls this twice, and a file object would cost ten times as much.
    descriptor = os.open("/proc/self/statm", os.O_RDONLY)
    try:
        return int(os.read(descriptor, 256).split()[1]) * _PAGE_BYTES
    finally:
        os.close(descriptor)


def total_bytes() -> int:
    """Return the physical memory of the host, or the cgroup limit if that is lower."""
    machine = os.sysconf("SC_PHYS_PAGES") * _PAGE_BYTES
    try:
        return min(machine, int(_CGROUP_LIMIT.read_text()))
    except (OSError, ValueError):
        # There is no cgroup, or its limit is "max".
        return machine


def release_unused() -> None:
    """Return unused memory to the operating system. May take a few hundred milliseconds."""
    gc.collect()
    trim_allocators()


def trim_allocators() -> None:
    """Return the free pages of the native allocator to the operating system."""
    trim = getattr(_LIBC, "malloc_trim", None)
    if trim:  # Not every C library has it.
        trim(0)
