"""Who was connected with whom, from health checks and from what ended. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.otlp import AnyValue, StatusCode
from zerostate.stack.store import StoredSpan
from zerostate.units import NS_PER_S

SPAN_NAMES: Final = (spans.P2P_HEALTH_CHECK.name, spans.P2P_CONNECTION_CLOSE.name)
"""The spans that tell of connections."""


@dataclass(slots=True)
class Connection:
    """What is known of the last time that two peers were connected.

    Attributes:
        peers: Both, in order.
        since_ns: When it began; None if no span says so.
        closed_ns: When it ended; None if it still stood at the last check.
        close_reason: Why it ended, as the peer says that noticed last.
        relay: Through whom it went at the last check; None if directly.
        checks: The last successful check of each peer, by who checked.
        failures: Checks in vain since then, of both.
    """

    peers: tuple[str, str]
    since_ns: int | None = None
    closed_ns: int | None = None
    close_reason: str | None = None
    relay: str | None = None
    checks: dict[str, "Check"] = field(default_factory=dict)
    failures: int = 0


@dataclass(frozen=True, slots=True)
class Check:
    """One answered health check."""

    at_ns: int
    trace_id: bytes
    round_trip_ns: int | None
    clock_offset_ns: int | None
    """The clock of who was checked, less that of who checked."""

    clock_error_ns: int | None


def peer_names(found: Iterable[StoredSpan]) -> dict[str, str]:
    """Return the services that peers sent spans as, by peer id."""
    names = {}
    for one in found:
        peer = own_id(one)
        if peer is not None:
            names[peer] = one.origin.service_name
    return names


def own_id(one: StoredSpan) -> str | None:
    """Return the id of the peer whose span it is."""
    return text(dict(one.origin.resource.attributes).get(attr.PEER_ID))


def text(value: AnyValue) -> str | None:
    """Return a value if it is a text."""
    return value if isinstance(value, str) and value else None


def whole(value: AnyValue) -> int | None:
    """Return a value if it is an integer."""
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def connections_of(found: Iterable[StoredSpan]) -> list[Connection]:
    """Return the last connection of each two peers, those that stand first."""
    by_pair: defaultdict[tuple[str, str], list[StoredSpan]] = defaultdict(list)
    for one in found:
        peer, other = own_id(one), text(dict(one.span.attributes).get(attr.PEER_ID))
        if peer is not None and other is not None:
            by_pair[(min(peer, other), max(peer, other))].append(one)
    connections = [_connection(pair, some) for pair, some in by_pair.items()]
    return sorted(connections, key=lambda one: (one.closed_ns is not None, one.peers))


def _connection(pair: tuple[str, str], found: list[StoredSpan]) -> Connection:
    connection = Connection(pair)
    for one in sorted(found, key=attrgetter("span.start_ns")):
        span, said = one.span, dict(one.span.attributes)
        stood_s = said.get(attr.CONNECTION_STOOD_S)
        if isinstance(stood_s, float | int):
            connection.since_ns = span.start_ns - round(stood_s * NS_PER_S)
        if span.name == spans.P2P_CONNECTION_CLOSE.name:
            # Both ends tell of it; "remote" is all that one of them knows.
            if connection.close_reason in {None, "remote"}:
                connection.close_reason = text(said.get(attr.CONNECTION_CLOSE_REASON))
            connection.closed_ns = span.start_ns
        elif span.status.code == StatusCode.ERROR:
            connection.failures += 1
        else:
            _take_check(connection, one, said)
    return connection


def _take_check(
    connection: Connection, one: StoredSpan, said: Mapping[str, AnyValue]
) -> None:
    if connection.closed_ns is not None:
        # Connected again.
        connection.closed_ns = connection.close_reason = None
        if attr.CONNECTION_STOOD_S not in said:
            connection.since_ns = None
    connection.failures = 0
    connection.relay = text(said.get(attr.RELAY_VIA))
    connection.checks[own_id(one) or ""] = Check(
        one.span.start_ns,
        one.span.trace_id,
        whole(said.get(attr.ROUND_TRIP_NS)),
        whole(said.get(attr.CLOCK_OFFSET_NS)),
        whole(said.get(attr.CLOCK_ERROR_NS)),
    )


def all_checks(found: Iterable[StoredSpan]) -> Iterator[tuple[str, str, int, int]]:
    """Yield each comparison of clocks: who, with whom, offset and error."""
    for one in found:
        said = dict(one.span.attributes)
        peer, other = own_id(one), text(said.get(attr.PEER_ID))
        offset_ns = whole(said.get(attr.CLOCK_OFFSET_NS))
        error_ns = whole(said.get(attr.CLOCK_ERROR_NS))
        if peer and other and offset_ns is not None and error_ns is not None:
            yield peer, other, offset_ns, error_ns
