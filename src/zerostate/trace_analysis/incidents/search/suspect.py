"""A possible cause of slow or failed requests, and the patterns of faults."""

from collections.abc import Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.impact.load import Demand
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.confinement import Confinement
from zerostate.trace_analysis.incidents.measure.saturation import (
    ComparedRanges,
    Meters,
    Saturation,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact, listed
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    MIN_BASELINE,
)
from zerostate.trace_analysis.reading.columns.spans import Array


class Mechanism(StrEnum):
    """The pattern of a fault, such as a bad deployment or an exhausted connection pool."""

    DEPLOYMENT = "deployment"
    POOL = "pool_exhaustion"
    STOPPED = "stopped"
    MORE_CALLS = "more_calls"
    INSTANCE = "instance"
    HOST = "host"
    ZONE = "zone"
    STALLED_CALLER = "stalled_caller"
    CONTENTION = "contention"
    BLOCKED = "blocked"
    CONCURRENCY_LIMIT = "concurrency_limit"
    MORE_LOAD = "more_load"
    HANGING = "hanging"
    DELAYED_CALLER = "delayed_caller"
    SATURATION = "saturation"
    NAME_RESOLUTION = "name_resolution"
    CACHE_MISSES = "cache_misses"


PLACES: Final = (Mechanism.INSTANCE, Mechanism.HOST, Mechanism.ZONE)
"""Their values are the names of fields of `Origin`, narrowest first."""


class SuspectedCause(NamedTuple):
    """The service or dependency (`server`) that may have caused some slow or failed requests.

    `values` are the versions, instances, hosts or zones to which the fault is confined, if any.
    """

    symptom: Symptom
    server: str
    mechanism: Mechanism | None = None
    values: tuple[str, ...] = ()
    proof: Confinement | None = None
    demand: Demand | None = None

    @property
    def value(self) -> str:
        return listed(self.values) if self.values else ""

    @property
    def place(self) -> Fact:
        kind = "version" if self.mechanism is Mechanism.DEPLOYMENT else self.mechanism
        return fact("place", kind=str(kind), count=len(self.values), names=self.values)


def ranges_of(symptoms: Sequence[Symptom]) -> ComparedRanges:
    start_s = min(each.start_s for each in symptoms)
    end_s = max(each.end_s for each in symptoms)
    return ComparedRanges((start_s, end_s), (start_s - 2 * BASELINE_S, start_s))


def saturations(
    timeline: Timeline, meters: Meters, origins: Array, ranges: ComparedRanges
) -> list[Saturation]:
    """Return the resources, such as CPU, that were saturated only in the affected processes.

    They are compared with the healthy instances of the same services.
    """
    codes, counts = np.unique(origins[origins >= 0], return_counts=True)
    affected = {
        timeline.origins[code]: count
        for code, count in zip(codes.tolist(), counts.tolist(), strict=True)
    }
    services = {each.service for each in affected}
    instances = {each.instance for each in affected}
    served = timeline.served(services, *ranges.during_s)["origin"]
    healthy = [
        timeline.origins[code]
        for code in np.flatnonzero(np.bincount(served) >= MIN_BASELINE).tolist()
        if timeline.origins[code].instance not in instances
    ]
    return meters.saturations(affected, healthy, ranges)
