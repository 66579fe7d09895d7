"""The findings of a sample of traces as counters, which can be stored and added up."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple, Self, TypeAlias

import numpy as np

from zerostate.stack.findings.schemas import Finding
from zerostate.stack.findings.trace_findings import AnalysedTrace
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import Trace
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.requests import Work

MAX_TIMES: Final = 20
"""Maximum number of a finding's request times, which are evenly spaced by rank."""

_MAX_PROBLEMS: Final = 2_000
"""The costliest problems that a sum keeps, because subjects may contain values."""

Key: TypeAlias = tuple[Service, str, str, str]
"""Service, operation, kind and subject."""


class RequestTally(NamedTuple):
    """The analysed requests of an operation, and the sum of their sampling weights."""

    service: Service
    operation: str
    analysed: int
    weight: float


class Problem(NamedTuple):
    """The analysed requests that have one finding. `example` has about their median cost."""

    service: Service
    example: Finding
    analysed: int
    weight: float
    times_ns: list[int]

    @property
    def key(self) -> Key:
        example = self.example
        return self.service, example["operation"], example["kind"], example["subject"]

    @property
    def cost_ns(self) -> int:
        return int(self.example["criticalPathNano"])


class Tally(NamedTuple):
    """What a ranking needs of some traces. One that was not chosen at random has no weight.

    Attributes:
        traces: The number of traces that pass through each set of services.
    """

    traces: Sequence[tuple[tuple[Service, ...], int]] = ()
    requests: Sequence[RequestTally] = ()
    problems: Sequence[Problem] = ()

    @classmethod
    def sum(cls, parts: Iterable[Self]) -> Self:
        traces, counts = Counter[tuple[Service, ...]](), Counter[tuple[Service, str]]()
        weights = defaultdict[tuple[Service, str], float](float)
        groups = defaultdict[Key, list[Problem]](list)
        for part in parts:
            for services, count in part.traces:
                traces[services] += count
            for service, operation, count, weight in part.requests:
                counts[service, operation] += count
                weights[service, operation] += weight
            for problem in part.problems:
                groups[problem.key].append(problem)
        problems = list(map(_combined, groups.values()))
        problems.sort(key=lambda each: -max(each.weight, each.analysed) * each.cost_ns)
        requests = [
            RequestTally(*key, count, weights[key]) for key, count in counts.items()
        ]
        return cls(list(traces.items()), requests, problems[:_MAX_PROBLEMS])

    def weighted(self, factor: float) -> Self:
        return self._replace(
            requests=[e._replace(weight=e.weight * factor) for e in self.requests],
            problems=[e._replace(weight=e.weight * factor) for e in self.problems],
        )


class StoredTally(NamedTuple):
    """The stored tally of a range.

    Attributes:
        end_ns: The end of the last minute that it covers.
        is_complete: Whether it lacks no imported or late spans.
    """

    tally: Tally
    end_ns: int
    is_complete: bool


class TraceTally(NamedTuple):
    """The tally of one trace, with the sampling weights that its spans record.

    Attributes:
        first_ns: The earliest span start time.
        last_ns: The latest span start time.
        expires_ns: When missing spans become a finding.
        weight: The least of those weights, which is that of the trace.
    """

    tally: Tally
    first_ns: int
    last_ns: int
    expires_ns: float
    weight: float

    def weighted(self, weight: float) -> Tally:
        """Return the tally, given a weight of the trace that includes the recorded one."""
        return self.tally.weighted(weight / self.weight)


def tally_of(trace: Trace, now_ns: int) -> TraceTally:
    """Analyse a trace. Blocks."""
    with CPU_LIMITER:
        analysed = AnalysedTrace.of(trace)
        findings = analysed.findings(now_ns)
    # A request counts once per problem, with the first and costliest of its findings.
    entries, services = analysed.tree.entries, analysed.services
    distinct = {(entries[f.spans[0]], f.kind, f.subject): f for f in reversed(findings)}
    starts_ns = [row.span.start_ns for row in analysed.rows]
    first_ns = min(starts_ns)
    # Slow work may be kept more often than healthy work, also within one trace.
    weights = [weight_of(row.span.trace_state) for row in analysed.rows]
    requests = defaultdict[tuple[Service, str], list[float]](list)
    for index, request in analysed.tree.requests.by_entry.items():
        if request.work is not Work.BACKGROUND:
            requests[services[index], request.operation].append(weights[index])
    tally = Tally(
        [(tuple(sorted(set(services))), 1)],
        [RequestTally(*key, len(own), sum(own)) for key, own in requests.items()],
        [
            Problem(
                services[entry],
                analysed.finding_json(finding),
                1,
                weights[entry],
                [first_ns],
            )
            for (entry, _, _), finding in distinct.items()
        ],
    )
    has_orphans = any(
        parent is None and analysed.rows[index].span.parent_span_id
        for index, parent in analysed.tree.parents.items()
    )
    is_pending = has_orphans and now_ns < analysed.settled_ns
    expires_ns = analysed.settled_ns if is_pending else math.inf
    return TraceTally(tally, first_ns, max(starts_ns), expires_ns, min(weights))


def _combined(members: Sequence[Problem]) -> Problem:
    if len(members) == 1:
        return members[0]
    typical = sorted(
        [e for e in members if e.weight] or members, key=lambda e: e.cost_ns
    )
    weights = np.cumsum([each.weight or each.analysed for each in typical])
    median = typical[int(weights.searchsorted(weights[-1] / 2, "right"))]
    count = sum(each.analysed for each in members)
    # Each time stands for an equal share of its member's requests.
    times = sorted(
        (t, e.analysed / len(e.times_ns)) for e in members for t in e.times_ns
    )
    ranks = np.arange(0, count, math.ceil(count / MAX_TIMES)) + 0.5
    chosen = np.cumsum([share for _, share in times]).searchsorted(ranks)
    return median._replace(
        analysed=count,
        weight=sum(each.weight for each in members),
        times_ns=[times[at][0] for at in chosen.tolist()],
    )
