"""The callers and neighbours of a service whose requests are missing, and their rates."""

import math
from collections.abc import Callable, Container
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.detector.silences import RECENT_STEPS
from zerostate.trace_analysis.incidents.detector.traffic import (
    Traffic,
    is_probe,
    totals,
)
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import Flag, has_flag
from zerostate.trace_analysis.incidents.shared.thresholds import BASELINE_STEPS
from zerostate.trace_analysis.reading.columns.spans import Array

_EDGES: Final = (Signal.TRANSIT, Signal.RECEIPT)


@final
class Surroundings:
    """The traffic in a service's environment around the time at which its requests went missing.

    Attributes:
        first_s: The first request of its baseline.
        probes: The health checks of the service.
        calls: The calls and messages that the service received.
        others: For each other entry point and for health checks, the series of the requests.
            The jobs of a service are apart, because they go on without its users.
    """

    def __init__(
        self, change: Change, traffic: Callable[[int, float, float], Traffic]
    ) -> None:
        self._change = change
        step_s, start_s = change.step_s, change.start_s
        self.first_s: Final = start_s - change.baseline_s
        oldest_s = min(self.first_s, (start_s // step_s - BASELINE_STEPS + 1) * step_s)
        self.traffic: Final = traffic(step_s, oldest_s, start_s + change.wait_s)
        environment, service, operation, *_ = change.track.series
        cells = self.traffic.cells
        is_before = (cells["start_s"] >= self.first_s - 1) & (
            cells["start_s"] <= start_s
        )
        active = map(self.traffic.series.__getitem__, set(cells["series"][is_before]))
        self.before: Final = {e for e in active if e.environment == environment}
        self.probes: Final = {
            each
            for each in self.before
            if (each.service, each.signal) == (service, Signal.REQUEST)
            and is_probe(each)
        }
        edges = {e for e in self.before if e.signal in _EDGES}
        self.calls: Final = {e for e in edges if e.subsystem == service != e.service}
        own = self.traffic.requests(change.track)
        if operation and has_flag(own, Flag.IS_JOB).any():
            self.calls.clear()
        # Consumers keep working on their backlog after all traffic has stopped, but nothing
        # feeds their scheduled jobs.
        codes = np.unique(cells["series"][has_flag(cells, Flag.IS_JOB)])
        jobs = set(map(self.traffic.series.__getitem__, codes))
        callees = {each.subsystem for each in edges if each.subsystem != each.service}
        self.others: Final[dict[tuple[str, bool], set[Series]]] = {}
        for each in self.before:
            is_own = each.service == service and operation in ("", each.operation)
            is_fed = each.service in callees and each not in jobs
            if each.signal is Signal.REQUEST and (
                is_probe(each) or not (is_own or is_fed)
            ):
                self.others.setdefault((each.service, each in jobs), set()).add(each)

    @property
    def demand(self) -> set[Series]:
        """The requests of the operations that called the service."""
        callers = {each[1:3] for each in self.calls}
        return {
            e for e in self.before if e.signal is Signal.REQUEST and e[1:3] in callers
        }

    @property
    def has_running_caller(self) -> bool:
        """Whether a service that called it still serves other requests or health checks."""
        callers = {each.service for each in self.calls}
        served = {
            e
            for e in self.before
            if e.signal is Signal.REQUEST and e.service in callers
        }
        return self.continues(served - self.demand)

    @property
    def attempts(self) -> set[Series]:
        """The calls to the service, including those without a server span."""
        addresses = {(*each[:2], each.address) for each in self.calls}
        return self.calls | {
            each
            for each in self.traffic.series
            if each.signal is Signal.CALL and (*each[:2], each.subsystem) in addresses
        }

    def rates(self, series: Container[Series], *, of_successes: bool = False) -> Array:
        """Return three request rates: before the change, and in each half of the time until its alarm."""
        change, step_s = self._change, self._change.step_s
        # Only entire steps, and each half of the wait, because requests in flight outlast
        # a general stop.
        recent_s = max(RECENT_STEPS * step_s, change.wait_s)
        first = max(self.first_s, change.start_s - recent_s) // step_s
        start = change.start_s // step_s
        end = (change.start_s + change.wait_s) // step_s
        edges_s = np.array([first, start + 1, (start + end + 1) // 2, end]) * step_s
        cells = cells_of(self.traffic, series, of_successes=of_successes)
        return np.asarray(totals(cells, edges_s) / np.maximum(np.diff(edges_s), step_s))

    def continues(
        self, series: Container[Series], *, of_successes: bool = False
    ) -> bool:
        """Return whether `series` keep half their usual rate between a silence's start and its alarm."""
        usual, *halves = self.rates(series, of_successes=of_successes)
        # In one half, a few random arrivals may fall short by a standard deviation.
        deviation = math.sqrt(usual / self._change.wait_s)
        lowest = min(halves)
        is_steady = lowest > 0 and lowest >= usual / 2 - deviation
        return bool(is_steady and sum(halves) >= usual > 0)


def cells_of(
    traffic: Traffic, series: Container[Series], *, of_successes: bool = False
) -> Array:
    cells = traffic.of(code for code, e in enumerate(traffic.series) if e in series)
    is_failed = has_flag(cells, Flag.REQUEST_FAILED | Flag.FAILED)
    return np.asarray(cells[~is_failed]) if of_successes else cells
