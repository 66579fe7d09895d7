"""The CPU time, memory and threads of this process, as the semantic conventions name them."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

SCOPE: Final = "zerostate.run"

_SYSTEM_METRICS: Final = "opentelemetry.instrumentation.system_metrics"

_Points = list[tuple[float, dict[str, str]]]


class ProcessMetric(NamedTuple):
    """A sum, whose `read` returns the value and the attributes of each point."""

    name: str
    unit: str
    is_monotonic: bool
    read: Callable[[], _Points]

    def points(self) -> _Points:
        """Return no points while OpenTelemetry's own instrumentation reports them."""
        kind = getattr(sys.modules.get(_SYSTEM_METRICS), "SystemMetricsInstrumentor", 0)
        instrumentor = getattr(kind, "_instance", None)
        if not getattr(instrumentor, "is_instrumented_by_opentelemetry", False):
            with suppress(OSError):  # no /proc, or no free file descriptor
                return self.read()
        return []


def process_metrics() -> list[ProcessMetric]:
    metrics = [ProcessMetric("process.cpu.time", "s", is_monotonic=True, read=_cpu)]
    readers: dict[tuple[str, str], Callable[[], _Points]] = {}
    # On Windows, /proc would be a directory of the current drive.
    if sys.platform == "linux":
        readers["process.thread.count", "{thread}"] = _threads
    with suppress(ImportError):
        from zerostate._base.platform.memory import used_bytes  # noqa: PLC0415  # Python may lack ctypes

        readers["process.memory.usage", "By"] = lambda: [(used_bytes(), {})]
    return metrics + [
        ProcessMetric(*key, is_monotonic=False, read=read)
        for key, read in readers.items()
    ]


def _cpu() -> _Points:
    times = os.times()
    return [(times.user, {"cpu.mode": "user"}), (times.system, {"cpu.mode": "system"})]


def _threads() -> _Points:
    return [(len(os.listdir("/proc/self/task")), {})]  # noqa: PTH208  # only counted
