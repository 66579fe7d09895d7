"""The slow, failed or missing requests that belong to one fault."""

from collections import defaultdict
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final, Self

from zerostate.trace_analysis.incidents.grouping.periods import recovery_s
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom, makes_more_calls
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect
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


@dataclass
class FaultGroup:
    """The affected requests of one fault, by route, each with the service or dependency to blame.

    `periods` numbers the stretches of time in which they occur, and `explained` has the groups
    that are consequences of this one. `hold_rule` is set if the fault is harmless.
    """

    suspects: list[SuspectedCause]
    periods: set[int]
    explained: list["FaultGroup"] = field(default_factory=list)
    hold_rule: str = ""

    def __post_init__(self) -> None:
        self.suspects.sort(key=lambda each: (each.symptom.start_s, each.symptom.code))

    @classmethod
    def join(cls, groups: list[Self]) -> Self:
        suspects = [suspect for each in groups for suspect in each.suspects]
        return cls(suspects, {period for each in groups for period in each.periods})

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

    def is_beside(self, other: "FaultGroup") -> bool:
        """Return whether this fault starts amid `other`, in different operations of the same services."""
        own, others = ({e.series[1:3] for e in each.symptoms} for each in (self, other))
        is_same_service = {name for name, _ in own} == {name for name, _ in others}
        is_amid = other.start_s + AFTERMATH_S < self.start_s < other.end_s - QUIET_S
        return is_same_service and is_amid and own.isdisjoint(others)

    def is_within(self, cause: "FaultGroup") -> bool:
        """Return whether this fault lies within the time of `cause`, plus a time for recovery."""
        return (
            self.start_s >= cause.start_s - ONSET_S
            and self.end_s <= cause.end_s + recovery_s(cause.loss.delay_s)
        )

    def has(self, mechanism: Mechanism) -> bool:
        return any(each.mechanism is mechanism for each in self.suspects)

    def with_explained(self) -> list["FaultGroup"]:
        return [self, *(g for each in self.explained for g in each.with_explained())]


def _weight(loss: Loss) -> float:
    """Return the harm by which slow or failed requests are ranked, increased for additional calls.

    An N+1 query, for example, also costs time in the caller's ORM.
    """
    is_loop = loss.is_delay and makes_more_calls(loss.main.rows, loss.main.baseline)
    return loss.impact * (_CALL_OVERHEAD_RATIO if is_loop else 1)
