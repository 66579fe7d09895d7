"""Memory usage and limits of the current process."""

import ctypes
import gc
import os
from pathlib import Path
from typing import Final

import pyarrow as pa

_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_CGROUP_LIMIT: Final = Path("/sys/fs/cgroup/memory.max")

_MALLOC_OPTIONS: Final = {
    -1: 8 * 1024 * 1024,  # M_TRIM_THRESHOLD
    -3: 4 * 1024 * 1024,  # M_MMAP_THRESHOLD
}
"""By default, glibc raises these to 64 and 32 MiB once large blocks have been freed, and
the heap of every thread then retains that much."""


def limit_retained_memory() -> None:
    """Make the native allocators of this process release large blocks when they are freed."""
    # Arrow's default allocator would keep a second set of free blocks.
    pa.set_memory_pool(pa.system_memory_pool())
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):
        for option, value in _MALLOC_OPTIONS.items():
            mallopt(option, value)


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
    """Return the free pages of the native allocators to the operating system."""
    pa.default_memory_pool().release_unused()
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim:  # Not every C library has it.
        trim(0)
