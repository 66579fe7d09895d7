"""Real span times and deadlines while a test freezes the clock.

freezegun replaces the functions of `time` in every module that has imported them, and
time-machine redirects the functions themselves. Once either is imported, the tracing
modules get substitutes. Other programs keep the built-in functions, which are faster.
The same mechanism replaces the coarse wall clock of Windows.
"""

import functools
import sys
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

from zerostate._base.platform.precise_time import precise_time_ns
from zerostate.telemetry.runtime.import_hooks import when_imported

_FREEZERS: Final = ("freezegun", "time_machine")
_NAMES: Final = ("monotonic", "monotonic_ns", "perf_counter", "time_ns")

# Some instrumentations pass their own start time, which must match our end time.
_PACKAGES: Final = ("zerostate.telemetry", "opentelemetry.instrumentation")


def protect() -> None:
    """Protect the modules that are loaded now, or when a freezer is imported."""
    _register()
    if has_freezer() or precise_time_ns():
        _substitute()


def has_freezer() -> bool:
    return not sys.modules.keys().isdisjoint(_FREEZERS)


@functools.cache
def _register() -> None:
    for name in _FREEZERS:
        when_imported(name, _substitute)


def _substitute(_freezer: object = None) -> None:
    clocks = {name: _real(name) for name in _NAMES}
    for name, module in sys.modules.copy().items():
        if name.startswith(_PACKAGES):
            variables = getattr(module, "__dict__", {})
            variables.update({n: clocks[n] for n in _NAMES if n in variables})
    vars(sys.modules["zerostate.clock"])["time"] = SimpleNamespace(**clocks)


def _real(name: str) -> Callable[[], Any]:
    if name == "time_ns" and (precise := precise_time_ns()):
        return precise
    # freezegun may already be active, but has saved the originals.
    function: Any = getattr(sys.modules.get("freezegun.api"), f"real_{name}", None)
    function = function or getattr(time, name)

    def read() -> object:
        hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
        if hatch is not None and hatch.is_travelling():
            return getattr(hatch.time, name, function)()
        return function()

    return read
