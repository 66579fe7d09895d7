"""Incidents: what changed, when, why, and which requests it affected."""

from collections import Counter
from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.changes.blame import Mechanism
from zerostate.trace_analysis.changes.charges import Series, Signal
from zerostate.trace_analysis.changes.detection import ADOPTION_S, QUIET_S, STEP_S
from zerostate.trace_analysis.changes.grouping import Group, consumers, groups_of
from zerostate.trace_analysis.changes.mechanisms import (
    Explanation,
    describe,
    explain,
    rows_of,
)
from zerostate.trace_analysis.changes.spans import Array, find, span_keys
from zerostate.trace_analysis.changes.symptoms import (
    BASELINE_S,
    WAIT,
    Effect,
    Symptom,
    measured,
)
from zerostate.trace_analysis.changes.timeline import Timeline

MAX_OPERATIONS: Final = 20
_MAX_CAUSES: Final = 5
_MAX_DEPTH: Final = 32
_MAX_POINTS: Final = 120
MAX_IDLE_S: Final = 300
"""An incident without a recovery counts as ongoing until its series is idle this long."""

_BACKGROUND_FAILURE_RATIO: Final = 0.2
"""Fewer failures among slow requests are not ascribed to the incident without a test."""

_MINUTES_FROM_S: Final = 120


class Status(StrEnum):
    ONGOING = "ongoing"
    RECOVERED = "recovered"
    ADOPTED = "became_baseline"
    NO_DATA = "no_data"


class Cause(NamedTuple):
    """A ``service``, ``dependency`` or ``queue``, and a clause about what changed in it."""

    name: str
    kind: str
    evidence: str


class Impact(NamedTuple):
    """The requests of an operation that an incident affected, by sampling weight."""

    service: str
    operation: str
    is_entry: bool
    affected: int
    failed: int
    total: int


class Example(NamedTuple):
    trace_id: str
    span_id: str

    @classmethod
    def of(cls, rows: Array) -> "Example":
        """Return the row with the median time."""
        row = rows.take(np.argsort(rows["time_s"], kind="stable")[[len(rows) // 2]])
        [span_id] = span_keys(row["trace_high"], row["trace_low"], row["span"])
        high, low = row["trace_high"][0], row["trace_low"][0]
        return cls(f"{high:016x}{low:016x}", f"{span_id:016x}")


class Chart(NamedTuple):
    """A signal by step: a mean in seconds or calls, a ratio, or a rate. None without data."""

    series: Series
    effect: Effect
    start_s: int
    step_s: int
    values: list[float | None]


class Incident(NamedTuple):
    """A change with one cause.

    Attributes:
        key: The environment and the resource on which the symptoms were observed.
        alarm_s: The step in which the evidence first sufficed.
        path: The resource, then the services and operations up to an entry point.
        requests: The affected requests at their entry points, or the delayed messages.
    """

    key: tuple[str, str]
    start_s: float
    end_s: float
    alarm_s: float
    status: Status
    effect: Effect
    subject: str
    state: str
    circumstance: str
    consequence: str
    mechanism: Mechanism | None
    evidence: str
    causes: list[Cause]
    operations: list[Impact]
    path: list[tuple[str, str]]
    requests: int
    failed_requests: int
    is_estimate: bool
    example: Example
    healthy_example: Example | None
    chart: Chart

    @property
    def summary(self) -> str:
        length_s = max(1, round(self.end_s - self.start_s))
        length = (
            f"{length_s} s"
            if length_s < _MINUTES_FROM_S
            else f"{length_s / 60:.0f} min"
        )
        if self.status in (Status.ADOPTED, Status.NO_DATA):
            length = f"at least {length}"
        verb = "has been" if self.status is Status.ONGOING else "was"
        text = f"{self.subject} {verb} {self.state} for {length}{self.circumstance}"
        return f"{text}; {self.consequence}." if self.consequence else f"{text}."


def find_incidents(timeline: Timeline) -> list[Incident]:
    """Return the incidents of a timeline, by start."""
    return [_incident(timeline, group) for group in groups_of(timeline)]


def _incident(timeline: Timeline, group: Group) -> Incident:
    explanation = explain(timeline, group)
    main, members = explanation.main, group.with_explained()
    symptoms = [each for member in members for each in member.symptoms]
    start_s = min(each.start_s for each in symptoms)
    end_s = min(max(each.end_s for each in symptoms), timeline.end_s)
    status = _status(timeline, symptoms)
    if status is Status.ADOPTED:
        # Unconsumed messages wait for as long as the timeline lasts.
        end_s = min(end_s, max(each.last_s for each in symptoms))
    operations, tops = _impact(timeline, symptoms, start_s, end_s)
    is_queue = main.series.signal is Signal.QUEUE
    if is_queue:
        queue = {"server": group.server, "signal": Signal.QUEUE}
        tops = rows_of(timeline, main.series, start_s - STEP_S, end_s, **queue)
        tops = tops[tops["time_s"] >= WAIT.limit(main.usual_s)]
        tops["request_failed"] = False
    requests = round(float(tops["weight"].sum()))
    failed = round(float(tops["weight"][tops["request_failed"]].sum()))
    has_failures = any(each.effect is Effect.FAILING for each in symptoms)
    if not has_failures and failed < requests * _BACKGROUND_FAILURE_RATIO:
        failed = 0
    is_estimate = bool(tops["weight"].max(initial=1) > 1)
    healthy = main.baseline[~main.baseline["request_failed"]][-20:]
    return Incident(
        (main.series.environment, group.server),
        start_s,
        max(start_s, end_s),
        min(each.alarm_s for each in symptoms),
        status,
        main.effect,
        explanation.subject,
        explanation.state,
        explanation.circumstance,
        _consequence(main, requests, failed, is_estimate=is_estimate),
        explanation.mechanism,
        explanation.evidence,
        _causes(timeline, group, explanation),
        operations,
        _path(timeline, main),
        requests,
        failed,
        is_estimate,
        Example.of(main.rows),
        Example.of(healthy) if len(healthy) else None,
        _chart(timeline, main, start_s, end_s),
    )


def _consequence(
    main: Symptom, requests: int, failed: int, *, is_estimate: bool
) -> str:
    is_queue = main.series.signal is Signal.QUEUE
    noun, state = ("message", "delayed") if is_queue else ("request", "slow")
    others = requests - failed
    if main.effect in (Effect.FAILING, Effect.SILENT):
        others, state = 0 if failed else others, "affected"
    verb = f"{'was' if others == 1 else 'were'} {state}"
    count = failed or others
    text = f"{'about ' * is_estimate}{count:,} {noun}{'s' * (count != 1)}"
    if failed:
        return f"{text} failed" + f" and {others:,} {verb}" * bool(others)
    return f"{text} {verb}" if others else ""


def _status(timeline: Timeline, symptoms: list[Symptom]) -> Status:
    last = max(symptoms, key=lambda each: each.end_s)
    if last.last_s >= last.start_s + ADOPTION_S:
        return Status.ADOPTED
    open_s = [each.end_s for each in symptoms if each.is_open]
    if not open_s or max(open_s) < last.end_s - QUIET_S:
        return Status.RECOVERED
    is_idle = timeline.end_s - max(open_s) > MAX_IDLE_S
    return Status.NO_DATA if is_idle else Status.ONGOING


def kind_of(timeline: Timeline, name: str, series: Series) -> str:
    if series.signal is Signal.QUEUE and name == series.resource:
        return "queue"
    is_called = series.signal in (Signal.CALL, Signal.CONNECTION)
    is_dependency = is_called and name != series.service
    return "dependency" if is_dependency or name not in timeline.services else "service"


def _causes(timeline: Timeline, group: Group, explanation: Explanation) -> list[Cause]:
    """Rank the blamed resource, the other side of its symptom, and what it explains."""
    causes: dict[str, Cause] = {}
    for member in group.with_explained():
        main = (explanation if member is group else explain(timeline, member)).main
        series = main.series
        resources = {each.series.resource for each in member.symptoms}
        is_charged = member.server == series.server and len(resources) == 1
        names = [series.resource if is_charged else member.server]
        names += [] if member.server == series.server else [series.resource]
        if series.signal is Signal.QUEUE:
            is_stopped = member is group and explanation.mechanism is Mechanism.STOPPED
            at = 0 if is_stopped else 1
            names[at:at] = consumers(timeline, main)
        evidence = "it sent no spans"
        if main.effect is not Effect.SILENT:
            rows = main.rows, main.baseline
            evidence = describe(timeline.labels, series, main.effect, *rows)
        for name in names:
            kind = kind_of(timeline, name, series)
            causes.setdefault(name, Cause(name, kind, evidence))
    return list(causes.values())[:_MAX_CAUSES]


def _end_s(rows: Array) -> Array:
    return np.asarray(rows["request_start_s"] + rows["request_time_s"])


def _impact(
    timeline: Timeline, symptoms: list[Symptom], start_s: float, end_s: float
) -> tuple[list[Impact], Array]:
    """Return the affected operations, and the affected requests that nothing else waits for."""
    keys = [
        each.rows["request"]
        for each in symptoms
        if each.effect is not Effect.SILENT and each.series.signal is not Signal.QUEUE
    ]
    receipts = timeline.of_signal(Signal.RECEIPT)
    messages, consumed = (timeline.rows[name][receipts] for name in ("span", "request"))
    keys += [
        consumed[np.isin(messages, each.rows["span"])]
        for each in symptoms
        if each.series.signal is Signal.QUEUE
    ]
    known = new = np.unique(np.concatenate([consumed[:0], *keys]))
    for _ in range(_MAX_DEPTH):
        callees = timeline.find_requests(new)
        callers = timeline.find_requests(callees["caller"])
        at = find(callers["request"], callees["caller"])
        callees, callers = callees[at >= 0], callers.take(at[at >= 0])
        # A producer is affected only if it waits for its consumer, or fails with it.
        waits = ~np.isin(callees["request"], consumed)
        waits |= _end_s(callers) >= _end_s(callees)
        waits |= callees["failed"] & callers["request_failed"]
        if not len(new := np.setdiff1d(callers["request"][waits], known)):
            break
        known = np.append(known, new)
    rows = timeline.find_requests(known)
    is_top = ~np.isin(rows["caller"], rows["request"])
    operations = []
    for code in np.unique(rows["series"]).tolist():
        is_own = rows["series"] == code
        own = rows[is_own]
        during = timeline.during(code, min(start_s, own["start_s"].min()), end_s)
        affected, failed, total = (
            round(float(each["weight"].sum()))
            for each in (own, own[own["request_failed"]], during)
        )
        _, service, operation, *_ = timeline.series[code]
        is_entry = bool(is_top[is_own].any())
        operations.append(
            Impact(service, operation, is_entry, affected, failed, max(total, affected))
        )
    operations.sort(key=lambda each: (-each.failed, -each.affected, each))
    return operations[:MAX_OPERATIONS], rows[is_top]


def _path(timeline: Timeline, main: Symptom) -> list[tuple[str, str]]:
    series, keys = main.series, main.rows["request"]
    path = [] if series.signal is Signal.OWN else [(series.resource, "")]
    while len(path) < _MAX_DEPTH and len(rows := timeline.find_requests(keys)):
        [(code, _)] = Counter(np.sort(rows["series"]).tolist()).most_common(1)
        path.append(timeline.series[code][1:3])
        keys = rows["caller"][rows["series"] == code]
    return path


def _chart(timeline: Timeline, main: Symptom, start_s: float, end_s: float) -> Chart:
    step_s = STEP_S * (
        1 + int(end_s - start_s + 2 * BASELINE_S) // STEP_S // _MAX_POINTS
    )
    first_s = int(start_s - BASELINE_S) // step_s * step_s
    last_s = min(end_s + BASELINE_S, timeline.end_s)
    rows = timeline.during(main.code, first_s, last_s)
    is_valid, values = measured(rows, main.series.signal, main.effect)
    steps = ((rows["start_s"] - first_s) // step_s).astype(int)
    count = int(last_s - first_s) // step_s + 1
    points: list[float | None]
    if main.effect is Effect.SILENT:
        is_seen = (rows["callee"] >= 0) | (main.series.signal is Signal.OWN)
        points = (np.bincount(steps, rows["weight"] * is_seen, count) / step_s).tolist()
    else:
        sums = np.bincount(steps[is_valid], values[is_valid], count)
        sizes = np.bincount(steps[is_valid], minlength=count)
        points = [
            round(total / size, 6) if size else None
            for total, size in zip(sums.tolist(), sizes.tolist(), strict=True)
        ]
    return Chart(main.series, main.effect, first_s, step_s, points)
