"""The mechanism of an incident, if its spans prove one, and the sentence that describes it."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.changes.blame import (
    Blame,
    Mechanism,
    are_retries,
    makes_more_calls,
)
from zerostate.trace_analysis.changes.charges import Label, Series, Signal
from zerostate.trace_analysis.changes.detection import MIN_BASELINE
from zerostate.trace_analysis.changes.grouping import Group, consumers
from zerostate.trace_analysis.changes.spans import Array, by_start
from zerostate.trace_analysis.changes.symptoms import (
    BASELINE_S,
    Effect,
    Symptom,
    median,
)
from zerostate.trace_analysis.changes.timeline import Timeline
from zerostate.units import NS_PER_S, format_duration

_MAX_QUOTED_CHARS: Final = 80
_MIN_CORRELATION: Final = 0.8
_MIN_LOAD_RATIO: Final = 2
_MIN_STOP_S: Final = 15
_TOTAL_SHARE: Final = 0.9
_HELD_RATIO: Final = 0.9
_AT_LIMIT_SHARE: Final = 0.7
_REASONS: Final = {
    Mechanism.CONTENTION: "contention",
    Mechanism.CONCURRENCY_LIMIT: "a concurrency limit",
    Mechanism.MORE_LOAD: "more load",
}


class Explanation(NamedTuple):
    """The parts of a summary.

    Attributes:
        main: The symptom that stands for the incident.
        state: The predicate after "was" or "is", such as ``slow``.
        circumstance: The words that follow the duration.
        evidence: A sentence about the mechanism.
    """

    main: Symptom
    subject: str
    state: str
    circumstance: str = ""
    mechanism: Mechanism | None = None
    evidence: str = ""


def seconds(time_s: float) -> str:
    return format_duration(round(time_s * NS_PER_S))


def shorten(text: str) -> str:
    """Fit a statement or message into a sentence; of a query, omit the columns first."""
    columns, separator, rest = text.partition(" FROM ")
    if len(text) > _MAX_QUOTED_CHARS and separator and columns.startswith("SELECT "):
        text = f"{columns[:7]}…{separator}{rest}"
    return text if len(text) <= _MAX_QUOTED_CHARS else f"{text[:_MAX_QUOTED_CHARS]}…"


def label_of(labels: Sequence[Label], rows: Array) -> Label:
    counts = Counter[Label](labels[code] for code in rows["label"].tolist())
    return min(counts, key=lambda label: (-counts[label], label))


def describe(
    labels: Sequence[Label], series: Series, effect: Effect, rows: Array, usual: Array
) -> str:
    """Return a clause about how the rows of a series differ from the usual ones."""
    label, operation = label_of(labels, rows), series.operation
    step = shorten(label.text)
    if effect is Effect.FAILING:
        error = f" with {shorten(label.error)}" if label.error else ""
        return f"{step} failed{error}"
    calls, earlier = (round(median(each["calls"])) for each in (rows, usual))
    if are_retries(rows, usual):
        return (
            f"{operation} retried {step}, with {calls} calls instead of {earlier or 1}"
        )
    if series.signal is not Signal.OWN and makes_more_calls(rows, usual):
        return f"{operation} made {calls} calls instead of {earlier}, mostly {step}"
    now, before = seconds(median(rows["time_s"])), median(usual["time_s"])
    times = f"{now} instead of {seconds(before)}" if usual["calls"].any() else now
    inner = "" if label.text == operation else f", mostly in {step}"
    return {
        Signal.OWN: f"{operation} spent {times} in its own code{inner}",
        Signal.TRANSIT: f"calls from {series.service} to {series.resource} spent"
        f" {times} outside the server span",
        Signal.CONNECTION: f"{operation} waited {times} for a connection",
        Signal.QUEUE: f"messages waited {times}",
    }.get(series.signal, f"{operation} waited {times} for {step}")


def explain(timeline: Timeline, group: Group) -> Explanation:
    """Choose the symptom and the mechanism that describe a group best."""

    def size(each: Blame) -> tuple[bool, bool, float]:
        symptom = each.symptom
        cost_s = 1 if symptom.effect is Effect.FAILING else min(symptom.added_s, 1)
        return (
            each.mechanism is Mechanism.DEPLOYMENT,
            symptom.effect is not Effect.SILENT,
            len(symptom.rows) * cost_s,
        )

    main, server, mechanism, value = max(group.blames, key=size)
    series = main.series
    resources = {each.series.resource for each in group.symptoms}
    is_charged = server == series.server and len(resources) == 1
    subject = series.resource if is_charged else server
    if series.signal is Signal.QUEUE:
        return _queue(timeline, group, main)
    if main.effect is Effect.SILENT:
        note = "" if series.signal is Signal.OWN else ", although calls to it succeeded"
        return Explanation(
            main,
            subject,
            "silent",
            note,
            Mechanism.STOPPED,
            "Its spans stopped while other services continued.",
        )
    if mechanism is Mechanism.POOL:
        return _pool(timeline, group, main)
    state = "failing" if main.effect is Effect.FAILING else "slow"
    clause = describe(timeline.labels, series, main.effect, main.rows, main.baseline)
    is_unanswered = series.signal is Signal.TRANSIT and (main.rows["callee"] < 0).all()
    if state == "failing" and is_unanswered and mechanism is None:
        calls = timeline.during(main.code, *main.rows["start_s"][[0, -1]])
        is_partial = len(main.rows) < _TOTAL_SHARE * len(calls)
        state, mechanism = "partly " * is_partial + "unreachable", Mechanism.STOPPED
    evidence = {
        Mechanism.DEPLOYMENT: f"The change started with version {value} and is confined to it.",
        Mechanism.STOPPED: "Its callers failed, and it recorded no span for their calls.",
        Mechanism.MORE_CALLS: "The number of calls per request rose.",
        Mechanism.STALLED_CALLER: "Its calls to several callees slowed down at once, and only"
        " for it, so its event loop, CPU or network is at fault.",
        None: "",
    }.get(mechanism, f"The change is confined to the {mechanism} {value}.")
    if mechanism is Mechanism.DEPLOYMENT:
        subject = f"{subject} {value}"
        return Explanation(
            main,
            subject,
            state,
            f" after its deployment: {clause}",
            mechanism,
            evidence,
        )
    if value:
        subject += f" ({mechanism} {value})"
    if mechanism is None and main.effect is Effect.SLOW:
        proven = dict(_waits(timeline, group, main))
        mechanism, evidence = next(iter(proven), None), " ".join(proven.values())
        reasons = [_REASONS[each] for each in proven if each in _REASONS]
        state = "blocked" if mechanism is Mechanism.BLOCKED else state
        state += f" under {' and '.join(reasons)}" if reasons else ""
    return Explanation(main, subject, state, f": {clause}", mechanism, evidence)


def rows_of(
    timeline: Timeline, like: Series, start_s: float, end_s: float, **fields: object
) -> Array:
    """Return the rows in a range, by start, of the series that have the values `fields`."""
    parts = [
        timeline.during(code, start_s, end_s)
        for code, series in enumerate(timeline.series)
        if series.environment == like.environment
        and all(getattr(series, name) == value for name, value in fields.items())
    ]
    rows = np.concatenate([timeline.rows[:0], *parts])
    return by_start(rows)


def _in_flight(rows: Array) -> Array:
    """Return the number of other rows that are running when each starts."""
    ends_s = np.sort(rows["start_s"] + np.nan_to_num(rows["time_s"]))
    ended = np.searchsorted(ends_s, rows["start_s"], "right")
    return np.asarray(np.maximum(np.arange(len(rows)) - ended, 0))


def _whole(rows: Array) -> Array:
    """Return rows that last from the end of their step to the end of their request."""
    rows = rows.copy()
    rows["start_s"] += rows["time_s"]
    rows["time_s"] = rows["request_start_s"] + rows["request_time_s"] - rows["start_s"]
    # A connection is released shortly before the response ends.
    rows["time_s"] *= _HELD_RATIO
    return by_start(rows)


def _waits(
    timeline: Timeline, group: Group, main: Symptom
) -> Iterator[tuple[Mechanism, str]]:
    """Yield the mechanisms that make requests wait, most specific first."""
    series, start_s = main.series, group.start_s
    rows = rows_of(
        timeline,
        series,
        start_s - BASELINE_S,
        group.end_s,
        server=series.server,
        signal=series.signal,
    )
    others = _in_flight(rows)
    is_main = (rows["series"] == main.code) & ~np.isnan(rows["time_s"])
    is_during = is_main & (rows["start_s"] >= start_s)
    # In a sample, the calls in flight are unknown.
    is_complete = rows["weight"].max(initial=1) == 1
    if is_complete and np.count_nonzero(is_during) >= MIN_BASELINE:
        slope_s, fit = _regression(others[is_main], rows["time_s"][is_main])
        # Any slowdown raises the calls in flight, so the fit must also hold within it.
        _, inner_fit = _regression(others[is_during], rows["time_s"][is_during])
        if fit >= _MIN_CORRELATION and inner_fit >= _MIN_CORRELATION / 2:
            text = (
                f"A call takes {seconds(main.usual_s)} alone and {seconds(slope_s)} more"
                " for each other call in flight."
            )
            yield Mechanism.CONTENTION, text
    limit = []
    if series.signal is Signal.TRANSIT and is_complete:
        limit = list(_limit(timeline, series, series.server, start_s, group.end_s))
    starts_s = main.rows["start_s"]
    ends_s = np.sort(starts_s + main.rows["time_s"])
    gap_s = median(np.diff(starts_s))
    # Short requests that queue behind a long one also end together.
    if limit:
        yield from limit
    elif len(starts_s) >= MIN_BASELINE and median(np.diff(ends_s)) < gap_s / 5:
        yield (
            Mechanism.BLOCKED,
            "Calls that started at different times ended together, as after a lock or a pause.",
        )
    yield from _load(
        rows[rows["series"] == main.code],
        start_s,
        max(starts_s[-1], (start_s + main.end_s) / 2),
        "requests",
    )


def _regression(xs: Array, ys: Array) -> tuple[float, float]:
    """Return the slope and the correlation coefficient."""
    covariance = float(np.mean((xs - xs.mean()) * (ys - ys.mean())))
    if not covariance or not xs.std():
        return 0, 0
    return covariance / float(xs.var()), covariance / float(xs.std() * ys.std())


def _limit(
    timeline: Timeline, like: Series, service: str, start_s: float, end_s: float
) -> Iterator[tuple[Mechanism, str]]:
    signal = Signal.RECEIPT if like.signal is Signal.QUEUE else Signal.OWN
    rows = rows_of(timeline, like, start_s, end_s, service=service, signal=signal)
    rows = rows.take(np.sort(np.unique(rows["request"], return_index=True)[1]))
    rows = rows[~np.isin(rows["caller"], rows["request"])]
    if len(rows) < MIN_BASELINE or rows["weight"].max() > 1:
        return
    rows["time_s"] = rows["request_time_s"]
    running = _in_flight(rows) + 1
    limit = int(running.max())
    busy_ratio = rows["time_s"].sum() / (limit * max(np.ptp(rows["start_s"]), 1))
    if min(np.mean(running == limit), busy_ratio) >= _AT_LIMIT_SHARE:
        text = f"{service} handled at most {limit} at a time while others waited"
        shares = np.bincount(rows["series"], rows["time_s"]) / rows["time_s"].sum()
        if np.count_nonzero(shares) > 1:
            name = timeline.series[shares.argmax()].operation
            text += f", and spent {100 * shares.max():.0f} % of that time on {name}"
        yield Mechanism.CONCURRENCY_LIMIT, f"{text}."


def _load(
    rows: Array, start_s: float, end_s: float, noun: str
) -> Iterator[tuple[Mechanism, str]]:
    is_before = rows["start_s"] < start_s - 1
    before, during = rows[is_before], rows[~is_before & (rows["start_s"] <= end_s)]
    if min(len(before), len(during)) < MIN_BASELINE:
        return
    usual = before["weight"].sum() / max(start_s - 1 - before["start_s"][0], 1)
    rate = during["weight"].sum() / max(end_s - start_s + 1, 1)
    if rate >= _MIN_LOAD_RATIO * usual:
        text = f"The rate rose from {usual:.3g} to {rate:.3g} {noun} per second."
        yield Mechanism.MORE_LOAD, text


def _queue(timeline: Timeline, group: Group, main: Symptom) -> Explanation:
    series, names = main.series, consumers(timeline, main)
    start_s, end_s = group.start_s, group.end_s
    starts_s = [
        rows_of(timeline, series, start_s, end_s, service=name, signal=Signal.RECEIPT)
        for name in names
    ]
    ends_s = (rows["start_s"] + rows["request_time_s"] for rows in starts_s)
    active_s = np.sort(np.concatenate([(start_s, end_s), *ends_s]))
    longest_s = max(
        (rows["request_time_s"].max(initial=0) for rows in starts_s), default=0
    )
    # A consumer is also idle while its queue is empty.
    idle_s = min(np.diff(active_s).max() - longest_s, main.rows["time_s"].max())
    if idle_s >= (end_s - start_s) / 2:
        return Explanation(
            main,
            " and ".join(names),
            "stopped",
            f": it consumed nothing from the queue {series.resource}",
            mechanism=Mechanism.STOPPED,
            evidence="Messages were sent, but no consumer started.",
        )
    sent = rows_of(
        timeline,
        series,
        start_s - BASELINE_S,
        end_s,
        server=series.server,
        signal=Signal.QUEUE,
    )
    waits_s = np.nan_to_num(sent["time_s"]) * (sent["start_s"] >= start_s)
    peak_s = float(sent["start_s"][waits_s.argmax()])
    # In a sample, most of a consumer's work is missing.
    has_stopped = idle_s >= _MIN_STOP_S * main.rows["weight"].max()
    stop = Mechanism.STOPPED, f"No consumer started for {idle_s:.0f} s."
    proven = [
        *[stop] * bool(has_stopped),
        *_load(sent, start_s, peak_s, "messages"),
        *(e for name in names for e in _limit(timeline, series, name, start_s, end_s)),
    ]
    return Explanation(
        main,
        f"The queue {series.resource}",
        "backed up",
        f": messages waited up to {seconds(waits_s.max())} for {' and '.join(names)}",
        proven[0][0] if proven else None,
        " ".join(text for _, text in proven),
    )


def _pool(timeline: Timeline, group: Group, main: Symptom) -> Explanation:
    """Name the operation whose long requests held the connections."""
    series, start_s, end_s = main.series, group.start_s, group.end_s
    rows = rows_of(
        timeline,
        series,
        start_s - BASELINE_S,
        end_s,
        service=series.service,
        server=series.server,
        signal=Signal.CONNECTION,
    )
    rows = rows[~rows["failed"]]
    acquired_s = rows["start_s"] + rows["time_s"]
    released_s = rows["request_start_s"] + rows["request_time_s"]
    held_s = np.maximum(
        np.minimum(released_s, end_s) - np.maximum(acquired_s, start_s), 0
    )
    totals_s = np.bincount(rows["series"], held_s, minlength=1)
    circumstance = (
        f": {describe(timeline.labels, series, main.effect, main.rows, main.baseline)}"
    )
    if totals_s.max() >= max(end_s - start_s, totals_s.sum()) / 2:
        holders = rows[(rows["series"] == totals_s.argmax()) & (held_s > 0)]
        name = timeline.series[int(totals_s.argmax())].operation
        peak = int(_in_flight(_whole(holders)).max()) + 1
        count = peak if holders["weight"].max() == 1 else "several"
        circumstance = f" while {count} {name} request{'s' * (count != 1)} ran"
        circumstance += " at a time" * (len(holders) > peak > 1)
    return Explanation(
        main,
        f"{series.service}'s connection pool",
        "exhausted",
        circumstance,
        Mechanism.POOL,
        f"Requests waited for a connection to {series.resource}, whose queries were not slow.",
    )
