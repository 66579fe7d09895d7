"""The request counts of each service and operation, in which missing traffic is detected."""

import re
from collections import defaultdict
from collections.abc import Iterable
from functools import cached_property
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import (
    OTHER_OPERATIONS,
    Flag,
    Summary,
    has_flag,
)
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.trace_analysis.reading.columns.spans import Array, by_start
from zerostate.trace_analysis.reading.roles import is_health_check
from zerostate.trace_analysis.reading.tables import conventions

_PRODUCTION: Final = re.compile(
    r"(?i)(?<!pre.)(?<!non.)(?<![a-z])(?:production|prod|prd|live)(?![a-z])"
)
"""Matches ``production`` and ``eu-prod-2``, but not ``pre-prod``."""


def is_probe(series: Series) -> bool:
    return is_health_check(series.operation)


def is_production(environment: str) -> bool:
    return bool(_PRODUCTION.search(environment))


def silence_track(series: Series, operation: str = "") -> Track:
    """Return the key under which missing requests of an operation, or else its service, are tested."""
    environment, service = series[:2]
    own = Series(environment, service, operation, Signal.OWN, service, service)
    return Track(own, Effect.SILENT)


@final
class Traffic:
    """The counts of requests and calls over time, indexed by service and operation.

    Attributes:
        members: The series of the requests of each track, without health checks.
    """

    def __init__(self, summary: Summary) -> None:
        self.series: Final = summary.series
        self._all_cells = summary.cells
        used = np.flatnonzero(_is_traffic(summary))
        codes = summary.cells["series"][used]
        self._order = used[np.argsort(codes, kind="stable")]
        counts = np.bincount(codes, minlength=len(self.series))
        self._bounds = np.append(0, counts.cumsum())
        members: defaultdict[Track, list[int]] = defaultdict(list)
        for code, series in enumerate(self.series):
            if series.signal is Signal.REQUEST and not is_probe(series):
                members[silence_track(series)].append(code)
                if series.operation not in ("", OTHER_OPERATIONS):
                    members[silence_track(series, series.operation)].append(code)
        self.members: Final = dict(members)

    @cached_property
    def cells(self) -> Array:
        """The histogram rows of all requests and calls, sorted by series."""
        return self._all_cells.take(self._order)

    def of(self, codes: Iterable[int]) -> Array:
        """Return the histogram rows of the series with the given codes, in time order."""
        parts = (np.arange(*self._bounds[code : code + 2]) for code in codes)
        at = np.concatenate([np.empty(0, int), *parts])
        return by_start(self._all_cells.take(self._order[at]))

    def requests(self, track: Track) -> Array:
        """Return the histogram rows of one service's or operation's requests, in time order."""
        own = silence_track(track.series, track.series.operation)
        return self.of(self.members.get(own, ()))

    def watched(self) -> list[Track]:
        """Return the services and operations whose silence is reported: all but local development."""
        return [
            each
            for each in self.members
            if each.series.environment.lower() not in conventions.LOCAL_ENVIRONMENTS
        ]


def _is_traffic(summary: Summary) -> Array:
    """Return a mask of the histogram rows that show a service to be alive."""
    cells, codes = summary.cells, summary.cells["series"]
    is_request = summary.has_signal(Signal.REQUEST)[codes]
    is_call = summary.has_signal(Signal.TRANSIT, Signal.CALL, Signal.RECEIPT)[codes]
    # Background work is a sign of life only for a service without requests, such as
    # a polling worker.
    services = encode((each[:2] for each in summary.series), {})
    is_served = is_request & ~has_flag(cells, Flag.IS_ORPHAN | Flag.IS_JOB)
    has_requests = np.isin(services, services[codes[is_served]])[codes]
    is_background = has_flag(cells, Flag.IS_ORPHAN | Flag.IS_BACKGROUND)
    return np.asarray(is_call | (is_request & ~(is_background & has_requests)))


def totals(cells: Array, edges_s: Array, name: str = "weight") -> Array:
    """Return the sum of a field between consecutive times, for histogram rows in time order."""
    sums = np.append(0, np.cumsum(cells[name], dtype=float))
    return np.asarray(np.diff(sums[np.searchsorted(cells["start_s"], edges_s)]))
