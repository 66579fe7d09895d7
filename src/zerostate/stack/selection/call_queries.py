"""TraceQL queries for the calls behind the edges of the service graph."""

import re
from collections.abc import Iterable
from typing import Final, final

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
from zerostate.trace_analysis.reading.work import WorkKind, WorkOutcome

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
        between = _CallsBetweenServices(edge, client, server)
        calls, failed, rejected = between.all(), between.failed(), between.rejected()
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
            scope = server.of_kind(SpanKind.CONSUMER).of_work(WorkKind.REQUEST)
            failed = FAILED
        case _:
            scope, failed = client.of_kind(SpanKind.CLIENT), FAILED_SPAN
    scope = scope.where(edge_condition(edge))
    return scope.spans(), scope.spans(failed), scope.spans(REJECTED_SPAN)


@final
class _CallsBetweenServices:
    """The queries for the requests or messages that one service sends to another.

    A call has the outcome of the callee's span. If that succeeded or is missing, the
    caller's span decides.
    """

    def __init__(self, edge: CallMetrics, client: Scope, server: Scope) -> None:
        is_message = edge.connection == Connection.MESSAGING
        kind = SpanKind.PRODUCER if is_message else SpanKind.CLIENT
        self._is_message, self._sent = is_message, client.of_kind(kind)
        # Only within one service, or to tell requests from messages, do the span kinds matter.
        if (edge.client, edge.client_namespace) == (edge.server, edge.server_namespace):
            self._parents = self._sent
            self._received = server.where("work:kind != nil")
        else:
            self._parents = client if is_message else client.where("kind != producer")
            self._received = server
        # A call that the callee has not recorded can be found only by its address.
        address = edge_condition(edge)
        self._sent_to_address = (
            client.of_kind(SpanKind.CLIENT).where(address) if address else None
        )

    def all(self) -> str:
        """Return a query for one span of each call: the one whose duration the edge shows."""
        if self._is_message:
            return self._by_callee()
        queries = [f"{self._received.spans()} < {self._sent.spans()}"]
        if self._parents != self._sent:
            # Any other parent also measures unrelated work.
            others = self._parents.spans("kind != client")
            queries.append(f"{others} > {self._received.spans()}")
        if self._sent_to_address:
            queries.append(self._sent_to_address.spans())
        return union_of(queries)

    def failed(self) -> str:
        queries = [self._by_callee(FAILED), self._by_caller(FAILED_SPAN)]
        if self._sent_to_address:
            failed_calls = self._sent_to_address.spans(FAILED_SPAN)
            queries.append(f"{self._received.spans()} !< {failed_calls}")
        return union_of(queries)

    def rejected(self) -> str:
        return union_of([self._by_callee(REJECTED), self._by_caller(REJECTED_SPAN)])

    def _by_callee(self, *terms: str) -> str:
        """Return a query for the callee's spans that match `terms`."""
        return f"{self._parents.spans()} > {self._received.spans(*terms)}"

    def _by_caller(self, term: str) -> str:
        """Return a query for the caller's spans that match `term` although the callee succeeded."""
        succeeded = self._received.spans(f"work:outcome = {WorkOutcome.SUCCEEDED}")
        return f"{succeeded} < {self._sent.spans(term)}"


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
