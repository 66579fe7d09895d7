"""Service graph metrics: calls between services, aggregated per edge.

Each backend pairs spans and aggregates them into `EdgePart` rows; the tests' `call_reference`
defines how. `call_metrics` turns these into edges.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple, TypeAlias

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.aggregates.partial_minutes import split_query
from zerostate.stack.store.aggregates.span_metrics import Durations, MetricsQuery
from zerostate.stack.store.model.service_identity import Service

CALLERS: Final = (int(SpanKind.CLIENT), int(SpanKind.PRODUCER))
RECEIVERS: Final = (int(SpanKind.SERVER), int(SpanKind.CONSUMER))

LOOKBACK_MINUTES: Final = 60
"""How far before a query's range to search for the service behind a failing address."""

MAX_EXTERNAL_PEERS: Final = 100
"""Limit per client, because crawlers and webhook senders call thousands of hosts."""

OTHER_PEERS: Final = "(other peers)"

_GUILD_TOPICS: Final = ("zerostate/guild/", "zerostate/guilds/")
"""Prefixes of the task network's gossip topics, of which each task may create one."""


class Connection(IntEnum):
    REQUEST = 0
    """A span with a child in another service, or a client span for a service's address."""

    MESSAGING = 1
    """A call from a producer span or to a consumer span."""

    DATABASE = 2
    """A client span that names a database and has no child in another service."""

    EXTERNAL = 3
    """A client span that names a peer at which no service is known."""

    PUBLISH = 4
    """An edge from a producer span's service to its topic."""

    CONSUME = 5
    """An edge from a topic to a consumer span's service."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CallMetrics:
    """Aggregated calls on one service graph edge in one time step.

    Attributes:
        minute: The first minute of the step, since the Unix epoch.
        failed: The sampling weight of the calls in which either span has an error status.
        server_durations: Server-side latencies. They omit calls that an instrumented
            service did not report; for other peers they equal `client_durations`.
        peers: The `Peer.name` of the calls that no span received.
    """

    minute: int
    client: str
    server: str
    connection: Connection
    failed: float
    client_durations: Durations
    server_durations: Durations
    client_namespace: str = ""
    server_namespace: str = ""
    peers: tuple[str, ...] = ()

    @property
    def key(self) -> tuple[int, str, str, int]:
        """The grouping key within one pair of namespaces."""
        return self.minute, self.client, self.server, self.connection


class Side(IntEnum):
    CLIENT = 0
    SERVER = 1

    SIGHTING = 2
    """No measurement: records that a call to `EdgePart.peer` reached the server."""


class EdgePart(NamedTuple):
    """The durations at one side of an edge's failed or successful calls.

    `peer` is set for sightings, and for calls that `_with_known_servers` has attributed.
    """

    minute: int
    client: Service
    server: Service
    connection: int
    side: int
    failed: bool
    peer: str
    durations: Durations


def call_metrics(
    fetch: Callable[[MetricsQuery], Iterable[EdgePart]], query: MetricsQuery
) -> tuple[CallMetrics, ...]:
    """Return the edges for `query`; `fetch` returns all services' parts in a time range."""
    parts = _with_known_servers(list(_fetch_parts(fetch, query)))
    if query.first_minute and any(
        part.failed and part.connection == Connection.EXTERNAL for part in parts
    ):
        earlier = MetricsQuery(
            first_minute=max(0, query.first_minute - LOOKBACK_MINUTES),
            last_minute=query.first_minute - 1,
            apart_minutes=1,
        )
        parts += [part for part in fetch(earlier) if part.side == Side.SIGHTING]
        parts = _with_known_servers(parts)
    selected = [
        part
        for part in parts
        if part.side != Side.SIGHTING
        and _is_selected(part, query)
        and not _is_stand_in(part)
        and not _is_guild(part)
    ]
    groups: defaultdict[_EdgeKey, list[EdgePart]] = defaultdict(list)
    for part in _with_limited_peers(selected):
        client, server = part.client, part.server
        names = client.name, server.name
        namespaces = client.namespace, server.namespace
        groups[part.minute, *names, part.connection, *namespaces].append(part)
    return tuple(_edge(key, group) for key, group in sorted(groups.items()))


_EdgeKey: TypeAlias = tuple[int, str, str, int, str, str]


def _fetch_parts(
    fetch: Callable[[MetricsQuery], Iterable[EdgePart]], query: MetricsQuery
) -> Iterable[EdgePart]:
    if query.starts_ns is None:
        return fetch(query)
    return (
        part._replace(minute=query.step_of(part.minute))
        for each in split_query(query)
        for part in fetch(each)
    )


def _with_known_servers(parts: Sequence[EdgePart]) -> list[EdgePart]:
    """Attribute calls without a server span to the service seen at the same peer.

    The client's own sightings take precedence, because names such as ``localhost`` are
    relative. A peer with several services, such as a gateway, stays external.
    """
    servers: defaultdict[tuple[Service | str, str], set[Service]] = defaultdict(set)
    for part in parts:
        if part.side == Side.SIGHTING:
            servers[part.client, part.peer].add(part.server)
            servers[part.client.environment, part.peer].add(part.server)
    resolved = []
    for part in parts:
        known, peer = None, part.server.name
        if part.connection == Connection.EXTERNAL:
            known = servers.get((part.client, peer)) or servers.get(
                (part.client.environment, peer)
            )
        if known is None or len({server[:2] for server in known}) > 1:
            resolved.append(part)
        elif part.side == Side.CLIENT:
            resolved.append(
                part._replace(
                    server=min(known), connection=Connection.REQUEST, peer=peer
                )
            )
    return resolved


def _is_stand_in(part: EdgePart) -> bool:
    """Return whether a client span was recorded under the name of the peer that it calls.

    The edge from its parent's service already represents that call.
    """
    is_peer = part.connection in (Connection.DATABASE, Connection.EXTERNAL)
    return is_peer and part.client.name == part.server.name


def _is_guild(part: EdgePart) -> bool:
    """Return whether an end is a guild. The edges between peers represent its messages."""
    topics = {
        Connection.PUBLISH: part.server.name,
        Connection.CONSUME: part.client.name,
    }
    return topics.get(Connection(part.connection), "").startswith(_GUILD_TOPICS)


def _is_selected(part: EdgePart, query: MetricsQuery) -> bool:
    ends = part.client, part.server
    if part.connection not in (Connection.REQUEST, Connection.MESSAGING):
        # Databases, hosts and topics belong to the environment of the other end.
        environment = part.client.environment or part.server.environment
        return any(query.selects(end._replace(environment=environment)) for end in ends)
    return any(map(query.selects, ends))


def _with_limited_peers(parts: Sequence[EdgePart]) -> Iterable[EdgePart]:
    """Merge each client's least called external peers into `OTHER_PEERS`."""
    calls: defaultdict[Service, Counter[Service]] = defaultdict(Counter)
    for part in parts:
        if part.connection == Connection.EXTERNAL:
            calls[part.client][part.server] += part.durations.span_count
    rare = {
        (client, peer)
        for client, peers in calls.items()
        for peer in sorted(peers, key=lambda p: (-peers[p], p))[MAX_EXTERNAL_PEERS:]
    }
    return (
        part._replace(server=Service(OTHER_PEERS))
        if part.connection == Connection.EXTERNAL and (part.client, part.server) in rare
        else part
        for part in parts
    )


def _edge(key: _EdgeKey, parts: Sequence[EdgePart]) -> CallMetrics:
    minute, client, server, connection, client_namespace, server_namespace = key
    at_client = [part for part in parts if part.side == Side.CLIENT]
    at_server = [part for part in parts if part.side == Side.SERVER]
    peers = {part.peer for part in at_client if part.peer}
    if connection in (Connection.DATABASE, Connection.EXTERNAL):
        peers = {server}
    return CallMetrics(
        minute=minute,
        client=client,
        server=server,
        connection=Connection(connection),
        failed=sum(part.durations.weight for part in at_client if part.failed),
        client_durations=Durations.union(part.durations for part in at_client),
        server_durations=Durations.union(part.durations for part in at_server),
        client_namespace=client_namespace,
        server_namespace=server_namespace,
        peers=tuple(sorted(peers)),
    )
