"""Propagation of a gossip message from its author through the network."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from operator import attrgetter

from zerostate.semconv import attributes as attr
from zerostate.stack.store import StoredSpan
from zerostate.stack.task_network.network.clocks import ClockOffset
from zerostate.stack.task_network.network.connections import as_int, as_str, emitter_id


@dataclass(frozen=True, slots=True)
class Arrival:
    """The first delivery of a message to a peer.

    Attributes:
        forwarder: The neighbour that forwarded the message.
        hops: Path length from the author, or None if the path is unknown.
        after_ns: Latency since the author signed it, corrected for known clock offsets.
        error_ns: Error bound of `after_ns`, or None if the clock offset is unknown.
        span: The delivery span.
    """

    peer: str
    forwarder: str | None
    hops: int | None
    after_ns: int
    error_ns: int | None
    span: StoredSpan


def arrivals_of(
    author: str, delivered: Iterable[StoredSpan], clocks: Mapping[str, ClockOffset]
) -> list[Arrival]:
    """Return each peer's first delivery of a message, by ascending latency.

    `delivered` holds its ``p2p.gossip.deliver`` spans; `clocks` is relative to `author`.
    """
    first: dict[str, StoredSpan] = {}
    for stored in sorted(delivered, key=attrgetter("span.start_ns")):
        peer = emitter_id(stored)
        if peer is not None:
            first.setdefault(peer, stored)
    forwarders = {peer: _forwarder(stored) for peer, stored in first.items()}
    arrivals = []
    for peer, stored in first.items():
        attributes = dict(stored.span.attributes)
        offset = clocks.get(peer)
        after_ns = as_int(attributes.get(attr.GOSSIP_SKEWED_LATENCY_NS)) or 0
        arrivals.append(
            Arrival(
                peer=peer,
                forwarder=forwarders[peer],
                hops=_hops(author, peer, forwarders),
                # An error in the offset estimate can make the latency negative.
                after_ns=max(0, after_ns - (offset.offset_ns if offset else 0)),
                error_ns=offset.error_ns if offset else None,
                span=stored,
            )
        )
    return sorted(arrivals, key=lambda arrival: (arrival.after_ns, arrival.peer))


def reached_after_ns(arrivals: list[Arrival], share: float) -> int | None:
    """Return the time until the fraction `share` of all recipients had received the message."""
    if not arrivals:
        return None
    return arrivals[max(1, math.ceil(share * len(arrivals))) - 1].after_ns


def _forwarder(stored: StoredSpan) -> str | None:
    return as_str(dict(stored.span.attributes).get(attr.GOSSIP_FORWARDER))


def _hops(author: str, peer: str, forwarders: Mapping[str, str | None]) -> int | None:
    current: str | None = peer
    for hops in range(len(forwarders) + 1):
        if current == author:
            return hops
        current = forwarders.get(current) if current else None
    return None
