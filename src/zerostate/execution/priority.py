"""The scheduling priority of worker processes. Linux only."""

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

MAX_NICE: Final = 19
"""The lowest priority in Linux."""

AUTOGROUP: Final = Path("/proc/self/autogroup")

AUTOGROUP_INTERVAL_S: Final = 0.1
"""Linux accepts one unprivileged change of any autogroup in this interval."""

AUTOGROUP_ATTEMPTS: Final = 20
"""Enough for as many peers that start at once, and well within a worker's start timeout."""


def lower_session_priority(increment: int) -> None:
    """Add `increment` to the nice value of this process, its future children and its session.

    With autogroups, Linux first divides CPU time between sessions, so a process's nice
    value counts only within its own. The caller must lead its session, and have one
    thread. A system that forbids a change retains that priority.
    """
    with suppress(OSError):
        nice = os.nice(increment)
        for _ in range(AUTOGROUP_ATTEMPTS):
            with suppress(BlockingIOError):
                descriptor = os.open(AUTOGROUP, os.O_WRONLY)
                try:
                    os.write(descriptor, b"%d" % nice)
                finally:
                    os.close(descriptor)
                return
            time.sleep(AUTOGROUP_INTERVAL_S)
