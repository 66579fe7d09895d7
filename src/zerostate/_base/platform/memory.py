"""The memory of the process and of the machine, and the functions of the C library."""

# ruff: noqa: RET505  # mypy understands platform checks only with both branches

import ctypes
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache
from mmap import PAGESIZE
from pathlib import Path
from typing import Final

if sys.platform == "win32":
    from zerostate._base.platform import windows
else:
    import resource

_CGROUPS: Final = Path("/sys/fs/cgroup")
_OWN_CGROUPS: Final = Path("/proc/self/cgroup")
_LIMIT_FILES: Final = (
    ("", "memory.max"),
    ("", "memory.high"),
    ("memory", "memory.limit_in_bytes"),
)


@cache
def c_function(name: str) -> Callable[..., int] | None:
    """Return a function of the C library, or None if this system lacks it."""
    return None if os.name == "nt" else getattr(ctypes.CDLL(None), name, None)


def used_bytes() -> int:
    """Return the physical memory that the process uses."""
    if sys.platform == "win32":
        return windows.working_set_bytes()
    else:
        if read_usage := c_function("proc_pid_rusage"):
            # ri_phys_footprint in Apple's rusage_info_v0. The resident size would include
            # freed pages that the system has not yet reused.
            usage = (ctypes.c_uint64 * 12)()
            read_usage(os.getpid(), 0, usage)
            return int(usage[9])
        try:
            # Every query calls this twice, and a file object would cost ten times as much.
            descriptor = os.open("/proc/self/statm", os.O_RDONLY)
        except FileNotFoundError:
            # Only the peak is known, in KiB.
            return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
        try:
            return int(os.read(descriptor, 256).split()[1]) * PAGESIZE
        finally:
            os.close(descriptor)


def total_bytes() -> int:
    """Return the physical memory of the host, or the cgroup limit if that is lower."""
    if sys.platform == "win32":
        return windows.physical_memory_bytes()
    else:
        machine = os.sysconf("SC_PHYS_PAGES") * PAGESIZE
        return min([machine, *_cgroup_limits_bytes()])


def _cgroup_limits_bytes() -> Iterator[int]:
    """Yield the limits of the process's cgroup and of its ancestors, in version 2 or 1.

    A container usually sees its cgroup as the root, whereas a systemd service does not.
    Above ``memory.high``, the kernel throttles the process instead of killing it.
    """
    paths: dict[str, str] = {}
    with suppress(OSError, ValueError):
        for line in _OWN_CGROUPS.read_text(encoding="utf-8").splitlines():
            _, controllers, path = line.split(":", 2)
            paths |= dict.fromkeys(controllers.split(","), path)
    for controller, name in _LIMIT_FILES:
        own = Path(paths.get(controller, "").lstrip("/"))
        for directory in (own, *own.parents):
            # The file may be missing, or contain "max".
            with suppress(OSError, ValueError):
                yield int((_CGROUPS / controller / directory / name).read_bytes())
