"""Settings for a process that runs only the stack, which precede its large imports."""

import ctypes
import os
import sys
from typing import Final, final

from zerostate._base.platform.memory import c_function

_M_ARENA_MAX: Final = -8
_PR_SET_THP_DISABLE: Final = 41

_MAX_HEAPS: Final = 2
"""By default, glibc gives each thread a heap, whose free memory no other thread can use."""

_UNUSED: Final = frozenset(
    {
        "pandas",
        "trio",
        "httpx._main",
        *(f"pyarrow._{name}" for name in ("azurefs", "gcsfs", "hdfs", "s3fs")),
    }
)
"""Optional modules that Arrow, DuckDB and HTTPX load if they exist. Pandas alone takes 40 MB."""


def prepare_process() -> None:
    """Configure the native libraries. Does nothing if the program already uses Arrow."""
    if "pyarrow" in sys.modules:
        return
    # By default, gRPC logs every client that lacks a certificate.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
    # NumPy would start a thread per core, for linear algebra that the stack does not use.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    # Arrow's own allocator retains over 100 MB for threads that ran a query, and can
    # release only the memory of the calling thread.
    os.environ.setdefault("ARROW_DEFAULT_MEMORY_POOL", "system")
    if mallopt := c_function("mallopt"):
        mallopt(_M_ARENA_MAX, _MAX_HEAPS)
    # Linux would fill the gaps of trimmed heaps again, to form transparent huge pages.
    if sys.platform == "linux" and (prctl := c_function("prctl")):
        prctl(_PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    sys.meta_path.insert(0, _WithoutUnused)


@final
class _WithoutUnused:
    """Import hook that hides `_UNUSED`."""

    @staticmethod
    def find_spec(name: str, _path: object = None, _target: object = None) -> None:
        if name in _UNUSED:
            raise ModuleNotFoundError(f"the stack does not load {name}", name=name)
