"""The slow, failed or missing requests that belong to one fault."""

from collections import defaultdict
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final, Self

from zerostate.trace_analysis.incidents.grouping.periods import recovery_s
from zerostate.trace_analysis.incidents.impact.losses import Loss, rare_routes
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom, makes_more_calls
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, Effect
from zerostate.trace_analysis.incidents.search.suspect import (
    PLACES,
    Mechanism,
    SuspectedCause,
)
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    MIN_BASELINE,
    ONSET_S,
    QUIET_S,
    STALL_S,
)

_TRIGGERS: Final = (Mechanism.DEPLOYMENT, Mechanism.CACHE_MISSES)

_CALL_OVERHEAD_RATIO: Final = 5


@dataclass(eq=False)
class Fault:
    """The affected requests of one fault, by route, each with the service or dependency to blame.

    `periods` numbers the stretches of time in which they occur, and `explained` has the faults
    that are consequences of this one. `hold_rule` is set if the fault is harmless.
    Its diagnosis is stored as an `Episode`.
    """

    timeline: Timeline
    suspects: list[SuspectedCause]
    periods: set[int]
    explained: list["Fault"] = field(default_factory=list)
    hold_rule: str = ""

    def __post_init__(self) -> None:
        self.suspects.sort(key=lambda each: (each.symptom.start_s, each.symptom.code))

    @classmethod
    def join(cls, faults: list[Self]) -> Self:
        suspects = [suspect for each in faults for suspect in each.suspects]
        periods = {period for each in faults for period in each.periods}
        return cls(faults[0].timeline, suspects, periods)

    @property
    def server(self) -> str:
        return self.suspects[0].server

    @property
    def name(self) -> str:
        """The name of the blamed server, including the database name if only one database is affected."""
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
        return [each.symptom for each in self.suspects]

    @property
    def start_s(self) -> float:
        return self.suspects[0].symptom.start_s

    @property
    def end_s(self) -> float:
        return max(each.end_s for each in self.symptoms)

    @cached_property
    def loss(self) -> Loss:
        return Loss(self.symptoms)

    @cached_property
    def main(self) -> SuspectedCause:
        """The affected requests that represent the fault, with their cause.

        They are those of the worst affected route, at the service or dependency with the most
        lost time or failures.
        """
        pools = defaultdict(list)
        for each in self.suspects:
            series = each.symptom.series
            is_proven = each.proof is not None and each.mechanism in _TRIGGERS
            rank = (
                is_proven,
                is_proven and series.service == self.server,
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
        if blamed.mechanism is Mechanism.STALLED_CALLER:
            # The requests of another part may suffice to show which instance is slow.
            places = (e for e in self.suspects if e.mechanism in PLACES and e.proof)
            blamed = next(places, blamed)
        # A route may be affected only some requests after the others.
        before = main.baseline[main.baseline["request_start_s"] < self.start_s]
        if MIN_BASELINE <= len(before) < len(main.baseline):
            main = replace(main, baseline=before)
        return blamed._replace(symptom=main)

    @property
    def is_silence(self) -> bool:
        return all(each.effect is Effect.SILENT for each in self.symptoms)

    @property
    def is_backlog(self) -> bool:
        return all(each.series.signal is Signal.QUEUE for each in self.symptoms)

    def is_beside(self, other: "Fault") -> bool:
        """Return whether this fault starts amid `other`, in different operations of the same services."""
        own, others = ({e.series[1:3] for e in each.symptoms} for each in (self, other))
        is_same_service = {name for name, _ in own} == {name for name, _ in others}
        is_amid = other.start_s + AFTERMATH_S < self.start_s < other.end_s - QUIET_S
        return is_same_service and is_amid and own.isdisjoint(others)

    def is_within(self, cause: "Fault") -> bool:
        """Return whether this fault lies within the time of `cause`, plus a time for recovery."""
        return (
            self.start_s >= cause.start_s - ONSET_S
            and self.end_s <= cause.end_s + recovery_s(cause.loss.delay_s)
        )

    def has(self, mechanism: Mechanism) -> bool:
        return any(each.mechanism is mechanism for each in self.suspects)

    def with_explained(self) -> list["Fault"]:
        return [self, *(g for each in self.explained for g in each.with_explained())]

    @property
    def all_symptoms(self) -> list[Symptom]:
        """Its symptoms, and those of its consequences."""
        return [each for member in self.with_explained() for each in member.symptoms]

    @cached_property
    def counted(self) -> list[Symptom]:
        """`all_symptoms`, and the slow requests of routes that are too rare to be detected."""
        rare = rare_routes(self.timeline, self.loss, self.main.symptom)
        return [*self.all_symptoms, *rare]

    @property
    def lasting(self) -> list[Symptom]:
        """The symptoms that prolong it. A backlog lasts exactly while messages wait."""
        if self.main.symptom.series.signal is not Signal.QUEUE:
            return self.all_symptoms
        return [
            each
            for each in self.all_symptoms
            if each.series.signal is Signal.QUEUE or each.effect not in DELAYS
        ]

    @property
    def dating(self) -> list[Symptom]:
        """The symptoms that give it its start and end, which omits minor side effects."""
        main = self.main.symptom
        if main.effect is Effect.SILENT:
            return [main]
        # A silence starts with its last request, which may be long before the fault.
        timed = [each for each in self.lasting if each.effect is not Effect.SILENT]
        if main.is_minor:
            return timed
        return [
            e for e in timed if not e.is_minor and e.is_background <= main.is_background
        ]

    @cached_property
    def reported_s(self) -> tuple[float, float]:
        """Its start and end as users are told them, once its consequences are known."""
        timed, is_backlog = self.dating, self.main.symptom.series.signal is Signal.QUEUE
        # A backlog builds up from nothing, whereas other delays may follow the usual noise.
        first = timed if is_backlog else Loss(timed).core.symptoms
        end_s = max(each.end_s for each in timed)
        if any(each.series.signal is Signal.QUEUE for each in timed):
            end_s = min(end_s, self.timeline.end_s)
        return min(float(each.starts_s.min()) for each in first), end_s


def _weight(loss: Loss) -> float:
    """Return the harm by which slow or failed requests are ranked, increased for additional calls.

    An N+1 query, for example, also costs time in the caller's ORM.
    """
    is_loop = loss.is_delay and makes_more_calls(loss.main.rows, loss.main.baseline)
    return loss.impact * (_CALL_OVERHEAD_RATIO if is_loop else 1)
