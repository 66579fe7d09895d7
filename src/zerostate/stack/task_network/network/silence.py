"""Connections and peers whose reports have ceased. A killed peer reports no close."""

from collections.abc import Iterable, Mapping
from typing import Final

from zerostate.stack.task_network.network.connections import Connection
from zerostate.units import NS_PER_S

PEER_SILENCE_NS: Final = 150 * NS_PER_S
"""Silence after which a peer may have stopped. A connected one reports a check every minute."""

CONNECTION_SILENCE_NS: Final = 600 * NS_PER_S
"""Silence after which a connection may be gone, as after a restart. Each is reported every
four and a half minutes."""


def last_reports(connections: Iterable[Connection]) -> dict[str, int]:
    """Return the time of each peer's latest check or close of a connection."""
    latest: dict[str, int] = {}
    for connection in connections:
        for peer, at_ns in connection.reported_ns.items():
            latest[peer] = max(at_ns, latest.get(peer, 0))
    return latest


def quiet_peers(heard_ns: Mapping[str, int], now_ns: int) -> set[str]:
    return {
        peer for peer, at_ns in heard_ns.items() if now_ns - at_ns > PEER_SILENCE_NS
    }


def mark_silent(
    connections: Iterable[Connection], heard_ns: Mapping[str, int], now_ns: int
) -> None:
    """Set `Connection.silent_ns`. `heard_ns` has the time of each reporter's latest span."""
    quiet = quiet_peers(heard_ns, now_ns)
    for connection in connections:
        reported_ns = max(connection.reported_ns.values())
        is_overdue = now_ns - reported_ns > CONNECTION_SILENCE_NS
        is_unobserved = quiet.issuperset(connection.reported_ns)
        if connection.closed_ns is None and (is_overdue or is_unobserved):
            connection.silent_ns = reported_ns


def silent_peers(
    connections: Iterable[Connection], heard_ns: Mapping[str, int], now_ns: int
) -> dict[str, int]:
    """Return the peers that nothing shows to be running, and their last sign of life."""
    latest = dict(heard_ns)
    alive = heard_ns.keys() - quiet_peers(heard_ns, now_ns)
    doubtful: set[str] = set()
    for connection in connections:
        if connection.silent_ns is not None:
            doubtful.update(connection.peers)
        elif connection.closed_ns is None:
            alive.update(connection.peers)
        for peer in connection.peers:
            answered_ns = (check.at_ns for check in connection.checks.values())
            latest[peer] = max([latest.get(peer, 0), *answered_ns])
    return {peer: latest[peer] for peer in sorted(doubtful - alive) if latest[peer]}
