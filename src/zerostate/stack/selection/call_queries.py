"""TraceQL queries for the calls behind the edges of the service graph."""

import re
from collections.abc import Iterable
from typing import Final

from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection.request_queries import (
    FAILED,
    FAILED_SPAN,
    MARKED,
    REJECTED,
    REJECTED_SPAN,
    Scope,
    union_of,
    with_caveat,
)
from zerostate.stack.selection.schemas import TraceQueries
from zerostate.stack.store import CallMetrics, Connection
from zerostate.stack.store.aggregates.call_metrics import OTHER_PEERS
from zerostate.trace_analysis.reading.query_text import any_of, escaped, quoted
from zerostate.trace_analysis.reading.tables.conventions import PEER_KEYS, QUEUE
from zerostate.trace_analysis.reading.work import WorkOutcome

_MAX_PEERS: Final = 3
"""Keeps a query within the length limit of a URL."""

_DATABASE: Final = re.compile(r"([^/]*?)(?:://(/.*(?=/)|[^/]*))?(?:/(.*))?", re.DOTALL)
_ADDRESS: Final = re.compile(r"\[?(.*?)\]?(?::([0-9]+))?", re.DOTALL)

_UNLISTED_PEERS: Final = "The query cannot list all addresses of the callee, so it may miss calls or find others."


def call_queries(
    edge: CallMetrics,
    client: Scope,
    server: Scope,
    *,
    has_failures: bool,
    has_rejections: bool,
) -> TraceQueries:
    """Return the queries for the calls of an edge, given the services at its ends."""
    if edge.connection in (Connection.REQUEST, Connection.MESSAGING):
        calls, failed, rejected = _between_services(edge, client, server)
    else:
        calls, failed, rejected = _with_one_end(edge, client, server)
    queries = TraceQueries(all=calls)
    if has_failures:
        queries["failed"] = failed
    if has_rejections:
        queries["rejected"] = rejected
    is_cut = len(edge.peers) > _MAX_PEERS or OTHER_PEERS in edge.peers
    return with_caveat(queries, _UNLISTED_PEERS if is_cut else "")


def _with_one_end(
    edge: CallMetrics, client: Scope, server: Scope
) -> tuple[str, str, str]:
    """Return the queries for all, the failed and the rejected calls to a peer or a topic."""
    failed = MARKED
    match edge.connection:
        case Connection.PUBLISH:
            scope = client.of_kind(SpanKind.PRODUCER)
        case Connection.CONSUME:
            scope = server.of_kind(SpanKind.CONSUMER)
        case _:
            scope, failed = client.of_kind(SpanKind.CLIENT), FAILED_SPAN
    scope = scope.where(edge_condition(edge))
    return scope.spans(), scope.spans(failed), scope.spans(REJECTED_SPAN)


def _between_services(
    edge: CallMetrics, client: Scope, server: Scope
) -> tuple[str, str, str]:
    """Like `_with_one_end`. A call has the outcome of its request, unless only the call failed."""
    is_message = edge.connection == Connection.MESSAGING
    sending = client.of_kind(SpanKind.PRODUCER if is_message else SpanKind.CLIENT)
    # Only within one service, or to tell requests from messages, do the span kinds matter.
    parents = client.spans("" if is_message else "kind != producer")
    received = server
    if (edge.client, edge.client_namespace) == (edge.server, edge.server_namespace):
        parents = sending.spans()
        received = server.where("work:kind != nil")
    succeeded = received.spans(f"work:outcome = {WorkOutcome.SUCCEEDED}")
    calls = [f"{parents} > {received.spans()}"]
    failures = [
        f"{parents} > {received.spans(FAILED)}",
        f"{succeeded} < {sending.spans(FAILED_SPAN)}",
    ]
    rejections = [
        f"{parents} > {received.spans(REJECTED)}",
        f"{succeeded} < {sending.spans(REJECTED_SPAN)}",
    ]
    if condition := edge_condition(edge):
        to_peers = client.of_kind(SpanKind.CLIENT).where(condition)
        calls.append(to_peers.spans())
        failures.append(f"{received.spans()} !< {to_peers.spans(FAILED_SPAN)}")
    return union_of(calls), union_of(failures), union_of(rejections)


def edge_condition(edge: CallMetrics) -> str:
    """Return a condition for the spans that name an edge's topic or peers, or ``""``."""
    if edge.connection in (Connection.PUBLISH, Connection.CONSUME):
        is_sent = edge.connection == Connection.PUBLISH
        return _any_key(QUEUE, "=", quoted(edge.server if is_sent else edge.client))
    is_database = edge.connection == Connection.DATABASE
    return any_of(
        _peer_condition(peer, is_database=is_database)
        for peer in edge.peers[:_MAX_PEERS]
        if peer != OTHER_PEERS
    )


def _peer_condition(peer: str, *, is_database: bool) -> str:
    """Invert `Peer.name`."""
    system, address, database = "", peer, ""
    if is_database and (parts := _DATABASE.fullmatch(peer)):
        system, address, database = parts.groups("")
    terms = []
    if system and not (system == "db" and address):
        # A name without separators can be the system or the database.
        others = PEER_KEYS["database"] if system == peer else ()
        terms.append(_any_key((*PEER_KEYS["system"], *others), "=", quoted(system)))
    if database:
        values = [quoted(database), *re.findall(r"\A[0-9]{1,18}\Z", database)]
        terms.append(any_of(_any_key(PEER_KEYS["database"], "=", v) for v in values))
    if address and (parts := _ADDRESS.fullmatch(address)):
        hosts = *PEER_KEYS["host"], *PEER_KEYS["ip"]
        ports = PEER_KEYS["port"]
        if is_database:
            hosts += PEER_KEYS["database_host"]
            ports += PEER_KEYS["database_port"]
        at_host = _any_key(hosts, "=~", quoted(f"(?i){escaped(parts[1])}"))
        if parts[2]:
            at_host = f"({at_host} && {_any_key(ports, '=', parts[2])})"
        url = f"(?i)[a-z]+://([^/?#]*@)?{escaped(address)}(:80|:443)?([/?#].*)?"
        at_url = _any_key(PEER_KEYS["authority"], "=~", quoted(url))
        terms.append(any_of([at_host, at_url]))
    declared = _any_key(PEER_KEYS["service"], "=", quoted(peer))
    return any_of([declared, f"({' && '.join(terms) or 'false'})"])


def _any_key(keys: Iterable[str], operator: str, value: str) -> str:
    return any_of(f"span.{key} {operator} {value}" for key in keys)
