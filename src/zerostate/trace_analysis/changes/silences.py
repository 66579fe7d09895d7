"""The gaps in the requests of a steady service, while the demand for it continues.

The demand is the successful requests of the operations that called the service. If it has no
callers, the other services without callers stand in for it. When everything stops, as on a
laptop, nothing is reported.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

import numpy as np

from zerostate.trace_analysis.changes.charges import Signal
from zerostate.trace_analysis.changes.detection import ADOPTION_S, STEP_S
from zerostate.trace_analysis.changes.spans import Array
from zerostate.trace_analysis.changes.symptoms import MIN_SILENCE_S, Effect, Symptom
from zerostate.trace_analysis.changes.timeline import Timeline

_MIN_MISSED_SECONDS: Final = 20
"""A gap must lack this many seconds with a request; requests come in bursts."""

_MIN_PRESENCE_S: Final = 60
_MIN_GAP_RATIO: Final = 3
"""A gap must be this much longer than any before it."""


def silences(timeline: Timeline) -> Iterator[Symptom]:
    own, demand = defaultdict(list), defaultdict(set)
    for code, series in enumerate(timeline.series):
        if series.signal is Signal.OWN and len(timeline.of(code)):
            own[series.environment, series.service].append(code)
        elif series.signal in (Signal.TRANSIT, Signal.QUEUE):
            for at in set(timeline.of(code)["callee"].tolist()) - {-1}:
                key = series.environment, timeline.origins[at].service
                demand[key].add(timeline.own(code))
    # Consumers keep working on their backlog after all traffic has stopped.
    independent = {code for key in own.keys() - demand.keys() for code in own[key]}
    rows = timeline.rows
    first_s = rows["start_s"].min(initial=timeline.end_s)
    for key, codes in own.items():
        at = np.concatenate(list(map(timeline.indexes, codes)))
        at = at[np.argsort(rows["start_s"][at], kind="stable")]
        starts_s = np.append(rows["start_s"][at], timeline.end_s)
        others = demand.get(key, independent).difference(codes)
        for first, last, wait_s in _gaps(starts_s):
            # A job starts, runs for a while and exits, and no caller misses it.
            resumed = np.flatnonzero(np.diff(starts_s[: last + 1]) >= wait_s) + 1
            since_s, last_s = starts_s[resumed.max(initial=0)], starts_s[last]
            is_job = since_s > first_s + wait_s and last_s - since_s < ADOPTION_S
            if (key in demand or not is_job) and _continues(
                timeline, others, starts_s[first], last_s, wait_s
            ):
                code = int(rows["series"][at[last]])
                yield Symptom(
                    code,
                    timeline.series[code],
                    Effect.SILENT,
                    rows.take(at[last : last + 1]),
                    rows.take(at[first : last + 1]),
                    (last_s + wait_s) // STEP_S * STEP_S,
                    is_open=last + 1 == len(at),
                    until_s=float(min(starts_s[last + 1], last_s + ADOPTION_S)),
                )


def _gaps(starts_s: Array) -> Iterator[tuple[int, int, float]]:
    """Yield the first and last request before each unusual gap, and the time that proves it."""
    gaps_s = np.diff(starts_s)
    longest_s = np.maximum.accumulate(np.append(0, gaps_s))[:-1]
    limits_s = np.maximum(MIN_SILENCE_S, _MIN_GAP_RATIO * longest_s)
    for last in np.flatnonzero(gaps_s >= limits_s).tolist():
        first = int(np.searchsorted(starts_s, starts_s[last] - 2 * _MIN_PRESENCE_S))
        presence_s = starts_s[last] - starts_s[first]
        seconds = len(np.unique(starts_s[first : last + 1] // 1))
        wait_s = max(limits_s[last], _MIN_MISSED_SECONDS * presence_s / seconds)
        if presence_s >= _MIN_PRESENCE_S and gaps_s[last] >= wait_s:
            yield first, last, float(wait_s)


def _continues(
    timeline: Timeline,
    codes: Iterable[int],
    first_s: float,
    last_s: float,
    wait_s: float,
) -> bool:
    """Return whether operations keep half of their rate after `last_s`."""
    # In each half of the wait, because requests in flight outlast a general stop.
    edges_s = first_s, last_s, last_s + wait_s / 2, last_s + wait_s
    counts = np.zeros(3)
    for code in codes:
        during = timeline.during(code, first_s, edges_s[-1])
        served_s = during["start_s"][~during["request_failed"]]
        counts += np.diff(np.searchsorted(served_s, edges_s))
    rates = counts / np.diff(edges_s)
    return bool(2 * rates[1:].min() >= rates[0] > 0)
