"""TraceQL queries for the requests that an incident affected.

No condition on spans separates them from those of another fault on the same route, or finds
one that a retry saved. The queries therefore list the stored ids of their traces.
"""

from collections.abc import Sequence
from math import ceil, floor
from typing import Final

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
from zerostate.trace_analysis.reading.query_text import any_of
from zerostate.units import NS_PER_S

_STARTS_WORK: Final = '(kind != client || span:parentID = "")'
"""A client span may have the name of the request that it forwards, or be a job itself."""

ID_MARGIN_S: Final = 300
"""A request may start long before it suffers, and a frozen callee serves it long after."""

_MARGIN_S: Final = 1
"""Without ids, a wider range would find more unrelated requests."""

_ROUNDING_RATIO: Final = 0.999
"""Stored durations have single precision."""

_NO_IDS: Final = (
    "No trace ids are stored for this incident, so the query may find other"
    " requests of the same operation and period."
)


def affected_traces(
    incident: Incident, impact: OperationImpact, end_s: float
) -> AffectedTraces:
    """Return the queries for one of `Incident.operations`, in an incident that lasts until `end_s`."""
    parts = [
        each
        for episode in incident.counted
        for each in episode.operations
        if each[:3] == impact[:3]
    ]
    affected = [low for each in parts for low in each.traces][:MAX_TRACES]
    failed = [low for each in parts for low in each.failed_traces][:MAX_TRACES]
    service = Scope.of_service(impact.service, incident.main.environment)
    scope = service.of_operation(impact.operation)
    margin_s = ID_MARGIN_S if affected else _MARGIN_S
    stored = service.where(may_name(impact.operation), _STARTS_WORK)
    queries = AffectedTraces(
        all=scope.spans(in_traces(affected)),
        # A proxy's own spans do not show the operation of its backend.
        condition=(scope if impact.proxy_operation else stored).condition,
        startUnixSeconds=floor(incident.start_s - margin_s),
        endUnixSeconds=ceil(end_s + margin_s),
    )
    if failed:
        queries["failed"] = scope.spans(in_traces(failed))
    elif impact.failed:
        queries["failed"] = scope.spans(_failure(incident))
    if impact.failed and impact.failed == impact.affected:
        queries["all"] = queries["failed"]
    counts = ("all", affected, impact.affected), ("failed", failed, impact.failed)
    inexact = {key: _caveat(ids) for key, ids, count in counts if len(ids) < count}
    if inexact:
        queries["inexact"] = inexact
    # With only some of the ids, a comparison would take the other requests for healthy.
    traces = "" if "all" in inexact else in_traces(affected)
    # The symptoms exclude the retry that succeeded in the same trace.
    symptoms = _symptoms(incident, parts)
    selection = " && ".join(filter(None, [symptoms, traces]))
    if selection:
        queries["selection"] = selection
    return queries


def in_traces(lows: Sequence[int]) -> str:
    """Return the condition for the traces whose ids have these lower halves, if any."""
    choices = "|".join(f"{low:016x}" for low in dict.fromkeys(lows))
    return f'trace:id =~ ".*({choices})"' if lows else ""


def _caveat(ids: Sequence[int]) -> str:
    return (
        f"The query finds the traces of only {len(ids):,} of these requests."
        if ids
        else _NO_IDS
    )


def _failure(incident: Incident) -> str:
    if incident.main.effect is Effect.REJECTING:
        return any_of([FAILED_SPAN, REJECTED_SPAN])
    return FAILED_SPAN


def _symptoms(incident: Incident, parts: Sequence[OperationImpact]) -> str:
    """Return a condition for the requests whose own span shows harm, or nothing."""
    main = incident.main
    terms = [_failure(incident)] if any(each.failed for each in parts) else []
    times_s = [each.shortest_s for each in parts if each.shortest_s]
    # The span of a message that waited in a queue is like any other.
    if (
        times_s
        and main.effect in DELAYS
        and main.track.series.signal is not Signal.QUEUE
    ):
        terms.append(f"duration >= {int(min(times_s) * _ROUNDING_RATIO * NS_PER_S)}ns")
    return any_of(terms)
