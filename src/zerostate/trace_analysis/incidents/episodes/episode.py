"""The diagnosis of one occurrence of a fault: what changed, when, why, and for which requests."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.episodes.charts import (
    Chart,
    symptom_chart,
)
from zerostate.trace_analysis.incidents.episodes.mechanisms import (
    Explanation,
    describe_silence,
    explain,
)
from zerostate.trace_analysis.incidents.grouping.affected import (
    Affected,
    ImpactCounter,
    OperationImpact,
    path_to_entry,
)
from zerostate.trace_analysis.incidents.grouping.backlogs import delayed_messages
from zerostate.trace_analysis.incidents.grouping.consequences import (
    may_occupy_all_workers,
)
from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.grouping.groups import faults_of
from zerostate.trace_analysis.incidents.grouping.last_attempts import last_attempts
from zerostate.trace_analysis.incidents.grouping.waiting import rows_of
from zerostate.trace_analysis.incidents.impact import network_faults
from zerostate.trace_analysis.incidents.impact.losses import (
    per_request,
)
from zerostate.trace_analysis.incidents.impact.sentences import describe
from zerostate.trace_analysis.incidents.impact.symptoms import (
    Symptom,
    consumers,
    label_of,
    lacks_callee,
)
from zerostate.trace_analysis.incidents.measure import network_tasks
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.saturation import Meters
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import (
    DELAYS,
    FAILURES,
    Effect,
    Track,
)
from zerostate.trace_analysis.incidents.reasons.context import ReasonContext
from zerostate.trace_analysis.incidents.search.suspect import Mechanism, ranges_of
from zerostate.trace_analysis.incidents.shared.facts import Fact, Statement
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    BASELINE_S,
    CERTAIN_SHARE,
    ONSET_S,
    QUIET_S,
    STALL_S,
    STEP_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array, span_keys
from zerostate.trace_analysis.reading.origin import Origin

MAX_CAUSES: Final = 5


class Cause(NamedTuple):
    """A ``service``, ``dependency``, ``queue``, ``host`` or ``zone``, and what changed in it."""

    name: str
    kind: str
    symptom: Statement

    @property
    def evidence(self) -> str:
        return str(self.symptom)


class Example(NamedTuple):
    """The ids of a span that illustrates a fault, or the healthy behaviour before it."""

    trace_id: str
    span_id: str

    @classmethod
    def of(cls, rows: Array) -> "Example":
        """Choose the observation with the median duration."""
        row = rows.take(np.argsort(rows["time_s"], kind="stable")[[len(rows) // 2]])
        [span_id] = span_keys(row["trace_high"], row["trace_low"], row["span"])
        high, low = row["trace_high"][0], row["trace_low"][0]
        return cls(f"{high:016x}{low:016x}", f"{span_id:016x}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Episode:
    """The diagnosis of one occurrence of a fault, as far as the spans up to `known_s` show it.

    An incident has one episode, or several if its fault comes and goes.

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
        hold_rule: The rule by which it is no incident, if any.
        is_minor: Whether it harms no request noticeably.
        is_period: False if release 0.5.0 or an earlier one made it, by merging changes.
        served: All user requests of its entry services during it, or 0.
        counted_changes: The keys of all changes whose requests it counts, even in part.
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
    operations: tuple[OperationImpact, ...] = ()
    requests: float = 0
    failed_requests: float = 0
    abnormal: tuple[float, float] = (0, 0)
    is_estimate: bool = False
    healthy_example: Example | None = None
    reasons: tuple[Reason, ...] = ()
    origins: tuple[Origin, ...] = ()
    failed_share: float = 0
    delay_s: float = 0
    hold_rule: str = ""
    is_minor: bool = False
    is_period: bool = True
    served: float = 0
    counted_changes: tuple[str, ...] = ()

    @property
    def jobs(self) -> tuple[float, float]:
        """The parts of `requests` and of `failed_requests` that consume messages."""
        return (
            _figure(self.circumstance, "jobs"),
            _figure(self.circumstance, "failed_jobs"),
        )

    @property
    def resumed_s(self) -> float:
        """When its stopped workers consumed again, or 0."""
        return _figure(self.evidence, "resumed_s")

    @property
    def error_key(self) -> str:
        """The template of its error message, or else of the exception behind its failures."""
        thrown = (e.value("error") for e in self.reasons if e.kind == "exception")
        return message_key(self.error) or message_key(next(thrown, ""))

    @property
    def is_backlog(self) -> bool:
        return self.chart.series.signal is Signal.QUEUE

    @property
    def has_stopped_workers(self) -> bool:
        return self.is_backlog and self.mechanism is Mechanism.STOPPED

    def may_lead_to_silence(self, start_s: float) -> bool:
        """Return whether this fault can explain why its service's requests stopped at `start_s`.

        It can if it had only just started, or if it is severe, as when requests hang or most of them fail.
        """
        lag_s, is_delay = start_s - self.start_s, self.effect in DELAYS
        return (
            lag_s <= (ONSET_S if is_delay else AFTERMATH_S)
            or self.effect in (Effect.SILENT, Effect.HANGING)
            or self.failed_share >= CERTAIN_SHARE
            or may_occupy_all_workers(self.time_s, lag_s, is_delay=is_delay)
        )


def _figure(statement: Statement, name: str) -> float:
    value = statement.values.get(name) if isinstance(statement, Fact) else None
    return value if isinstance(value, int | float) else 0


def _with_jobs(circumstance: Fact, affected: Affected) -> Fact:
    if not affected.jobs:
        return circumstance
    return circumstance.revised(
        circumstance.kind, jobs=affected.jobs, failed_jobs=affected.failed_jobs
    )


def explain_symptoms(
    timeline: Timeline, found: Sequence[Symptom], meters: Meters, known_s: float
) -> list[tuple[Episode, ReasonContext | None]]:
    """Group affected requests into faults and diagnose each, with the data for finding its reasons.

    The spans in `timeline` are complete up to `known_s`.
    """
    faults = faults_of(timeline, found, meters)
    counter = ImpactCounter(timeline, [each for each in faults if not each.hold_rule])
    pairs = []
    for fault in faults:
        final = last_attempts(timeline, fault, counter.repeated_attempts) or fault
        explanation, affected = explain(timeline, final), counter.affected(fault)
        if fault.main.symptom.series.signal is Signal.QUEUE:
            affected = _with_messages(timeline, fault, affected)
        episode = replace(
            _episode(timeline, fault, explanation, found),
            known_s=known_s,
            operations=tuple(affected.operations),
            requests=affected.requests,
            failed_requests=affected.failed,
            served=affected.served,
            circumstance=_with_jobs(explanation.circumstance, affected),
            is_estimate=affected.is_estimate,
        )
        pairs.append(
            (
                episode,
                None if fault.hold_rule else _case(timeline, final, meters, affected),
            )
        )
    return pairs


def _case(
    timeline: Timeline, fault: Fault, meters: Meters, affected: Affected
) -> ReasonContext:
    suspect, own = fault.main, fault.symptoms
    return ReasonContext(
        timeline=timeline,
        suspect=suspect,
        symptoms=own,
        ranges=ranges_of(own),
        meters=meters,
        failed_traces=affected.failed_traces,
        backlog=[e for e in fault.all_symptoms if e.series.signal is Signal.QUEUE],
    )


def _with_messages(timeline: Timeline, fault: Fault, affected: Affected) -> Affected:
    """Count the delayed messages of a backlog instead of requests, and the timeouts that it caused."""
    weights = delayed_messages(timeline, fault)["weight"]
    # Only requests that waited can have failed for lack of a job's result.
    has_failures = any(
        each.effect in FAILURES and median(each.rows["request_time_s"]) >= STALL_S
        for each in fault.all_symptoms
    )
    failed = affected.failed * has_failures
    return affected._replace(
        requests=float(weights.sum(dtype=float)) + failed,
        failed=failed,
        failed_jobs=affected.failed_jobs * has_failures,
        served=0,
        is_estimate=bool(weights.max(initial=1) > 1),
    )


def _episode(
    timeline: Timeline,
    fault: Fault,
    explanation: Explanation,
    found: Sequence[Symptom],
) -> Episode:
    """Describe a fault, without the counts of its requests."""
    main, (start_s, end_s) = fault.main.symptom, fault.reported_s
    own = fault.all_symptoms
    changes = [each.change for each in own if each.change]
    timed = fault.dating
    change = (
        main.change
        or next(iter(changes), None)
        or next(s.change for s in found if s.change)
    )
    # Consecutive periods share a change, but each needs its own id.
    alarm_s = max(
        min(each.alarm_s for each in (change, *changes)), start_s // STEP_S * STEP_S
    )
    shown = _illustrating_symptom(timeline, fault)
    return Episode(
        hold_rule=fault.hold_rule,
        is_minor=all(each.is_minor for each in own),
        failed_share=per_request(timeline, main, timed, is_failure=True),
        delay_s=per_request(timeline, main, timed, is_failure=False),
        environment=main.series.environment,
        subsystem=fault.server,
        start_s=start_s,
        end_s=max(start_s, end_s),
        alarm_s=alarm_s,
        known_s=timeline.end_s,
        changes=_followed(fault.lasting, found, start_s),
        counted_changes=tuple(sorted({each.key for each in changes})),
        track=change.track,
        effect=main.effect,
        subject=explanation.subject,
        state=explanation.state,
        circumstance=explanation.circumstance,
        mechanism=explanation.mechanism,
        evidence=explanation.evidence,
        error=label_of(timeline.labels, explanation.main.rows).error
        if main.effect in FAILURES
        else "",
        time_s=main.usual_s + main.added_s,
        failing_s=min((e.start_s for e in timed if e.effect in FAILURES), default=0),
        causes=_causes(timeline, fault, explanation),
        path=path_to_entry(timeline, main),
        abnormal=_abnormal_weights(own),
        example=Example.of(shown.rows),
        healthy_example=_healthy_example(timeline, shown, found),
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


def _followed(
    own: Sequence[Symptom], found: Sequence[Symptom], start_s: float
) -> list[str]:
    """Return the keys of the detected changes that show whether a fault is still going on.

    These are the changes that end with it. A slowdown that began well before the fault may have
    another cause, and counts only if there is no other change.
    """
    lasts_s = defaultdict[str, float](float)
    for each in found:
        if each.change:
            lasts_s[each.change.key] = max(lasts_s[each.change.key], each.last_s)
    ending = [
        e.change for e in own if e.change and e.end_s >= lasts_s[e.change.key] - QUIET_S
    ]
    new = [
        each
        for each in ending
        if each.start_s >= start_s - AFTERMATH_S or each.track.effect not in DELAYS
    ]
    has_own = any(each.track.effect is not Effect.SILENT for each in new)
    return sorted({each.key for each in (new if has_own else ending)})


def _abnormal_weights(own: Sequence[Symptom]) -> tuple[float, float]:
    """Return the estimated numbers of failed and of otherwise abnormal requests or calls.

    One that was detected in several ways counts once.
    """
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


def _shared_kind(fault: Fault) -> str:
    """Return ``host`` or ``zone`` if a fault is blamed on one that several services share, or else ''."""
    places = (each for each in fault.suspects if each.value == each.server)
    return next((str(each.mechanism) for each in places), "")


def _causes(timeline: Timeline, fault: Fault, explanation: Explanation) -> list[Cause]:
    """Return the candidate causes of a fault, most likely first.

    The blamed service or dependency is followed by the callee or consumers at which the problem
    was observed, and then by those that suffered as a consequence.
    """
    causes: dict[str, Cause] = {}
    for member in fault.with_explained():
        main = member.main.symptom
        series, names = main.series, [member.name]
        if member.server != series.server and not lacks_callee(timeline, main):
            names.append(series.subsystem)
        if series.signal is Signal.QUEUE:
            is_stopped = member is fault and explanation.mechanism is Mechanism.STOPPED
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


def _illustrating_symptom(timeline: Timeline, fault: Fault) -> Symptom:
    """Return the requests from which examples are taken, preferring tasks to a peer's health checks.

    Checks detect most faults, because a faulty executor soon gets no more tasks. The few tasks
    that it lost may be too few to be detected.
    """
    main, (start_s, end_s) = fault.main.symptom, fault.reported_s
    is_probe = main.series.operation in (*network_tasks.CHECKS, *network_tasks.HINTS)
    if not (is_probe and network_faults.is_of_network(timeline, main)):
        return main
    of_tasks = {"operation": network_tasks.TASK, "server": fault.server}
    calls = rows_of(timeline, main.series, start_s - BASELINE_S, end_s, **of_tasks)
    is_earlier = calls["start_s"] + calls["request_time_s"] < start_s - ONSET_S
    lost = calls[calls["failed"] & ~is_earlier]
    if len(lost):
        return replace(main, rows=lost, baseline=calls[~calls["failed"] & is_earlier])
    harmed = (
        each
        for each in fault.counted
        if each.series.operation == network_tasks.TASK
        and each.effect is not Effect.SILENT
    )
    return next(harmed, main)
