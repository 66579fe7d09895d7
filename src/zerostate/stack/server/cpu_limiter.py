"""Limits on CPU-bound threads, so that they do not starve the event loop.

Because of the GIL, such threads gain nothing from running concurrently, but each one
adds latency to the event loop.
"""

import sys
from threading import Semaphore
from typing import Final

CPU_LIMITER: Final = Semaphore(2)
"""Semaphore for CPU-bound work, with two slots so that a large query does not block
small queries. Never acquire it on an event loop."""

_SWITCH_INTERVAL_S: Final = 0.0005
"""The GIL switch interval; a tenth of Python's default."""


def reduce_switch_interval() -> None:
    """Reduce the GIL switch interval of this process."""
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
