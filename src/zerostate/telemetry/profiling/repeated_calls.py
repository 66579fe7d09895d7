"""The functions of an application that are called repeatedly, as samples of stacks show."""

from collections.abc import Iterable, Sequence
from pathlib import PurePath
from types import FrameType
from typing import Final, NamedTuple, final

from zerostate.telemetry.profiling.call_sites import invocation_of
from zerostate.telemetry.profiling.known_frames import role_of
from zerostate.telemetry.profiling.stacks import IMPORTLIB, site_of
from zerostate.telemetry.runtime.private_frames import Role

MIN_CALLS: Final = 2
MIN_TIME_S: Final = 1.0
"""Finished calls, and their sampled time, that distinguish repeated work from a start-up."""

MAX_PATHS: Final = 1000
"""Distinct stacks that are counted."""


class Function(NamedTuple):
    module: str
    name: str
    file: str


@final
class RepeatedCalls:
    """The calls and the time of each function. Only names are retained, never frames."""

    def __init__(self) -> None:
        self._running: dict[int, Function] = {}
        """The function of each invocation in the latest sample."""
        self._absent: dict[Function, set[int]] = {}
        """Up to `MIN_CALLS` earlier invocations of each function, which have not reappeared."""
        self._time_s: dict[tuple[Function, ...], float] = {}

    def add(self, stacks: Iterable[Sequence[FrameType]], elapsed_s: float) -> bool:
        """Add one sample of all stacks, each of which starts with its outermost frame.

        Returns:
            Whether a call has started or ended since the previous sample.
        """
        running: dict[int, Function] = {}
        paths = set()
        for frames in stacks:
            own = {invocation_of(f): found for f in frames if (found := _function(f))}
            running |= own
            if own and _is_work(frames):
                paths.add(tuple(own.values()))
        for invocation, function in (self._running | running).items():
            absent = self._absent.setdefault(function, set())
            if invocation in running:
                absent.discard(invocation)  # it was only inside a span for a while
            elif len(absent) < MIN_CALLS:
                absent.add(invocation)
        has_changed = running.keys() != self._running.keys()
        self._running = running
        for path in paths:
            if path in self._time_s or len(self._time_s) < MAX_PATHS:
                self._time_s[path] = self._time_s.get(path, 0) + elapsed_s
        return has_changed

    def functions(self) -> list[Function]:
        """Return the outermost repeated function of each stack, the busiest first."""
        time_s: dict[Function, float] = {}
        for path, path_s in self._time_s.items():
            repeated = (each for each in path if len(self._absent[each]) >= MIN_CALLS)
            if function := next(repeated, None):
                time_s[function] = time_s.get(function, 0) + path_s
        busy = [function for function in time_s if time_s[function] >= MIN_TIME_S]
        return sorted(busy, key=time_s.__getitem__, reverse=True)


def _is_work(frames: Sequence[FrameType]) -> bool:
    """Return False for an import, and for a wait for another thread, as in `Queue.get`."""
    is_import = any(each.f_code.co_filename.startswith(IMPORTLIB) for each in frames)
    return not is_import and role_of(frames[-1].f_code) is not Role.JOIN


def _function(frame: FrameType) -> Function | None:
    """Return the function of `frame` as ``--job`` names it, if it is the application's."""
    code = frame.f_code
    name = code.co_qualname.replace("<locals>.", "")
    if "<" in name or not site_of(frame).is_application:
        return None
    module = str(getattr(frame.f_globals.get("__spec__"), "name", ""))
    stem = PurePath(code.co_filename).stem
    # A program may load a file under a generated name.
    if stem != "__init__" and module.rpartition(".")[2] != stem:
        module = stem
    return Function(module, name, code.co_filename)
