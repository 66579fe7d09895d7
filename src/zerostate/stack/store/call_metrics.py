"""Service graph metrics: calls between services, aggregated per edge."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from itertools import chain
from typing import Final, TypeAlias

from zerostate.stack.otlp import Span, SpanKind, StatusCode
from zerostate.stack.store.records import StoredSpan
from zerostate.stack.store.shared_ids import separate_shared_ids
from zerostate.stack.store.span_metrics import (
    MAX_DURATION_NS,
    Durations,
    MetricsQuery,
)

CALLERS: Final = (int(SpanKind.CLIENT), int(SpanKind.PRODUCER))
RECEIVERS: Final = (int(SpanKind.SERVER), int(SpanKind.CONSUMER))

DATABASE_KEYS: Final = ("db.namespace", "db.name", "db.system.name", "db.system")
"""Client span attributes that name the target database, in order of precedence."""

EXTERNAL_KEY: Final = "peer.service"

TOPIC_KEYS: Final = ("messaging.destination.name", "messaging.destination")
"""Messaging span attributes that name the topic or queue, in order of precedence."""


class Connection(IntEnum):
    REQUEST = 0
    """A client span with a child server span."""

    MESSAGING = 1
    """A producer span with a child consumer span."""

    DATABASE = 2
    """A client span that names a database. Databases are assumed not to emit spans."""

    EXTERNAL = 3
    """A client span that names a remote service and has no server span."""

    PUBLISH = 4
    """An edge from a producer span's service to its topic."""

    CONSUME = 5
    """An edge from a topic to a consumer span's service."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CallMetrics:
    """Aggregated calls on one service graph edge in one time step.

    Attributes:
        minute: The first minute of the step, since the Unix epoch.
        failed: The number of calls in which either span has an error status.
        server_durations: Server-side latencies, or client-side if there is no server span.
    """

    minute: int
    client: str
    server: str
    connection: Connection
    failed: int
    client_durations: Durations
    server_durations: Durations

    @property
    def key(self) -> tuple[int, str, str, int]:
        """The grouping key, which is also the sort key."""
        return self.minute, self.client, self.server, self.connection


def _peer_of(span: Span) -> tuple[str, Connection]:
    """Return the name and type of a client span's peer; the name is empty if unknown."""
    attributes = {
        key: value
        for key, value in span.attributes
        if isinstance(value, str) and span.kind == SpanKind.CLIENT
    }
    for key in DATABASE_KEYS:
        if name := attributes.get(key):
            return name, Connection.DATABASE
    return attributes.get(EXTERNAL_KEY, ""), Connection.EXTERNAL


def _topic_of(span: Span) -> str:
    attributes = dict(span.attributes)
    values = (attributes.get(key) for key in TOPIC_KEYS)
    return next((value for value in values if value and isinstance(value, str)), "")


_Call: TypeAlias = tuple[str, str, Connection, StoredSpan, StoredSpan]
"""Client name, server name, edge type, caller span and receiver span."""


def _calls_of(spans: Sequence[StoredSpan]) -> Iterator[_Call]:
    """Yield the calls between services in a trace."""
    callers = {row.span.span_id: row for row in spans if row.span.kind in CALLERS}
    peers = {key: _peer_of(caller.span) for key, caller in callers.items()}
    paired = set()
    for row in spans:
        parent = row.span.parent_span_id
        if row.span.kind not in RECEIVERS or parent not in callers:
            continue
        caller = callers[parent]
        if peers[parent][1] != Connection.DATABASE:
            paired.add(parent)
            is_message = caller.span.kind == SpanKind.PRODUCER
            kind = Connection.MESSAGING if is_message else Connection.REQUEST
            names = caller.origin.service_name, row.origin.service_name
            yield *names, kind, caller, row
    for span_id, (name, connection) in peers.items():
        if name and span_id not in paired:
            caller = callers[span_id]
            yield caller.origin.service_name, name, connection, caller, caller


def _through_topics(spans: Iterable[StoredSpan]) -> Iterator[_Call]:
    """Yield the edges to and from topics."""
    for row in spans:
        service, topic = row.origin.service_name, _topic_of(row.span)
        if topic and row.span.kind == SpanKind.PRODUCER:
            yield service, topic, Connection.PUBLISH, row, row
        elif topic and row.span.kind == SpanKind.CONSUMER:
            yield topic, service, Connection.CONSUME, row, row


def call_metrics(
    traces: Iterable[Iterable[StoredSpan]], query: MetricsQuery
) -> tuple[CallMetrics, ...]:
    """Aggregate the calls in complete `traces`. This is the reference implementation."""
    groups: defaultdict[tuple[int, str, str, Connection], list[tuple[bool, int, int]]]
    groups = defaultdict(list)
    for trace in traces:
        spans = separate_shared_ids(trace)
        for client, server, connection, caller, receiver in chain(
            _calls_of(spans), _through_topics(spans)
        ):
            minute = query.point_of(caller.span.start_ns)
            if minute is not None and query.service in (None, client, server):
                ends = caller.span, receiver.span
                failed = any(span.status.code == StatusCode.ERROR for span in ends)
                durations = [min(span.duration_ns, MAX_DURATION_NS) for span in ends]
                key = minute, client, server, connection
                groups[key].append((failed, durations[0], durations[1]))
    return tuple(
        CallMetrics(
            minute=minute,
            client=client,
            server=server,
            connection=connection,
            failed=sum(failed for failed, _, _ in calls),
            client_durations=Durations.of(duration_ns for _, duration_ns, _ in calls),
            server_durations=Durations.of(duration_ns for _, _, duration_ns in calls),
        )
        for (minute, client, server, connection), calls in sorted(groups.items())
    )
