"""The reference implementation of span pairing, which defines the service graph."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.aggregates.call_metrics import (
    CALLERS,
    RECEIVERS,
    Connection,
    EdgePart,
    Side,
)
from zerostate.stack.store.aggregates.span_metrics import (
    MAX_DURATION_NS,
    Durations,
    MetricsQuery,
)
from zerostate.stack.store.model.records import StoredSpan
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.model.shared_ids import separate_shared_ids
from zerostate.trace_analysis.reading.call_peers import Peer
from zerostate.trace_analysis.reading.calls import (
    TimedCall,
    duplicate_calls,
    is_driver_step,
    queue_of,
)


class _End(NamedTuple):
    id: bytes
    parent_id: bytes
    service: Service
    kind: int
    start_ns: int
    length_ns: int
    failed: bool
    weight: float
    peer: Peer
    topic: str
    scope: str


class _Call(NamedTuple):
    """A call, with the spans that measure it at the client and at the server."""

    client: Service
    server: Service
    connection: Connection
    at_client: _End
    at_server: _End
    weight: float
    peer: str = ""


def edge_parts(
    traces: Iterable[Iterable[StoredSpan]], query: MetricsQuery
) -> Iterator[EdgePart]:
    """Yield the parts of each call in complete `traces` within the range of `query`."""
    for trace in traces:
        for call in _calls([_end(row) for row in separate_shared_ids(trace)]):
            minute = query.point_of(call.at_client.start_ns)
            if minute is None:
                continue
            edge = minute, call.client, call.server, call.connection
            failed = call.at_client.failed or call.at_server.failed
            for side, end in enumerate((call.at_client, call.at_server)):
                durations = Durations.of([end.length_ns], [call.weight])
                yield EdgePart(*edge, side, failed, "", durations)
            if call.peer:
                yield EdgePart(*edge, Side.SIGHTING, failed, call.peer, Durations())


def _end(row: StoredSpan) -> _End:
    span, attributes = row.span, dict(row.span.attributes)
    failed = span.status.code == StatusCode.ERROR
    peer = Peer.of(attributes) if span.kind == SpanKind.CLIENT else Peer()
    if peer.is_database and is_driver_step(span.name) and not failed:
        # Pools record a connection before every query. Only a failure replaces the query.
        peer = Peer()
    return _End(
        span.span_id,
        span.parent_span_id,
        Service.of(row.origin.resource),
        span.kind,
        span.start_ns,
        min(span.duration_ns, MAX_DURATION_NS),
        failed,
        weight_of(span.trace_state),
        peer,
        queue_of(attributes),
        row.origin.scope.name,
    )


def _calls(ends: Sequence[_End]) -> Iterator[_Call]:
    by_id = {end.id: end for end in ends}
    children: defaultdict[bytes, list[_End]] = defaultdict(list)
    has_callee = set()
    for end in ends:
        children[end.parent_id].append(end)
        parent = by_id.get(end.parent_id)
        if parent and (
            parent.service[:2] != end.service[:2]
            or (parent.kind in CALLERS and end.kind in RECEIVERS)
        ):
            has_callee.add(parent.id)
            yield _between(parent, end)

    duplicates = duplicate_calls(
        TimedCall(
            e.start_ns,
            e.start_ns + e.length_ns,
            e.scope,
            (e.parent_id, e.peer.name),
            e.id,
        )
        for e in ends
        if e.peer.is_database and e.parent_id
    )

    def is_covered(end: _End) -> bool:
        """Return whether another span already represents the call."""
        parent = by_id.get(end.parent_id)
        if parent and parent.peer.is_database and not end.peer.is_database:
            return True
        return end.id in duplicates or any(
            child.peer.is_database >= end.peer.is_database
            if child.peer.name
            else child.id in has_callee
            for child in children[end.id]
        )

    for end in ends:
        own, topic, alone = end.service, Service(end.topic), (end, end, end.weight)
        if end.peer.name and end.id not in has_callee and not is_covered(end):
            kind = Connection.DATABASE if end.peer.is_database else Connection.EXTERNAL
            yield _Call(own, Service(end.peer.name), kind, *alone)
        elif end.topic and end.kind == SpanKind.PRODUCER:
            # A wrapper and its client library may both record one message.
            if all(child.kind != SpanKind.PRODUCER for child in children[end.id]):
                yield _Call(own, topic, Connection.PUBLISH, *alone)
        elif end.topic and end.kind == SpanKind.CONSUMER:
            yield _Call(topic, own, Connection.CONSUME, *alone)


def _between(parent: _End, child: _End) -> _Call:
    is_caller = parent.kind in CALLERS
    is_message = parent.kind == SpanKind.PRODUCER or (
        not is_caller and child.kind == SpanKind.CONSUMER
    )
    return _Call(
        parent.service,
        child.service,
        Connection.MESSAGING if is_message else Connection.REQUEST,
        # Any other parent also measures unrelated work.
        parent if is_caller else child,
        child,
        # A span that names its peer counts even if its child was not sampled.
        parent.weight if parent.peer.name else max(parent.weight, child.weight),
        parent.peer.name,
    )
