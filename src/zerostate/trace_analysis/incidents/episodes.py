"""Episodes: what changed, when, why, and which requests it affected, according to its spans."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.blame import Mechanism, periods_of
from zerostate.trace_analysis.incidents.charts import (
    Chart,
    symptom_chart,
)
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.grouping.groups import (
    Group,
    consumers,
    groups_of,
)
from zerostate.trace_analysis.incidents.impact import (
    Loss,
    from_onset,
    per_request,
    rare_routes,
)
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.scales import WAIT
from zerostate.trace_analysis.incidents.measure.spans import (
    Array,
    Origin,
    find,
    span_keys,
)
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.mechanisms import (
    Explanation,
    describe_silence,
    explain,
)
from zerostate.trace_analysis.incidents.network.faults import is_of_network
from zerostate.trace_analysis.incidents.reasons.case import Case
from zerostate.trace_analysis.incidents.saturation import Meters
from zerostate.trace_analysis.incidents.sentences import describe
from zerostate.trace_analysis.incidents.symptoms import Symptom, label_of
from zerostate.trace_analysis.incidents.thresholds import (
    AFTERMATH_S,
    CERTAIN_SHARE,
    LONG_WAIT_S,
    MIN_AFFECTED,
    ONSET_S,
    QUIET_S,
    STEP_S,
)
from zerostate.trace_analysis.incidents.tracks import DELAYS, FAILURES, Effect, Track
from zerostate.trace_analysis.incidents.waiting import rows_of
from zerostate.trace_analysis.incidents.wording.facts import Fact, Statement

MAX_CAUSES: Final = 5
_MAX_DEPTH: Final = 32

_STRAY_GAPS: Final = 20
"""A request is a stray if this many of those that follow it would fit into the gap."""

_BACKGROUND_FAILURE_RATIO: Final = 0.2
"""Fewer failures among slow requests are ascribed to the incident only if they are new."""


class Cause(NamedTuple):
    """A ``service``, ``dependency``, ``queue``, ``host`` or ``zone``, and what changed in it."""

    name: str
    kind: str
    symptom: Statement

    @property
    def evidence(self) -> str:
        return str(self.symptom)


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


@dataclass(frozen=True, slots=True, kw_only=True)
class Episode:
    """Changes with one cause, as far as the spans up to `known_s` show them.

    Attributes:
        subsystem: The subsystem on which the symptoms were observed.
        alarm_s: The step in which the evidence first sufficed.
        changes: The keys of the changes that decide when it ends.
        track: The track of the change that stands for it.
        error: The message of its failures, if it has one.
        time_s: The median time of its abnormal steps.
        failing_s: The time of its first failure, if it has any.
        path: The subsystem, then the services and operations up to an entry point.
        requests: The affected requests at their entry points, or the delayed messages.
        abnormal: The weight of its abnormal observations: failures, then the others.
        origins: The processes that served the affected requests.
        failed_share: The share of its service's requests that failed lately.
        delay_s: The time that it lately added to the average request of its service.
        excuse: The rule by which it is no incident, if any.
    """

    environment: str
    subsystem: str
    start_s: float
    end_s: float
    alarm_s: float
    known_s: float
    changes: list[str]
    track: Track
    effect: Effect
    subject: Fact
    state: Statement
    circumstance: Statement
    causes: list[Cause]
    path: list[tuple[str, str]]
    example: Example
    chart: Chart
    mechanism: Mechanism | None = None
    evidence: Statement = ""
    error: str = ""
    time_s: float = 0
    failing_s: float = 0
    operations: tuple[Impact, ...] = ()
    requests: float = 0
    failed_requests: float = 0
    abnormal: tuple[float, float] = (0, 0)
    is_estimate: bool = False
    healthy_example: Example | None = None
    reasons: tuple[Reason, ...] = ()
    origins: tuple[Origin, ...] = ()
    failed_share: float = 0
    delay_s: float = 0
    excuse: str = ""

    def may_lead_to_silence(self, start_s: float) -> bool:
        """Return whether it is early or severe enough to have stopped its service at a time."""
        early_s = ONSET_S if self.effect in DELAYS else AFTERMATH_S
        return (
            start_s <= self.start_s + early_s
            or self.effect in (Effect.SILENT, Effect.HANGING)
            or self.failed_share >= CERTAIN_SHARE
            or self.time_s >= LONG_WAIT_S
        )


def explain_symptoms(
    timeline: Timeline, found: Sequence[Symptom], meters: Meters, known_s: float
) -> list[tuple[Episode, Case | None]]:
    """Return the episodes of a timeline that is complete up to `known_s`, without reasons yet."""
    return [
        (
            _episode(timeline, group, found, known_s),
            None if group.excuse else _case(timeline, group, meters),
        )
        for group in groups_of(timeline, found, meters)
    ]


def _case(timeline: Timeline, group: Group, meters: Meters) -> Case:
    blame, own = group.main, group.symptoms
    if blame.symptom.effect is not Effect.SILENT:
        own = [each for each in own if each.effect is not Effect.SILENT]
    return Case(
        timeline=timeline,
        blame=blame,
        symptoms=own,
        periods=periods_of(own),
        meters=meters,
    )


def _episode(
    timeline: Timeline, group: Group, found: Sequence[Symptom], known_s: float
) -> Episode:
    explanation = explain(timeline, group)
    main = explanation.main
    own = [each for member in group.with_explained() for each in member.symptoms]
    changes = [each.change for each in own if each.change]
    # A silence starts with its last request, which may be long before the fault.
    timed = [each for each in own if each.effect is not Effect.SILENT] or [main]
    start_s = _onset_s(from_onset(Loss(timed)).symptoms)
    end_s = max(each.end_s for each in timed)
    if any(each.series.signal is Signal.QUEUE for each in timed):
        end_s = min(end_s, timeline.end_s)
    operations, tops = _impact(
        timeline, [*own, *rare_routes(timeline, group.loss, main)], start_s, end_s
    )
    if main.series.signal is Signal.QUEUE:
        queue = {"server": group.server, "signal": Signal.QUEUE}
        tops = rows_of(timeline, main.series, start_s - STEP_S, end_s, **queue)
        tops = tops[tops["time_s"] >= WAIT.limit(main.usual_s)]
        tops["request_failed"] = False
    requests = float(tops["weight"].sum(dtype=float))
    failed = float(tops["weight"][tops["request_failed"]].sum(dtype=float))
    has_failures = any(each.effect in FAILURES for each in own)
    are_new = failed >= MIN_AFFECTED and not main.baseline["request_failed"].any()
    if not (has_failures or are_new) and failed < requests * _BACKGROUND_FAILURE_RATIO:
        failed = 0
    change = (
        main.change
        or next(iter(changes), None)
        or next(s.change for s in found if s.change)
    )
    alarm_s = min(each.alarm_s for each in (change, *changes))
    if main.effect is Effect.FAILING and is_of_network(timeline, main):
        # Consecutive faults of a peer share a change, but each needs its own id.
        alarm_s = max(alarm_s, start_s // STEP_S * STEP_S)
    return Episode(
        excuse=group.excuse,
        failed_share=per_request(timeline, main, timed, is_failure=True),
        delay_s=per_request(timeline, main, timed, is_failure=False),
        environment=main.series.environment,
        subsystem=group.server,
        start_s=start_s,
        end_s=max(start_s, end_s),
        alarm_s=alarm_s,
        known_s=known_s,
        changes=sorted({s.change.key for s in own if s.change and _follows(s, found)}),
        track=change.track,
        effect=main.effect,
        subject=explanation.subject,
        state=explanation.state,
        circumstance=explanation.circumstance,
        mechanism=explanation.mechanism,
        evidence=explanation.evidence,
        error=label_of(timeline.labels, main.rows).error
        if main.effect in FAILURES
        else "",
        time_s=main.usual_s + main.added_s,
        failing_s=min((e.start_s for e in timed if e.effect in FAILURES), default=0),
        causes=_causes(timeline, group, explanation),
        operations=tuple(operations),
        path=_path(timeline, main),
        requests=requests,
        failed_requests=failed,
        abnormal=_abnormal_weights(own),
        is_estimate=bool(tops["weight"].max(initial=1) > 1),
        example=Example.of(main.rows),
        healthy_example=_healthy_example(timeline, main, found),
        chart=symptom_chart(timeline, main, start_s, end_s),
    )


def _healthy_example(
    timeline: Timeline, main: Symptom, found: Sequence[Symptom]
) -> Example | None:
    """Return an earlier request of the usual duration in whose trace nothing went wrong."""
    rows = timeline.rows
    unhealthy = [rows["trace_low"][rows["request_failed"] | rows["request_rejected"]]]
    unhealthy += [each.rows["trace_low"] for each in found]
    healthy = main.baseline[
        ~np.isin(main.baseline["trace_low"], np.concatenate(unhealthy))
    ]
    healthy = healthy[healthy["request_time_s"] <= median(healthy["request_time_s"])]
    return Example.of(healthy[-20:]) if len(healthy) else None


def _onset_s(symptoms: Sequence[Symptom]) -> float:
    """Return the first abnormal request, unless it is a usual stall long before all others."""
    starts_s = np.unique(np.concatenate([each.starts_s for each in symptoms]))
    if len(starts_s) >= _STRAY_GAPS and all(e.effect is Effect.SLOW for e in symptoms):
        usual_gap_s = np.ptp(starts_s[1:_STRAY_GAPS]) / (_STRAY_GAPS - 2)
        if starts_s[1] - starts_s[0] > max(QUIET_S, _STRAY_GAPS * usual_gap_s):
            return float(starts_s[1])
    return float(starts_s[0])


def _follows(symptom: Symptom, found: Sequence[Symptom]) -> bool:
    """Return whether a symptom lasts as long as the others of its change."""
    lasts_s = (each.last_s for each in found if each.change is symptom.change)
    return symptom.last_s >= max(lasts_s) - QUIET_S


def _abnormal_weights(own: Sequence[Symptom]) -> tuple[float, float]:
    """Count each abnormal row once, although a series and its pool both report it."""
    parts = defaultdict(list)
    for each in own:
        if each.change and each.effect is not Effect.SILENT:
            parts[each.code, each.effect].append(each.rows)
    totals = {True: 0.0, False: 0.0}
    for (_, effect), arrays in parts.items():
        rows = np.concatenate(arrays)
        firsts = np.unique(rows["span"], return_index=True)[1]
        totals[effect in FAILURES] += float(rows["weight"][firsts].sum(dtype=float))
    return totals[True], totals[False]


def kind_of(timeline: Timeline, name: str, series: Series) -> str:
    if series.signal is Signal.QUEUE and name == series.subsystem:
        return "queue"
    is_called = series.signal in (Signal.CALL, Signal.CONNECTION)
    is_dependency = is_called and name != series.service
    return "dependency" if is_dependency or name not in timeline.services else "service"


def _shared_kind(group: Group) -> str:
    """Return ``host`` or ``zone`` if that is a group's cause."""
    places = (each for each in group.blames if each.value == each.server)
    return next((str(each.mechanism) for each in places), "")


def _causes(timeline: Timeline, group: Group, explanation: Explanation) -> list[Cause]:
    """Rank the blamed subsystem, the other side of its symptom, and what it explains."""
    causes: dict[str, Cause] = {}
    for member in group.with_explained():
        main = member.main.symptom
        series, names = main.series, [member.name]
        names += [] if member.server == series.server else [series.subsystem]
        if series.signal is Signal.QUEUE:
            is_stopped = member is group and explanation.mechanism is Mechanism.STOPPED
            at = 0 if is_stopped else 1
            names[at:at] = consumers(timeline, main)
        evidence = describe_silence(main)
        if main.effect is not Effect.SILENT:
            evidence = describe(timeline.labels, main)
        for name in names:
            kind = kind_of(timeline, name, series)
            if name == member.server and (shared := _shared_kind(member)):
                kind = shared
            causes.setdefault(name, Cause(name, kind, evidence))
    return list(causes.values())[:MAX_CAUSES]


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
    rows = rows[~rows["is_background"]]
    if any(each.effect is Effect.REJECTING for each in symptoms):
        rows["request_failed"] |= rows["request_rejected"]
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
    return operations, rows[is_top]


def _path(timeline: Timeline, main: Symptom) -> list[tuple[str, str]]:
    series, keys = main.series, main.rows["request"]
    path = (
        []
        if series.signal in (Signal.OWN, Signal.REQUEST)
        else [(series.subsystem, "")]
    )
    while len(path) < _MAX_DEPTH and len(rows := timeline.find_requests(keys)):
        [(code, _)] = Counter(np.sort(rows["series"]).tolist()).most_common(1)
        path.append(timeline.series[code][1:3])
        keys = rows["caller"][rows["series"] == code]
    return path
