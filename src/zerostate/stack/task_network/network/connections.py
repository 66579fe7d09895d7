"""Peer connection state, reconstructed from health check and connection close spans."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.otlp import AnyValue, StatusCode
from zerostate.stack.store import StoredSpan
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.trace_analysis.labels.peer_names import recorded_names
from zerostate.units import NS_PER_S

SPAN_NAMES: Final = (spans.P2P_HEALTH_CHECK.name, spans.P2P_CONNECTION_CLOSE.name)


@dataclass(slots=True)
class Connection:
    """The most recent connection between two peers.

    Attributes:
        peers: Both peer ids, sorted.
        since_ns: Start time, or None if no span reports it.
        closed_ns: Close time, or None if it was open at the last check.
        close_reason: The first reason reported, preferring a specific one to "remote".
        relay: The relay used at the last check, or None for a direct connection.
        checks: The last successful health check, by checking peer.
        failure_weights: The sampling weight of each failed check since the last success.
        lost: The peers that closed the connection or timed out, according to the other end.
        reported_ns: The time of the latest span about the pair, by reporting peer.
        silent_ns: The last of those, if it is not closed and too old to prove it open.
    """

    peers: tuple[str, str]
    since_ns: int | None = None
    closed_ns: int | None = None
    close_reason: str | None = None
    relay: str | None = None
    checks: dict[str, "Check"] = field(default_factory=dict)
    failure_weights: list[float] = field(default_factory=list)
    lost: set[str] = field(default_factory=set)
    reported_ns: dict[str, int] = field(default_factory=dict)
    silent_ns: int | None = None


@dataclass(frozen=True, slots=True)
class Check:
    at_ns: int
    trace_id: bytes
    round_trip_ns: int | None
    clock_offset_ns: int | None
    """The checked peer's clock minus the checking peer's clock."""

    clock_error_ns: int | None


def peer_names(stored_spans: Iterable[StoredSpan]) -> dict[str, str]:
    names = {}
    for stored in stored_spans:
        peer = emitter_id(stored)
        if peer is not None:
            names[peer] = stored.origin.service_name
    return names


def roster_names(stored_spans: Iterable[StoredSpan]) -> dict[str, str]:
    """Return the latest name that other peers have recorded for each peer."""
    return recorded_names(attributes for _, attributes in _by_subject(stored_spans))


def duplicated_peers(stored_spans: Iterable[StoredSpan]) -> list[str]:
    """Return the peers whose identity several processes used at their latest check."""
    return sorted(
        peer
        for peer, attributes in dict(_by_subject(stored_spans)).items()
        if attributes.get(attr.PEER_IS_DUPLICATED) in (True, "true")
    )


def _by_subject(
    stored_spans: Iterable[StoredSpan],
) -> Iterator[tuple[str, Mapping[str, AnyValue]]]:
    """Yield the remote peer and the attributes of each exported span, oldest first."""
    for stored in sorted(stored_spans, key=attrgetter("span.start_ns")):
        attributes = dict(stored.span.attributes)
        if (peer := as_str(attributes.get(attr.PEER_ID))) and not _is_returned(stored):
            yield peer, attributes


def _is_returned(stored: StoredSpan) -> bool:
    """Return whether an executor returned the span, which is no evidence on other peers."""
    return attr.REPORTED_BY in dict(stored.origin.resource.attributes)


def emitter_id(stored: StoredSpan) -> str | None:
    return as_str(dict(stored.origin.resource.attributes).get(attr.PEER_ID))


def as_str(value: AnyValue) -> str | None:
    return value if isinstance(value, str) and value else None


def as_int(value: AnyValue) -> int | None:
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def connections_of(stored_spans: Iterable[StoredSpan]) -> list[Connection]:
    """Return the latest connection of each pair of peers, open connections first."""
    by_pair: defaultdict[tuple[str, str], list[StoredSpan]] = defaultdict(list)
    for stored in stored_spans:
        peer, other = (
            emitter_id(stored),
            as_str(dict(stored.span.attributes).get(attr.PEER_ID)),
        )
        if peer is not None and other is not None:
            by_pair[(min(peer, other), max(peer, other))].append(stored)
    connections = [
        _connection(pair, pair_spans) for pair, pair_spans in by_pair.items()
    ]
    return sorted(
        connections,
        key=lambda connection: (connection.closed_ns is not None, connection.peers),
    )


def disconnected_peers(connections: Iterable[Connection]) -> dict[str, int]:
    """Return the peers that others have lost, and when their last connection closed.

    A peer that has merely outlived all its neighbours is not among them.
    """
    connected: set[str] = set()
    latest: dict[str, tuple[int, bool]] = {}
    for connection in connections:
        if connection.closed_ns is None:
            if connection.silent_ns is None:
                connected.update(connection.peers)
            continue
        for peer in connection.peers:
            close = connection.closed_ns, peer in connection.lost
            latest[peer] = max(close, latest.get(peer, close))
    return {
        peer: closed_ns
        for peer, (closed_ns, is_lost) in latest.items()
        if is_lost and peer not in connected
    }


def _connection(pair: tuple[str, str], stored_spans: list[StoredSpan]) -> Connection:
    connection = Connection(pair)
    for stored in sorted(stored_spans, key=attrgetter("span.start_ns")):
        span, attributes = stored.span, dict(stored.span.attributes)
        connection.reported_ns[emitter_id(stored) or ""] = span.start_ns
        uptime_s = attributes.get(attr.CONNECTION_STOOD_S)
        if isinstance(uptime_s, float | int):
            connection.since_ns = span.start_ns - round(uptime_s * NS_PER_S)
        if span.name == spans.P2P_CONNECTION_CLOSE.name:
            reason = as_str(attributes.get(attr.CONNECTION_CLOSE_REASON))
            # Both ends report the close, but one of them only knows "remote".
            if connection.close_reason in {None, "remote"}:
                connection.close_reason = reason
            remote = str(attributes[attr.PEER_ID])
            if reason in {"remote", "watchdog"} and not _is_returned(stored):
                connection.lost.add(remote)
            else:
                connection.lost.discard(remote)
            connection.closed_ns = span.start_ns
        elif span.status.code == StatusCode.ERROR:
            connection.failure_weights.append(weight_of(span.trace_state))
        else:
            _apply_check(connection, stored, attributes)
    return connection


def _apply_check(
    connection: Connection, stored: StoredSpan, attributes: Mapping[str, AnyValue]
) -> None:
    if connection.closed_ns is not None:
        # Reconnected.
        connection.closed_ns = connection.close_reason = None
        connection.lost.clear()
        if attr.CONNECTION_STOOD_S not in attributes:
            connection.since_ns = None
    connection.failure_weights.clear()
    connection.relay = as_str(attributes.get(attr.RELAY_VIA))
    connection.checks[emitter_id(stored) or ""] = Check(
        stored.span.start_ns,
        stored.span.trace_id,
        as_int(attributes.get(attr.ROUND_TRIP_NS)),
        as_int(attributes.get(attr.CLOCK_OFFSET_NS)),
        as_int(attributes.get(attr.CLOCK_ERROR_NS)),
    )


def clock_measurements(
    stored_spans: Iterable[StoredSpan],
) -> Iterator[tuple[str, str, int, int]]:
    """Yield (peer, remote peer, offset, error) for each clock measurement."""
    for stored in stored_spans:
        attributes = dict(stored.span.attributes)
        peer, other = emitter_id(stored), as_str(attributes.get(attr.PEER_ID))
        offset_ns = as_int(attributes.get(attr.CLOCK_OFFSET_NS))
        error_ns = as_int(attributes.get(attr.CLOCK_ERROR_NS))
        if peer and other and offset_ns is not None and error_ns is not None:
            yield peer, other, offset_ns, error_ns
