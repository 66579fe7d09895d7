"""Process-level restrictions that a worker applies before it loads untrusted code.

These are a second line of defence behind the WebAssembly sandbox. Linux only.
"""

import ctypes
import math
import os
import resource
import signal
import sys
import time
from typing import Final

MAX_OPEN_FILES: Final = 64
"""File descriptor limit, which covers the pipes and the files the engine opens at startup."""

MAX_FILE_BYTES: Final = 64 << 10
"""File size limit. The only file that a worker writes is its standard error."""

MAX_DATA_BYTES: Final = 3 << 30
"""Limit on private writable memory: the largest linear memory (1 GiB) plus headroom for
compilation (14 MB of code needed 436 MB). RLIMIT_AS is unsuitable because the engine
reserves 4 GiB of address space per memory.
"""

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_NO_NEW_PRIVS: Final = 38


def die_with_parent(parent_pid: int) -> None:
    """Have the kernel kill this process with its parent thread; exit if already orphaned."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent_pid:
        sys.exit("the parent process has exited")


def confine(parent_pid: int) -> None:
    """Tie this process to its parent, forbid new privileges and set resource limits.

    Must be the first step in a worker.
    """
    die_with_parent(parent_pid)
    ctypes.CDLL(None).prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    for rlimit, limit in (
        (resource.RLIMIT_CORE, 0),
        (resource.RLIMIT_NOFILE, MAX_OPEN_FILES),
        (resource.RLIMIT_FSIZE, MAX_FILE_BYTES),
        (resource.RLIMIT_DATA, MAX_DATA_BYTES),
    ):
        _, hard = resource.getrlimit(rlimit)
        effective = limit if hard == resource.RLIM_INFINITY else min(limit, hard)
        resource.setrlimit(rlimit, (effective, effective))


def allow_cpu_s(seconds: float) -> None:
    """Allow `seconds` more of CPU time, after which the kernel kills this process."""
    _, hard = resource.getrlimit(resource.RLIMIT_CPU)
    soft = math.ceil(time.process_time() + seconds)
    if hard != resource.RLIM_INFINITY:
        soft = min(soft, hard)
    resource.setrlimit(resource.RLIMIT_CPU, (soft, hard))
