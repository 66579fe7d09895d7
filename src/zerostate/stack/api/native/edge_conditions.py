"""TraceQL conditions for the spans behind the edges of the service graph."""

import re
from collections.abc import Iterable
from typing import Final

from zerostate.stack.selection.trace_sample import quoted
from zerostate.stack.store import CallMetrics, Connection
from zerostate.stack.store.aggregates.call_metrics import OTHER_PEERS
from zerostate.trace_analysis.conventions import PEER_KEYS, QUEUE

_MAX_PEERS: Final = 3
"""Keeps a query within the length limit of a URL."""

_DATABASE: Final = re.compile(r"([^/]*?)(?:://(/.*(?=/)|[^/]*))?(?:/(.*))?", re.DOTALL)
_ADDRESS: Final = re.compile(r"\[?(.*?)\]?(?::([0-9]+))?", re.DOTALL)


def edge_condition(edge: CallMetrics) -> str:
    """Return a condition for the spans that name an edge's topic or peers, or ``""``."""
    if edge.connection in (Connection.PUBLISH, Connection.CONSUME):
        is_sent = edge.connection == Connection.PUBLISH
        return _any_key(QUEUE, "=", quoted(edge.server if is_sent else edge.client))
    is_database = edge.connection == Connection.DATABASE
    return _any_of(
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
        terms.append(_any_of(_any_key(PEER_KEYS["database"], "=", v) for v in values))
    if address and (parts := _ADDRESS.fullmatch(address)):
        hosts = *PEER_KEYS["host"], *PEER_KEYS["ip"]
        at_host = _any_key(hosts, "=~", quoted(f"(?i){_escaped(parts[1])}"))
        if parts[2]:
            at_host = f"({at_host} && {_any_key(PEER_KEYS['port'], '=', parts[2])})"
        url = f"(?i)[a-z]+://([^/?#]*@)?{_escaped(address)}(:80|:443)?([/?#].*)?"
        at_url = _any_key(PEER_KEYS["authority"], "=~", quoted(url))
        terms.append(_any_of([at_host, at_url]))
    declared = _any_key(PEER_KEYS["service"], "=", quoted(peer))
    return _any_of([declared, f"({' && '.join(terms) or 'false'})"])


def _escaped(text: str) -> str:
    return re.sub(r"[\\^$.*+?()\[\]{}|]", r"\\\g<0>", text)


def _any_key(keys: Iterable[str], operator: str, value: str) -> str:
    return _any_of(f"span.{key} {operator} {value}" for key in keys)


def _any_of(conditions: Iterable[str]) -> str:
    terms = list(conditions)
    return f"({' || '.join(terms)})" if len(terms) > 1 else "".join(terms)
