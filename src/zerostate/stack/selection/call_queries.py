"""TraceQL queries for the calls behind the edges of the service graph."""

import re
from collections.abc import Iterable
from typing import Final

from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection.request_queries import (
    MARKED,
    SERVED,
    Contents,
    Scope,
    failed_query,
    union_of,
    with_caveats,
)
from zerostate.stack.selection.schemas import TraceQueries
from zerostate.stack.selection.trace_sample import quoted
from zerostate.stack.store import CallMetrics, Connection
from zerostate.stack.store.aggregates.call_metrics import OTHER_PEERS
from zerostate.trace_analysis.reading import conditions as senders
from zerostate.trace_analysis.reading.query_text import any_of, escaped
from zerostate.trace_analysis.reading.tables.conventions import PEER_KEYS, QUEUE

_MAX_PEERS: Final = 3
"""Keeps a query within the length limit of a URL."""

_DATABASE: Final = re.compile(r"([^/]*?)(?:://(/.*(?=/)|[^/]*))?(?:/(.*))?", re.DOTALL)
_ADDRESS: Final = re.compile(r"\[?(.*?)\]?(?::([0-9]+))?", re.DOTALL)

_UNLISTED_PEERS: Final = "The query cannot list all addresses of the callee, so it may miss calls or find others."


def call_queries(
    edge: CallMetrics, client: Scope, server: Scope, contents: Contents
) -> TraceQueries:
    """Return the queries for the calls of an edge, given the services at its ends."""
    is_cut = len(edge.peers) > _MAX_PEERS or OTHER_PEERS in edge.peers
    caveat = _UNLISTED_PEERS if is_cut else ""
    match edge.connection:
        case Connection.REQUEST | Connection.MESSAGING:
            queries = _between_services(edge, client, server, contents)
            return with_caveats(queries, contents, caveat)
        case Connection.PUBLISH:
            scope = client.of_kind(SpanKind.PRODUCER)
        case Connection.CONSUME:
            scope = server.of_kind(SpanKind.CONSUMER)
        case _:
            scope = client.of_kind(SpanKind.CLIENT)
    scope = scope.where(edge_condition(edge), caveat=caveat)
    queries = TraceQueries(all=scope.spans())
    if contents.has_failures:
        queries["failed"] = scope.spans(_failed_call(contents))
    return with_caveats(queries, contents, caveat)


def _failed_call(contents: Contents) -> str:
    failed = MARKED
    if contents.has_implied_failures:
        failed = any_of([MARKED, senders.failed_call()])
    if contents.has_withdrawals:
        return f"{failed} && !{senders.withdrawn()}"
    return failed


def _between_services(
    edge: CallMetrics, client: Scope, server: Scope, contents: Contents
) -> TraceQueries:
    is_message = edge.connection == Connection.MESSAGING
    sending = client.of_kind(SpanKind.PRODUCER if is_message else SpanKind.CLIENT)
    # Only within one service, or to tell requests from messages, do the span kinds matter.
    parents = client.spans("" if is_message else "kind != producer")
    received = server
    if (edge.client, edge.client_namespace) == (edge.server, edge.server_namespace):
        parents = sending.spans()
        received = server.where(SERVED)
    accepted = received.spans(
        f"!{contents.rejected}" if contents.has_rejections else ""
    )
    calls = [f"{parents} > {received.spans()}"]
    failures = [
        f"{parents} > ({failed_query(received, contents)})",
        f"{sending.spans(_failed_call(contents))} > {accepted}",
    ]
    if condition := edge_condition(edge):
        to_peers = client.of_kind(SpanKind.CLIENT).where(condition)
        calls.append(to_peers.spans())
        marked = to_peers.spans(_failed_call(contents))
        failures.append(
            f"{received.spans()} !< {marked}" if contents.has_rejections else marked
        )
    queries = TraceQueries(all=union_of(calls))
    if contents.has_failures:
        queries["failed"] = union_of(failures)
    if contents.has_rejections:
        withdrawn = [senders.withdrawn()] if contents.has_withdrawals else []
        rejected = server.spans(any_of([contents.rejected, *withdrawn]))
        left = (f"{sending.spans(each)} > {received.spans()}" for each in withdrawn)
        queries["rejected"] = union_of([f"{parents} >> {rejected}", *left])
    return queries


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
        at_host = _any_key(hosts, "=~", quoted(f"(?i){escaped(parts[1])}"))
        if parts[2]:
            at_host = f"({at_host} && {_any_key(PEER_KEYS['port'], '=', parts[2])})"
        url = f"(?i)[a-z]+://([^/?#]*@)?{escaped(address)}(:80|:443)?([/?#].*)?"
        at_url = _any_key(PEER_KEYS["authority"], "=~", quoted(url))
        terms.append(any_of([at_host, at_url]))
    declared = _any_key(PEER_KEYS["service"], "=", quoted(peer))
    return any_of([declared, f"({' && '.join(terms) or 'false'})"])


def _any_key(keys: Iterable[str], operator: str, value: str) -> str:
    return any_of(f"span.{key} {operator} {value}" for key in keys)
