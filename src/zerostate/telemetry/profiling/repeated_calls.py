"""The functions of an application that are called repeatedly, as samples of stacks show."""

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import PurePath
from types import FrameType
from typing import Final, final

from zerostate.telemetry.profiling.call_sites import invocation_of
from zerostate.telemetry.profiling.stacks import IMPORTLIB, site_of

MIN_CALLS: Final = 2
MIN_TIME_S: Final = 1.0
"""Finished calls, and their sampled time, that distinguish repeated work from a start-up."""

MAX_PATHS: Final = 1000
"""Distinct stacks that are counted."""


@final
class RepeatedCalls:
    """Counts by ``module:function``. Only names are retained, never frames."""

    def __init__(self) -> None:
        self._running: dict[int, str] = {}
        """The function of each invocation in the latest sample."""
        self._finished: Counter[str] = Counter()
        self._time_s: dict[tuple[str, ...], float] = {}

    def add(self, stacks: Iterable[Sequence[FrameType]], elapsed_s: float) -> None:
        """Add one sample of all stacks, each of which starts with its outermost frame."""
        running: dict[int, str] = {}
        paths = set()
        for frames in stacks:
            if any(frame.f_code.co_filename.startswith(IMPORTLIB) for frame in frames):
                continue
            named = {invocation_of(f): name for f in frames if (name := _name(f))}
            running |= named
            paths.add(tuple(named.values()))
        self._finished.update(
            name for key, name in self._running.items() if key not in running
        )
        self._running = running
        for path in paths:
            if path in self._time_s or len(self._time_s) < MAX_PATHS:
                self._time_s[path] = self._time_s.get(path, 0) + elapsed_s

    def functions(self) -> list[str]:
        """Return the outermost repeated function of each stack, the busiest first."""
        time_s: dict[str, float] = {}
        for path, path_s in self._time_s.items():
            repeated = (name for name in path if self._finished[name] >= MIN_CALLS)
            if name := next(repeated, None):
                time_s[name] = time_s.get(name, 0) + path_s
        busy = [name for name in time_s if time_s[name] >= MIN_TIME_S]
        return sorted(busy, key=time_s.__getitem__, reverse=True)


def _name(frame: FrameType) -> str:
    """Return the name by which ``--job`` finds the function of `frame`, if there is one."""
    code = frame.f_code
    function = code.co_qualname.replace("<locals>.", "")
    if "<" in function or not site_of(frame).is_application:
        return ""
    module = getattr(frame.f_globals.get("__spec__"), "name", "")
    stem = PurePath(code.co_filename).stem
    # A program may load a file under a generated name.
    if stem != "__init__" and str(module).rpartition(".")[2] != stem:
        module = stem
    return f"{module}:{function}"
