"""TraceQL queries for the requests that an incident affected.

They select by operation, time and symptom, which covers any number of requests. No such
condition excludes another fault on the same route, or singles out a request that a retry saved,
so the ids of the traces replace it if they are few enough for a link.
"""

from collections.abc import Iterable, Sequence
from math import ceil, floor
from typing import Final, NamedTuple

from zerostate.stack.selection.request_queries import (
    FAILED_SPAN,
    REJECTED_SPAN,
    Scope,
)
from zerostate.stack.selection.schemas import AffectedTraces
from zerostate.trace_analysis.incidents.grouping.affected import (
    MAX_TRACES,
    OperationImpact,
)
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, Effect
from zerostate.trace_analysis.reading.named_spans import may_name
from zerostate.trace_analysis.reading.query_text import all_of, any_of
from zerostate.units import NS_PER_S

_STARTS_WORK: Final = '(kind != client || span:parentID = "")'
"""A client span may have the name of the request that it forwards, or be a job itself."""

ID_MARGIN_S: Final = 300
"""A request may start long before it suffers, and a frozen callee serves it long after."""

_MARGIN_S: Final = 1
"""Without ids, a wider range would find more unrelated requests."""

_ROUNDING_RATIO: Final = 0.999
"""Stored durations have single precision."""

_BY_SYMPTOM: Final = (
    "The query selects requests by their operation, time and symptom, so it may also"
    " find those of another fault."
)


class Selector(NamedTuple):
    """A condition for some requests of an operation, and the number of ids that it lists."""

    condition: str
    listed: int = 0


class UserRequests(NamedTuple):
    """The conditions for the user requests of an incident, which start in `range_s`.

    Attributes:
        failed: It is empty if none have failed.
    """

    affected: str
    failed: str
    range_s: tuple[int, int]


def affected_traces(
    incident: Incident, impact: OperationImpact, end_s: float
) -> AffectedTraces:
    """Return the queries for one of `Incident.operations`, in an incident that lasts until `end_s`."""
    affected, failed = _selectors(incident, impact, MAX_TRACES)
    service = Scope.of_service(impact.service, incident.main.environment)
    scope = service.of_operation(impact.operation)
    stored = service.where(may_name(impact.operation), _STARTS_WORK)
    start_s, end_s = _range_s(incident, end_s, [affected])
    queries = AffectedTraces(
        all=scope.spans(affected.condition),
        # A proxy's own spans do not show the operation of its backend.
        condition=(scope if impact.proxy_operation else stored).condition,
        startUnixSeconds=start_s,
        endUnixSeconds=end_s,
    )
    if impact.failed:
        queries["failed"] = scope.spans(failed.condition)
    counts = ("all", affected, impact.affected), ("failed", failed, impact.failed)
    if inexact := {key: _caveat(e) for key, e, count in counts if e.listed < count}:
        queries["inexact"] = inexact
    # The symptoms exclude the retry that succeeded in the same trace.
    terms = [_symptoms(incident, _parts(incident, impact))]
    terms += [affected.condition] if affected.listed else []
    if selection := all_of(filter(None, terms)):
        queries["selection"] = selection
    return queries


def user_requests(
    incident: Incident, end_s: float, *, with_ids: bool = True
) -> UserRequests:
    """Return the conditions for all entry operations. Those without ids fit into a link."""
    max_ids = MAX_TRACES if with_ids else 0
    affected, failed, selectors = [], [], []
    for impact in (each for each in incident.operations if each.is_entry):
        service = Scope.of_service(impact.service, incident.main.environment)
        scope = service.of_operation(impact.operation)
        of_affected, of_failed = _selectors(incident, impact, max_ids)
        selectors.append(of_affected)
        affected.append(f"({scope.where(of_affected.condition).condition})")
        if impact.failed:
            failed.append(f"({scope.where(of_failed.condition).condition})")
    return UserRequests(
        any_of(affected), any_of(failed), _range_s(incident, end_s, selectors)
    )


def in_traces(lows: Sequence[int]) -> str:
    """Return the condition for the traces whose ids have these lower halves."""
    choices = "|".join(f"{low:016x}" for low in dict.fromkeys(lows))
    return f'trace:id =~ ".*({choices})"'


def _parts(incident: Incident, impact: OperationImpact) -> list[OperationImpact]:
    own = (each for episode in incident.counted for each in episode.operations)
    return [each for each in own if each[:3] == impact[:3]]


def _selectors(
    incident: Incident, impact: OperationImpact, max_ids: int
) -> tuple[Selector, Selector]:
    """Return the selectors of the affected and of the failed requests."""
    parts = _parts(incident, impact)
    # Otherwise the incident has outlasted the spans that were read.
    is_read = impact.affected <= sum(each.affected for each in parts)

    def selector(ids: Sequence[int], count: int, symptom: str) -> Selector:
        # Under sampling, there are fewer ids than requests.
        has_all = len(ids) == count or len(ids) < max_ids
        if is_read and has_all and 0 < len(ids) <= max_ids:
            return Selector(in_traces(ids), len(ids))
        return Selector(symptom)

    failed_ids = [low for each in parts for low in each.failed_traces]
    failed = selector(failed_ids, impact.failed, _failure(incident))
    if impact.failed == impact.affected:
        return failed, failed
    slow = _slow(parts)
    symptom = any_of([_failure(incident), slow]) if impact.failed and slow else slow
    ids = [low for each in parts for low in each.traces]
    return selector(ids, impact.affected, symptom), failed


def _range_s(
    incident: Incident, end_s: float, selectors: Iterable[Selector]
) -> tuple[int, int]:
    margin_s = ID_MARGIN_S if all(each.listed for each in selectors) else _MARGIN_S
    return max(0, floor(incident.start_s - margin_s)), ceil(end_s + margin_s)


def _caveat(selector: Selector) -> str:
    if selector.listed:
        return (
            f"The query finds the traces of only {selector.listed:,} of these requests."
        )
    return _BY_SYMPTOM


def _failure(incident: Incident) -> str:
    if incident.main.effect is Effect.REJECTING:
        return any_of([FAILED_SPAN, REJECTED_SPAN])
    return FAILED_SPAN


def _slow(parts: Sequence[OperationImpact]) -> str:
    """Return a condition for the affected requests that did not fail, or nothing."""
    if times_s := [each.shortest_s for each in parts if each.shortest_s]:
        return f"duration >= {int(min(times_s) * _ROUNDING_RATIO * NS_PER_S)}ns"
    return ""


def _symptoms(incident: Incident, parts: Sequence[OperationImpact]) -> str:
    """Return a condition for the requests whose own span shows harm, or nothing."""
    main = incident.main
    terms = [_failure(incident)] if any(each.failed for each in parts) else []
    # The span of a message that waited in a queue is like any other.
    if main.effect in DELAYS and main.track.series.signal is not Signal.QUEUE:
        terms.append(_slow(parts))
    return any_of(filter(None, terms))
