"""How a gossip message spread from its author through the network. Pure."""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from operator import attrgetter

from zerostate.semconv import attributes as attr
from zerostate.stack.analysis.network.clocks import Offset
from zerostate.stack.analysis.network.connections import own_id, text, whole
from zerostate.stack.store import StoredSpan


@dataclass(frozen=True, slots=True)
class Arrival:
    """The moment in which a message reached a peer.

    Attributes:
        peer: Who got it.
        forwarder: The neighbour that handed it on.
        hops: How many neighbours it went through, itself included; None if the way from
            the author is not known.
        after_ns: Time since the author signed it, by clocks that agree as far as known.
        error_ns: The true time is within this many nanoseconds of it; None if nobody
            compared the peer's clock with the author's.
        span: The span that tells of it.
    """

    peer: str
    forwarder: str | None
    hops: int | None
    after_ns: int
    error_ns: int | None
    span: StoredSpan


def arrivals_of(
    author: str, delivered: Iterable[StoredSpan], clocks: Mapping[str, Offset]
) -> list[Arrival]:
    """Return when each peer got a message first, in order.

    Args:
        author: Who wrote it.
        delivered: Its ``p2p.gossip.deliver`` spans.
        clocks: How far the clocks of others are ahead of the author's.
    """
    first: dict[str, StoredSpan] = {}
    for one in sorted(delivered, key=attrgetter("span.start_ns")):
        peer = own_id(one)
        if peer is not None:
            first.setdefault(peer, one)
    forwarders = {peer: _forwarder(one) for peer, one in first.items()}
    found = []
    for peer, one in first.items():
        said = dict(one.span.attributes)
        offset = clocks.get(peer)
        after_ns = whole(said.get(attr.GOSSIP_SKEWED_LATENCY_NS)) or 0
        found.append(
            Arrival(
                peer=peer,
                forwarder=forwarders[peer],
                hops=_hops(author, peer, forwarders),
                # Clocks are never known so well that a message arrives before it left.
                after_ns=max(0, after_ns - (offset.offset_ns if offset else 0)),
                error_ns=offset.error_ns if offset else None,
                span=one,
            )
        )
    return sorted(found, key=lambda one: (one.after_ns, one.peer))


def reached_after_ns(arrivals: list[Arrival], share: float) -> int | None:
    """Return the time until a share of the peers that got the message had it."""
    if not arrivals:
        return None
    return arrivals[max(1, math.ceil(share * len(arrivals))) - 1].after_ns


def _forwarder(one: StoredSpan) -> str | None:
    return text(dict(one.span.attributes).get(attr.GOSSIP_FORWARDER))


def _hops(author: str, peer: str, forwarders: Mapping[str, str | None]) -> int | None:
    at: str | None = peer
    for hops in range(len(forwarders) + 1):
        if at == author:
            return hops
        at = forwarders.get(at) if at else None
    return None
