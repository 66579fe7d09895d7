"""The mechanism of an incident, if its spans prove one, and the sentence that describes it."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.changes.blame import (
    Mechanism,
    field_of,
)
from zerostate.trace_analysis.changes.charges import Series, Signal
from zerostate.trace_analysis.changes.grouping import Group, consumers
from zerostate.trace_analysis.changes.network.descriptions import describe_fault
from zerostate.trace_analysis.changes.network.faults import is_of_network
from zerostate.trace_analysis.changes.sentences import describe, seconds, shorten
from zerostate.trace_analysis.changes.spans import Array, by_start
from zerostate.trace_analysis.changes.statistics import median
from zerostate.trace_analysis.changes.symptoms import Symptom
from zerostate.trace_analysis.changes.thresholds import (
    BASELINE_S,
    MIN_BASELINE,
    QUIET_S,
)
from zerostate.trace_analysis.changes.timeline import Timeline
from zerostate.trace_analysis.changes.tracks import Effect
from zerostate.trace_analysis.conventions import PROBE_NAMES

_MIN_CORRELATION: Final = 0.8
_MIN_LOAD_RATIO: Final = 2
_MIN_STOP_S: Final = 15
_MIN_TIMEOUT_S: Final = 1
_LEAD_S: Final = 3
_TOTAL_SHARE: Final = 0.9
_HELD_RATIO: Final = 0.9
_AT_LIMIT_SHARE: Final = 0.7
STATES: Final = {
    Effect.SLOW: "slow",
    Effect.MORE_CALLS: "slow",
    Effect.FAILING: "failing",
    Effect.REJECTING: "rejecting requests",
    Effect.HANGING: "hanging",
    Effect.LOGGING: "logging errors",
    Effect.SILENT: "silent",
}
_EVIDENCE: Final = {
    Mechanism.DELAYED_CALLER: "Its responses and its calls were late by the same time.",
    Mechanism.SATURATION: "It lacked CPU time, which also lengthened the calls that it timed.",
    Mechanism.NAME_RESOLUTION: "Calls to several addresses failed to resolve their names.",
    Mechanism.CACHE_MISSES: "Requests that read the cache went on to query a database.",
    Mechanism.MORE_CALLS: "The number of calls per request rose.",
    Mechanism.STALLED_CALLER: "Its calls to several callees slowed down at once, and only"
    " for it, so its event loop, CPU or network is at fault.",
    Mechanism.MORE_LOAD: "It spent most of its time on the added requests of one route.",
    None: "",
}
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


def explain(timeline: Timeline, group: Group) -> Explanation:
    main, server, *_ = group.main
    if is_of_network(timeline, main):
        return Explanation(
            main, *describe_fault(timeline, server, main, group.symptoms)
        )
    return _explain_service(timeline, group)


def _explain_service(timeline: Timeline, group: Group) -> Explanation:
    main, server, mechanism, *_ = group.main
    series, value = main.series, group.main.value
    resources = {each.series.resource for each in group.symptoms}
    is_charged = server == series.server and len(resources) == 1
    subject = series.resource if is_charged else server
    if series.signal is Signal.QUEUE:
        return _queue(timeline, group, main)
    if main.effect is Effect.SILENT:
        return _silence(timeline, group, main, subject)
    if mechanism is Mechanism.POOL:
        return _pool(timeline, group, main)
    state = STATES[main.effect]
    clause = describe(timeline.labels, main)
    is_callees = server == series.server and mechanism is None
    if state == "failing" and main.is_unanswered and is_callees:
        return _unanswered(timeline, main, subject, clause)
    evidence = _EVIDENCE.get(
        mechanism, f"The change is confined to the {group.main.place}."
    )
    if mechanism is Mechanism.DEPLOYMENT:
        circumstance = f" after its deployment: {clause}"
        evidence = f"The change started with version {value} and is confined to it."
        return Explanation(
            main, f"{subject} {value}", state, circumstance, mechanism, evidence
        )
    subject = {
        Mechanism.DELAYED_CALLER: f"The network of {server}",
        Mechanism.CACHE_MISSES: series.resource,
        Mechanism.NAME_RESOLUTION: server.capitalize(),
        None: subject,
    }.get(mechanism, f"{subject} ({group.main.place})" if value else subject)
    if value == server:
        services = sorted({each.series.server for each in group.symptoms})
        subject = group.main.place[0].upper() + group.main.place[1:]
        clause = f"it affected {shorten(', '.join(services))}"
    if mechanism is None and main.effect is Effect.SLOW:
        proven = dict(_waits(timeline, group, main))
        mechanism, evidence = next(iter(proven), None), " ".join(proven.values())
        reasons = [_REASONS[each] for each in proven if each in _REASONS]
        state = "blocked" if mechanism is Mechanism.BLOCKED else state
        state += f" under {' and '.join(reasons)}" if reasons else ""
    return Explanation(main, subject, state, f": {clause}", mechanism, evidence)


def _unanswered(
    timeline: Timeline, main: Symptom, subject: str, clause: str
) -> Explanation:
    """Describe calls that failed without a server span, by what the callee did meanwhile."""
    first_s, last_s = main.rows["start_s"][[0, -1]].tolist()
    served = timeline.served({main.series.server}, first_s - BASELINE_S, last_s)
    count = np.count_nonzero(served["start_s"] > first_s + _LEAD_S)
    state, mechanism = "unreachable", Mechanism.STOPPED
    evidence = "Its callers failed, and it recorded no span for their calls."
    has_waited = median(main.rows["request_time_s"]) >= _MIN_TIMEOUT_S
    if has_waited:
        # A deadlock and a host that drops packets look the same to a caller.
        state = "unresponsive"
        clause = f"it did not respond within {seconds(median(main.rows['step_s']))}, and {clause}"
    if has_waited and count >= MIN_BASELINE:
        state, mechanism = "hanging", Mechanism.HANGING
        evidence = (
            "It served other requests, but these calls timed out without a server span."
        )
    operations = np.array([each.operation for each in timeline.series])
    parts = {
        "instance ": field_of(timeline, "instance", served["origin"]),
        "": operations[served["series"]],
    }
    for prefix, names in parts.items():
        if name := _only_stopped(names, served["start_s"] - first_s):
            evidence = (
                f"{name} finished no request, while the others finished {count:,}."
            )
            subject += f" ({prefix}{shorten(name)})"
            return Explanation(main, subject, state, f": {clause}", mechanism, evidence)
    calls = timeline.during(main.code, first_s, last_s)
    if mechanism is Mechanism.STOPPED and len(main.rows) < _TOTAL_SHARE * len(calls):
        state = f"partly {state}"
    return Explanation(main, subject, state, f": {clause}", mechanism, evidence)


def _only_stopped(names: Array, offsets_s: Array) -> str:
    """Return the one instance or operation whose requests stopped at time 0 while others went on."""
    is_during = offsets_s > _LEAD_S
    during, count = set(names[is_during]), np.count_nonzero(is_during)
    stopped = [
        name
        for name in set(names[~is_during & (offsets_s > -QUIET_S)]) - during
        if np.mean(names[~is_during] == name) * count >= MIN_BASELINE
    ]
    # The instances of a rollout also stop, but others take their place.
    is_replaced = not during <= set(names[offsets_s < 0])
    return str(stopped[0]) if len(stopped) == 1 and not is_replaced else ""


def _silence(
    timeline: Timeline, group: Group, main: Symptom, subject: str
) -> Explanation:
    changes = [each.change for each in group.symptoms if each.change]
    if all(each.track.series.operation for each in changes):
        period = seconds(round(changes[0].usual_gap_s))
        name = changes[0].track.series.operation
        circumstance = f": {name} has stopped running every {period}"
    else:
        strays = timeline.served(
            {main.series.service}, main.start_s + 1, main.last_s - 1
        )
        is_stray = [
            not re.search(PROBE_NAMES, timeline.series[code].operation)
            for code in strays["series"].tolist()
        ]
        circumstance = f": it served {'almost ' if any(is_stray) else ''}no requests"
    others = sorted(each.server for each in group.with_explained()[1:])
    if others:
        circumstance += f", and {shorten(', '.join(others))} stopped at the same time"
    evidence = "Its requests stopped while other telemetry continued."
    return Explanation(
        main, subject, "silent", circumstance, Mechanism.STOPPED, evidence
    )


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
        *([stop] if has_stopped else []),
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
    circumstance = f": {describe(timeline.labels, main)}"
    if totals_s.max() >= max(end_s - start_s, totals_s.sum()) / 2:
        holders = rows[(rows["series"] == totals_s.argmax()) & (held_s > 0)]
        name = timeline.series[int(totals_s.argmax())].operation
        peak = int(_in_flight(_whole(holders)).max()) + 1
        count = peak if holders["weight"].max() == 1 else "several"
        requests = "request" if count == 1 else "requests"
        circumstance = f" while {count} {name} {requests} ran"
        if len(holders) > peak > 1:
            circumstance += " at a time"
    return Explanation(
        main,
        f"{series.service}'s connection pool",
        "exhausted",
        circumstance,
        Mechanism.POOL,
        f"Requests waited for a connection to {series.resource}, whose queries were not slow.",
    )
