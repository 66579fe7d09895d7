"""The evidence that requests waited for a lock, for each other or for a free worker."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.impact.load import risen_rates
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom, measured
from zerostate.trace_analysis.incidents.measure.charges import (
    Series,
    Signal,
    is_running,
)
from zerostate.trace_analysis.incidents.measure.statistics import (
    median,
    regression,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    MIN_BASELINE,
    MOST_SHARE,
)
from zerostate.trace_analysis.reading.columns.spans import Array, by_start

_MIN_CORRELATION: Final = 0.8


def rows_of(
    timeline: Timeline, like: Series, start_s: float, end_s: float, **fields: object
) -> Array:
    """Return the rows in a time range of all series that match `fields`, in time order.

    Only series in the environment of `like` are included.
    """
    parts = [
        timeline.during(code, start_s, end_s)
        for code, series in enumerate(timeline.series)
        if series.environment == like.environment
        and all(getattr(series, name) == value for name, value in fields.items())
    ]
    rows = np.concatenate([timeline.rows[:0], *parts])
    return by_start(rows)


def rows_in_flight(rows: Array) -> Array:
    """Return, for each request or call, how many of the others are running when it starts."""
    ends_s = np.sort(rows["start_s"] + np.nan_to_num(rows["time_s"]))
    ended = np.searchsorted(ends_s, rows["start_s"], "right")
    return np.asarray(np.maximum(np.arange(len(rows)) - ended, 0))


@rule
def reasons_for_waits(
    timeline: Timeline, fault: Fault, main: Symptom
) -> Iterator[tuple[Mechanism, Fact]]:
    """Yield the mechanisms that make requests wait, most specific first."""
    series, start_s = main.series, fault.start_s
    rows = rows_of(
        timeline,
        series,
        start_s - BASELINE_S,
        fault.end_s,
        server=series.server,
        signal=series.signal,
    )
    others = rows_in_flight(rows)
    is_timed, _ = measured(rows, series.signal, Effect.SLOW)
    is_main = (rows["series"] == main.code) & is_timed
    is_during = is_main & (rows["start_s"] >= start_s)
    # In a sample, the calls in flight are unknown.
    is_complete = rows["weight"].max(initial=1) == 1
    if is_complete and np.count_nonzero(is_during) >= MIN_BASELINE:
        slope_s, fit = regression(others[is_main], rows["time_s"][is_main])
        # Any slowdown raises the calls in flight, and so does each step by which it grows.
        # The fit must therefore also hold within each half of it.
        inner_fit = min(
            regression(others[at], rows["time_s"][at])[1]
            for at in np.array_split(np.flatnonzero(is_during), 2)
        )
        if fit >= _MIN_CORRELATION and inner_fit >= _MIN_CORRELATION / 2:
            yield (
                Mechanism.CONTENTION,
                fact("by_contention", usual_s=main.usual_s, added_s=slope_s),
            )
    limit = []
    if series.signal is Signal.TRANSIT and is_complete:
        limit = list(
            concurrency_limit(timeline, series, series.server, start_s, fault.end_s)
        )
    starts_s = main.rows["start_s"]
    have_ended = not is_running(timeline.find_requests(main.rows["request"])).any()
    ends_s = np.sort(starts_s + main.rows["time_s"])
    gap_s = median(np.diff(starts_s))
    # Short requests that queue behind a long one also end together.
    if limit:
        yield from limit
    elif (
        have_ended
        and len(starts_s) >= MIN_BASELINE
        and median(np.diff(ends_s)) < gap_s / 5
    ):
        yield Mechanism.BLOCKED, fact("by_blocked")
    yield from higher_load(
        rows[rows["series"] == main.code],
        start_s,
        max(starts_s[-1], (start_s + main.end_s) / 2),
        "requests",
    )


@rule
def concurrency_limit(
    timeline: Timeline, like: Series, service: str, start_s: float, end_s: float
) -> Iterator[tuple[Mechanism, Fact]]:
    """Yield a finding if a service nearly always ran the same maximum number of requests at once."""
    signal = Signal.RECEIPT if like.signal is Signal.QUEUE else Signal.OWN
    rows = rows_of(timeline, like, start_s, end_s, service=service, signal=signal)
    rows = rows.take(np.sort(np.unique(rows["request"], return_index=True)[1]))
    rows = rows[~np.isin(rows["caller"], rows["request"])]
    if len(rows) < MIN_BASELINE or rows["weight"].max() > 1:
        return
    rows["time_s"] = rows["request_time_s"]
    running = rows_in_flight(rows) + 1
    limit = int(running.max())
    busy_ratio = rows["time_s"].sum() / (limit * max(np.ptp(rows["start_s"]), 1))
    if min(np.mean(running == limit), busy_ratio) >= MOST_SHARE:
        shares = np.bincount(rows["series"], rows["time_s"]) / rows["time_s"].sum()
        name = (
            timeline.series[shares.argmax()].operation
            if np.count_nonzero(shares) > 1
            else ""
        )
        found = fact(
            "by_limit", service=service, limit=limit, operation=name, share=shares.max()
        )
        yield Mechanism.CONCURRENCY_LIMIT, found


def higher_load(
    rows: Array, start_s: float, end_s: float, noun: str
) -> Iterator[tuple[Mechanism, Fact]]:
    """Yield a finding if the rate of requests or messages rose when a fault began."""
    if rates := risen_rates(rows, start_s, end_s):
        rate, usual = rates
        yield Mechanism.MORE_LOAD, fact("by_rate", usual=usual, rate=rate, noun=noun)
