"""The grouping of symptoms into incidents, each with one cause."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, partial
from typing import Final

from zerostate.trace_analysis.incidents.blame import Blame, Mechanism
from zerostate.trace_analysis.incidents.decisions import requirement, rule
from zerostate.trace_analysis.incidents.grouping.harmless import excuse_of
from zerostate.trace_analysis.incidents.impact import Loss, losses_of, stages_of
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.network.faults import (
    faulty_parts,
    is_of_network,
    is_stall,
    recoveries_s,
)
from zerostate.trace_analysis.incidents.saturation import Meters
from zerostate.trace_analysis.incidents.search.cover import search
from zerostate.trace_analysis.incidents.symptoms import Symptom, makes_more_calls
from zerostate.trace_analysis.incidents.thresholds import (
    AFTERMATH_S,
    LONG_WAIT_S,
    MIN_AFFECTED,
    MIN_BASELINE,
    MIN_GAP_RATIO,
    MIN_GAP_S,
    ONSET_S,
    QUIET_S,
    STALL_S,
)
from zerostate.trace_analysis.incidents.tracks import Effect

_TRIGGERS: Final = (Mechanism.DEPLOYMENT, Mechanism.CACHE_MISSES)
_CALL_OVERHEAD_RATIO: Final = 5

_LEAD_S: Final = 3
_MIN_STALL_S: Final = 0.5
"""A shorter delay neither reaches a timeout nor fills a backlog of connections."""


@dataclass
class Group:
    """The symptoms of one subsystem that are close in time, and the groups that they explain."""

    blames: list[Blame]
    explained: list["Group"] = field(default_factory=list)
    excuse: str = ""

    @property
    def server(self) -> str:
        return self.blames[0].server

    @property
    def name(self) -> str:
        """The server, with the name of its database if only one of them suffers."""
        series = self.main.symptom.series
        is_only = all(
            each.series.subsystem == series.subsystem for each in self.symptoms
        )
        return (
            series.subsystem
            if is_only and self.server == series.server
            else self.server
        )

    @property
    def symptoms(self) -> list[Symptom]:
        return [each.symptom for each in self.blames]

    @property
    def start_s(self) -> float:
        return self.blames[0].symptom.start_s

    @property
    def end_s(self) -> float:
        return max(each.end_s for each in self.symptoms)

    @cached_property
    def loss(self) -> Loss:
        """The impact of the group. It is read only after all its blames have been added."""
        timed = [each for each in self.symptoms if each.effect is not Effect.SILENT]
        return Loss(timed or self.symptoms)

    @cached_property
    def main(self) -> Blame:
        """The blame that describes the group: the largest route of its largest loss."""
        pools = defaultdict(list)
        for each in self.blames:
            series = each.symptom.series
            is_proven = each.proof is not None and each.mechanism in _TRIGGERS
            rank = (
                is_proven,
                is_proven and series.service == self.server,
                each.symptom.effect is not Effect.SILENT,
                not each.symptom.is_background,
            )
            pools[rank, series.signal, series.server, each.symptom.effect].append(each)
        losses = {key: Loss([e.symptom for e in own]) for key, own in pools.items()}
        # Stalled queries hold the connections for which the other requests wait.
        if any(
            e.series.signal is Signal.CALL and e.delay_s >= STALL_S
            for e in losses.values()
        ):
            losses = {
                k: e
                for k, e in losses.items()
                if e.series.signal is not Signal.CONNECTION
            }
        key = max(losses, key=lambda each: (each[0], _weight(losses[each])))
        main = losses[key].core.main
        blamed = next(e for e in pools[key] if e.symptom.baseline is main.baseline)
        # A route may be affected only some requests after the others.
        before = main.baseline[main.baseline["request_start_s"] < self.start_s]
        if MIN_BASELINE <= len(before) < len(main.baseline):
            main = replace(main, baseline=before)
        return blamed._replace(symptom=main)

    def has(self, mechanism: Mechanism) -> bool:
        return any(each.mechanism is mechanism for each in self.blames)

    def with_explained(self) -> list["Group"]:
        return [self, *(g for each in self.explained for g in each.with_explained())]


def _weight(loss: Loss) -> float:
    """Further calls also take the caller's own time, such as that of its ORM."""
    is_loop = loss.is_delay and makes_more_calls(loss.main.rows, loss.main.baseline)
    return loss.impact * (_CALL_OVERHEAD_RATIO if is_loop else 1)


def groups_of(
    timeline: Timeline, symptoms: Sequence[Symptom], meters: Meters
) -> list[Group]:
    """Return the groups that no other one explains, by start."""
    by_environment = defaultdict(list)
    faulty = (part for each in symptoms for part in faulty_parts(timeline, each))
    for symptom in sorted(faulty, key=lambda s: (s.start_s, s.code, s.effect)):
        by_environment[symptom.series.environment].append(symptom)
    tops = []
    for environment, found in by_environment.items():
        blames = _blames(timeline, found, meters)
        groups = _nest(timeline, environment, _merge(timeline, blames))
        parts = [[e for m in g.with_explained() for e in m.symptoms] for g in groups]
        for group, own in zip(groups, parts, strict=True):
            group.excuse = excuse_of(timeline, own, parts)
        tops += groups
    return sorted(tops, key=lambda group: (group.start_s, group.server))


def _blames(
    timeline: Timeline, found: Sequence[Symptom], meters: Meters
) -> list[Blame]:
    """Attribute each loss as a whole, and return the blames of its symptoms by start."""
    losses = losses_of(timeline, found)
    stages = {each: stages_of(timeline, each, losses) for each in losses}
    blamed = search(timeline, [e for own in stages.values() for e in own], meters)
    faults = [
        each
        for loss, own in stages.items()
        for each in (own if _are_two_faults([blamed[e] for e in own]) else [loss])
    ]
    if not all(each in blamed for each in faults):
        blamed = search(timeline, faults, meters)
    blames = [_of_symptom(blamed[loss], e) for loss in faults for e in loss.symptoms]
    return sorted(blames, key=lambda e: (e.symptom.start_s, e.symptom.code))


def _of_symptom(blame: Blame, symptom: Symptom) -> Blame:
    """The misses of a cache are counted for one operation, and prove nothing for the others."""
    is_other = (
        blame.mechanism is Mechanism.CACHE_MISSES and blame.symptom is not symptom
    )
    return blame._replace(symptom=symptom, proof=None if is_other else blame.proof)


@rule
def _are_two_faults(stages: Sequence[Blame]) -> bool:
    first, second = stages[0], stages[-1]
    if first.mechanism is Mechanism.DEPLOYMENT:
        return False
    return first.server != second.server or second.mechanism is Mechanism.DEPLOYMENT


def _merge(timeline: Timeline, blames: Sequence[Blame]) -> list[Group]:
    groups: defaultdict[str, list[Group]] = defaultdict(list)
    cuts_s = cache(partial(recoveries_s, timeline))
    for each in blames:
        own = groups[each.server]
        recent = own[::-1][:2]
        if is_of_network(timeline, each.symptom):
            recent = [
                g for g in recent if _is_same_fault(g, each.symptom, cuts_s(g.server))
            ]
        if group := next((g for g in recent if _continues(g, each)), None):
            group.blames.append(each)
        else:
            own.append(Group([each]))
    return [group for own in groups.values() for group in own]


@requirement
def _is_same_fault(group: Group, symptom: Symptom, cuts_s: Sequence[float]) -> bool:
    """Return whether a peer's symptom is no new fault, which a lasting slowdown would hide."""
    has_recovered = any(group.start_s < each <= symptom.start_s for each in cuts_s)
    if has_recovered and symptom.effect is Effect.FAILING:
        return False
    effects = {each.effect for each in group.symptoms}
    return symptom.start_s <= group.start_s + ONSET_S or effects == {symptom.effect}


@rule
def _continues(group: Group, new: Blame) -> bool:
    symptom = new.symptom
    if new.mechanism is Mechanism.DEPLOYMENT and not group.has(Mechanism.DEPLOYMENT):
        return symptom.start_s <= group.start_s + ONSET_S
    is_open = any(each.is_open and each.code == symptom.code for each in group.symptoms)
    if symptom.start_s > group.end_s + QUIET_S and not is_open:
        return False
    # A lasting regression must not absorb the later incidents of its service.
    return (
        not group.has(Mechanism.DEPLOYMENT)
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
            callers[series.subsystem].add(series.service)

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


@rule
def _explains(
    timeline: Timeline, cause: Group, group: Group, waiting: set[str]
) -> bool:
    """Return whether `group` is the consequence of a concurrent `cause`."""
    first = group.symptoms[0]
    if _is_silence(group):
        return _explains_silence(timeline, cause, group, waiting)
    if _is_silence(cause):
        return False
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
    if is_of_network(timeline, first) and first.series.signal is Signal.CALL:
        # Peers fail independently, but the failure of the last one leaves tasks waiting.
        is_timely = group.start_s - cause.start_s <= AFTERMATH_S and not outlasts
        is_outage = is_of_network(timeline, cause.loss.main) and not cause.loss.is_delay
        starts_s = cause.loss.rows["start_s"]
        is_meanwhile = (starts_s >= group.start_s) & (starts_s <= group.end_s)
        is_outage &= int(is_meanwhile.sum()) >= MIN_AFFECTED
        return is_outage and is_timely and all(map(is_stall, group.symptoms))
    if group.has(Mechanism.DEPLOYMENT) or outlasts or _is_too_small(cause, group):
        return False
    # A slow peer can make calls to it fail, but not a requester's own steps.
    is_own_failure = is_of_network(timeline, first) and not group.loss.is_delay
    is_possible = not (is_own_failure and cause.loss.is_delay)
    return is_possible and _is_consequence(timeline, cause, group, waiting)


@rule
def _explains_silence(
    timeline: Timeline, cause: Group, group: Group, waiting: set[str]
) -> bool:
    """Whatever stopped the requests of a service says more than their absence."""
    if _is_silence(cause):
        return _stopped_together(cause, group)
    has_ended = not any(each.is_open for each in cause.symptoms)
    if has_ended and group.end_s > cause.end_s + AFTERMATH_S + _uncertainty_s(group):
        return False
    if group.server in waiting and cause.loss.delay_s >= MIN_GAP_S:
        return True  # All its workers wait.
    # Requests that are only slow would still make their calls.
    is_with_onset = group.start_s - cause.start_s <= ONSET_S
    return (
        is_with_onset
        and not _is_only_slow(cause)
        and group.server in _connected(timeline, waiting)
    )


def _connected(timeline: Timeline, names: set[str]) -> set[str]:
    """Return the subsystems that calls or messages link to the given ones, in any direction."""
    found, edges = set(names), {(each.service, each.server) for each in timeline.series}
    while linked := {edge for edge in edges if not found.isdisjoint(edge)}:
        found.update(*linked)
        edges -= linked
    return found


@rule
def _is_consequence(
    timeline: Timeline, cause: Group, group: Group, waiting: set[str]
) -> bool:
    """Return whether the impact of `cause` reaches `group` by a call path or a shared process."""
    delay_s = group.start_s - cause.start_s
    # The calls that a busy service makes also slow down the other users of their callee.
    is_shared = any(each.series.server == group.server for each in cause.symptoms)
    if is_shared and group.loss.is_delay and group.loss.lost_s < cause.loss.lost_s:
        return True
    if group.loss.is_minor(cause.loss):
        # Other callees seem slow while a service is overloaded, or catches up afterwards.
        is_timely = (
            min(delay_s, abs(cause.loss.core.end_s - group.start_s)) <= AFTERMATH_S
        )
        is_of_waiter = is_timely and group.loss.series.service in waiting
        return group.server in waiting or is_of_waiter
    if _spills_into(timeline, cause, group):
        # It may spill only once it has become worse, which starts further symptoms.
        return any(abs(group.start_s - s.start_s) <= ONSET_S for s in cause.symptoms)
    if group.server not in waiting or _spills_into(timeline, group, cause):
        return False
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


@rule
def _is_too_small(cause: Group, group: Group) -> bool:
    """Return whether a slowdown is too slight to have made a service refuse its calls."""
    is_refused = any(
        each.effect is Effect.FAILING and each.is_unanswered for each in group.symptoms
    )
    return is_refused and all(
        each.effect is Effect.SLOW and each.added_s < _MIN_STALL_S
        for each in cause.symptoms
    )


def _is_silence(group: Group) -> bool:
    return all(each.effect is Effect.SILENT for each in group.symptoms)


@rule
def _stopped_together(cause: Group, group: Group) -> bool:
    """Return whether two services fell silent at once; the busier one stands for both."""
    gaps_s = [
        (min(s.change.usual_gap_s for s in each.symptoms if s.change), each.server)
        for each in (cause, group)
    ]
    slack_s = ONSET_S + MIN_GAP_RATIO * gaps_s[1][0]
    return gaps_s[0] < gaps_s[1] and abs(group.start_s - cause.start_s) <= slack_s


@rule
def _is_only_slow(group: Group) -> bool:
    """Return whether its requests get through: they are busy, or do not wait for long."""
    return not group.has(Mechanism.DEPLOYMENT) and all(
        each.effect is Effect.SLOW
        and (each.series.signal is Signal.OWN or each.added_s < LONG_WAIT_S)
        for each in group.symptoms
    )


@rule
def _spills_into(timeline: Timeline, cause: Group, group: Group) -> bool:
    """Return whether a busy service also lengthens the calls that it times, by less."""
    own = [
        each
        for each in cause.symptoms
        if each.series.signal is Signal.OWN and each.effect is Effect.SLOW
    ]
    # On a shared host, the callee's other callers see a fraction of the delay.
    is_of_caller = group.loss.is_delay and all(
        each.series.service == cause.server for each in group.loss.core.symptoms
    )
    return (
        bool(own)
        and is_of_caller
        and group.loss.delay_s <= Loss(own).delay_s
        and not cause.loss.begins_after(timeline, group.start_s + _LEAD_S)
    )


def consumers(timeline: Timeline, symptom: Symptom) -> list[str]:
    """Return the services that consumed the messages of a queue's symptom or its baseline."""
    origins = {*symptom.rows["callee"].tolist(), *symptom.baseline["callee"].tolist()}
    return sorted({timeline.origins[at].service for at in origins if at >= 0})
