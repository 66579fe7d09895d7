"""The grouping of symptoms into incidents, each with one cause."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from zerostate.trace_analysis.changes.blame import Blame, Mechanism, blame
from zerostate.trace_analysis.changes.charges import Signal
from zerostate.trace_analysis.changes.harmless import is_harmless
from zerostate.trace_analysis.changes.network.faults import is_of_network, is_ordinary
from zerostate.trace_analysis.changes.saturation import Meters
from zerostate.trace_analysis.changes.shared_causes import with_shared_causes
from zerostate.trace_analysis.changes.statistics import median
from zerostate.trace_analysis.changes.symptoms import Symptom
from zerostate.trace_analysis.changes.thresholds import (
    AFTERMATH_S,
    MIN_GAP_RATIO,
    ONSET_S,
    QUIET_S,
)
from zerostate.trace_analysis.changes.timeline import Timeline
from zerostate.trace_analysis.changes.tracks import Effect

_LEAD_S: Final = 3
_MINOR_RATIO: Final = 5
_MIN_STALL_S: Final = 0.5
"""A shorter delay neither reaches a timeout nor fills a backlog of connections."""


@dataclass
class Group:
    """The symptoms of one resource that are close in time, and the groups that they explain."""

    blames: list[Blame]
    explained: list["Group"] = field(default_factory=list)

    @property
    def server(self) -> str:
        return self.blames[0].server

    @property
    def symptoms(self) -> list[Symptom]:
        return [each.symptom for each in self.blames]

    @property
    def start_s(self) -> float:
        return self.blames[0].symptom.start_s

    @property
    def end_s(self) -> float:
        return max(each.end_s for each in self.symptoms)

    def has(self, mechanism: Mechanism) -> bool:
        return any(each.mechanism is mechanism for each in self.blames)

    def with_explained(self) -> list["Group"]:
        return [self, *(g for each in self.explained for g in each.with_explained())]


def groups_of(
    timeline: Timeline, symptoms: Sequence[Symptom], meters: Meters
) -> list[Group]:
    """Return the groups that no other one explains, by start."""
    by_environment = defaultdict(list)
    for symptom in sorted(symptoms, key=lambda s: (s.start_s, s.code, s.effect)):
        if not (is_of_network(timeline, symptom) and is_ordinary(timeline, symptom)):
            by_environment[symptom.series.environment].append(symptom)
    tops = []
    for environment, found in by_environment.items():
        blames = [
            blame(timeline, each, _concurrent(each, found), meters) for each in found
        ]
        blames = with_shared_causes(timeline, blames, meters)
        groups = _nest(timeline, environment, _merge(timeline, blames))
        parts = [[e for m in g.with_explained() for e in m.symptoms] for g in groups]
        for group, own in zip(groups, parts, strict=True):
            if not is_harmless(timeline, own, parts):
                tops.append(group)
    return sorted(tops, key=lambda group: (group.start_s, group.server))


def _concurrent(symptom: Symptom, found: Sequence[Symptom]) -> list[Symptom]:
    return [each for each in found if abs(each.start_s - symptom.start_s) <= ONSET_S]


def _merge(timeline: Timeline, blames: Sequence[Blame]) -> list[Group]:
    groups: defaultdict[str, list[Group]] = defaultdict(list)
    for each in blames:
        own = groups[each.server]
        recent = own[::-1][:2]
        if is_of_network(timeline, each.symptom):
            recent = [g for g in recent if _is_same_fault(g, each.symptom)]
        if group := next((g for g in recent if _continues(g, each)), None):
            group.blames.append(each)
        else:
            own.append(Group([each]))
    return [group for own in groups.values() for group in own]


def _is_same_fault(group: Group, symptom: Symptom) -> bool:
    """Return whether a peer's symptom is no new fault, which a lasting slowdown would hide."""
    effects = {each.effect for each in group.symptoms}
    return symptom.start_s <= group.start_s + ONSET_S or effects == {symptom.effect}


def _continues(group: Group, new: Blame) -> bool:
    symptom = new.symptom
    is_open = any(each.is_open and each.code == symptom.code for each in group.symptoms)
    if symptom.start_s > group.end_s + QUIET_S and not is_open:
        return False
    is_repeated = any(
        (each.code, each.effect) == (symptom.code, symptom.effect)
        and symptom.start_s <= each.last_s
        for each in group.symptoms
    )
    # A lasting regression must not absorb the later incidents of its service.
    return (
        is_repeated
        or not group.has(Mechanism.DEPLOYMENT)
        or new.mechanism is Mechanism.DEPLOYMENT
        or symptom.start_s <= group.start_s + AFTERMATH_S
        or (
            (new.mechanism is None and symptom.start_s >= group.end_s - ONSET_S > 0)
            and symptom.series.signal is Signal.TRANSIT
        )
    )


def _nest(timeline: Timeline, environment: str, groups: list[Group]) -> list[Group]:
    callers = defaultdict(set)
    for series in timeline.series:
        if series.environment == environment and series.signal is Signal.TRANSIT:
            callers[series.resource].add(series.service)

    def waiting_for(group: Group) -> set[str]:
        services = [each.series.service for each in group.symptoms] + [group.server]
        for service in services:
            services += callers[service].difference(services)
        return set(services)

    waiting = {id(group): waiting_for(group) for group in groups}
    spans_s = {id(group): (group.start_s, group.end_s) for group in groups}
    tops = []
    for group in sorted(groups, key=lambda each: -each.start_s):
        causes = [
            cause
            for cause in groups
            if spans_s[id(cause)][0] - ONSET_S - _uncertainty_s(group)
            <= group.start_s
            <= spans_s[id(cause)][1] + ONSET_S / 2
            and not any(cause is each for each in group.with_explained())
            and _explains(timeline, cause, group, waiting[id(cause)])
        ]
        if causes:
            min(causes, key=lambda c: abs(c.start_s - group.start_s)).explained.append(
                group
            )
        else:
            tops.append(group)
    return tops


def _uncertainty_s(group: Group) -> float:
    """Return how long before its real start a silence may have had its last request."""
    gaps_s = [each.change.usual_gap_s for each in group.symptoms if each.change]
    return MIN_GAP_RATIO * min(gaps_s) if _is_silence(group) else 0


def _explains(  # noqa: PLR0911  # a list of rules
    timeline: Timeline, cause: Group, group: Group, waiting: set[str]
) -> bool:
    """Return whether `group` is the consequence of a concurrent `cause`."""
    first = group.symptoms[0]
    if _is_silence(cause) and _is_silence(group):
        return _stopped_together(cause, group)
    if _is_silence(cause) and _is_slow_itself(group):
        # Its callers wait for the remaining capacity.
        return group.server in waiting and abs(group.start_s - cause.start_s) <= ONSET_S
    if _is_silence(group) and _is_slow_itself(cause):
        return (
            False  # Its requests still succeed, so they would still make their calls.
        )
    if _is_silence(cause) or _is_silence(group):
        # Whatever stopped the requests of a service says more than their absence.
        return not _is_silence(cause) and group.start_s - cause.start_s <= ONSET_S
    if first.series.signal is Signal.QUEUE:
        is_queue = cause.symptoms[0].series.signal is Signal.QUEUE
        # A producer that was held up sends its messages at once when it is released.
        is_released = abs(group.start_s - cause.end_s) <= _LEAD_S
        producers = [first.series.service] if is_released else []
        ends = consumers(timeline, first) + producers
        # A consumer that does not resume after the cause has ended is another incident.
        resumed_s = (first.rows["start_s"] + first.rows["time_s"]).min()
        is_stranded = resumed_s > cause.end_s + QUIET_S
        return not (is_queue or is_stranded or waiting.isdisjoint(ends))
    outlasts = group.end_s > cause.end_s + AFTERMATH_S
    if group.has(Mechanism.DEPLOYMENT) or outlasts or _is_too_small(cause, group):
        return False
    delay_s = group.start_s - cause.start_s
    if _spills_into(cause, group):
        # It may spill only once it has become worse, which starts further symptoms.
        return any(abs(group.start_s - s.start_s) <= ONSET_S for s in cause.symptoms)
    if group.server not in waiting or _spills_into(group, cause):
        return False
    if all(each.series.signal is Signal.QUEUE for each in cause.symptoms):
        return abs(delay_s) <= ONSET_S and all(
            each.effect is Effect.FAILING for each in group.symptoms
        )
    # Requests that wait for a slow callee occupy their service's workers and connections.
    is_queueing = all(
        each.series.signal in (Signal.TRANSIT, Signal.CONNECTION)
        for each in group.symptoms
    )
    # The calls of a service may become slow, or time out, only once their callee is worse.
    is_with_its_calls = any(
        each.series.service == group.server
        and (each.effect is Effect.SLOW or each.added_s >= _MIN_STALL_S)
        and abs(group.start_s - each.start_s) <= _LEAD_S
        for each in cause.symptoms
    )
    return delay_s <= (AFTERMATH_S if is_queueing or is_with_its_calls else ONSET_S)


def _is_too_small(cause: Group, group: Group) -> bool:
    """Return whether a slowdown is too slight to have made a service refuse its calls."""
    is_refused = any(
        each.effect is Effect.FAILING
        and each.series.signal is Signal.TRANSIT
        and median(each.rows["callee"]) < 0
        for each in group.symptoms
    )
    return is_refused and all(
        each.effect is Effect.SLOW and each.added_s < _MIN_STALL_S
        for each in cause.symptoms
    )


def _is_silence(group: Group) -> bool:
    return all(each.effect is Effect.SILENT for each in group.symptoms)


def _stopped_together(cause: Group, group: Group) -> bool:
    """Return whether two services fell silent at once; the busier one stands for both."""
    gaps_s = [
        (min(s.change.usual_gap_s for s in each.symptoms if s.change), each.server)
        for each in (cause, group)
    ]
    slack_s = ONSET_S + MIN_GAP_RATIO * gaps_s[1][0]
    return gaps_s[0] < gaps_s[1] and abs(group.start_s - cause.start_s) <= slack_s


def _is_slow_itself(group: Group) -> bool:
    return not group.has(Mechanism.DEPLOYMENT) and all(
        each.series.signal is Signal.OWN and each.effect is Effect.SLOW
        for each in group.symptoms
    )


def _spills_into(cause: Group, group: Group) -> bool:
    """Return whether a busy service also lengthens the calls that it times, by less."""
    own = [
        each.added_s
        for each in cause.symptoms
        if each.series.signal is Signal.OWN and each.effect is Effect.SLOW
    ]
    largest_s = max(each.added_s for each in group.symptoms)
    # On a shared host, the callee's other callers see a fraction of the delay.
    relevant = [
        each
        for each in group.symptoms
        if each.effect is not Effect.SLOW or each.added_s * _MINOR_RATIO >= largest_s
    ]
    return (
        bool(own)
        and cause.start_s <= group.start_s + _LEAD_S
        and largest_s <= max(own)
        and all(
            each.series.service == cause.server and each.effect is Effect.SLOW
            for each in relevant
        )
    )


def consumers(timeline: Timeline, symptom: Symptom) -> list[str]:
    """Return the services that consumed the messages of a queue's symptom or its baseline."""
    origins = {*symptom.rows["callee"].tolist(), *symptom.baseline["callee"].tolist()}
    return sorted({timeline.origins[at].service for at in origins if at >= 0})
