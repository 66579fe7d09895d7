"""Correction of spans for the offset between two peers' clocks."""

import logging
from contextlib import suppress
from typing import Final

from zerostate.clock import Clock
from zerostate.errors import P2PError
from zerostate.ids import PeerId
from zerostate.node.spans import messages_pb2 as pb
from zerostate.p2p import PeerNode
from zerostate.p2p.messages.message import MAX_CLOCK_SKEW_S
from zerostate.units import NS_PER_S

MAX_SKEW_NS: Final = MAX_CLOCK_SKEW_S * NS_PER_S

MAX_OFFSET_AGE_S: Final = 60
"""Age at which a clock offset is measured again; twice the default health interval."""

_logger: Final = logging.getLogger("zerostate.node")


async def clock_offset_ns(peers: PeerNode, clock: Clock, peer_id: PeerId) -> int:
    """Return the peer's clock minus the local one, or 0 if it is unknown or within its error."""
    report = peers.health.reports().get(peer_id)
    oldest_ns = clock.wall_ns() - MAX_OFFSET_AGE_S * NS_PER_S
    if report is None or report.failure or report.at_unix_ns < oldest_ns:
        with suppress(P2PError):
            report = await peers.health.check(peer_id)
    offset_ns = report.clock_offset_ns if report else None
    if report is None or offset_ns is None:
        _logger.info("clock offset of %s is unknown; assuming none", peer_id)
        return 0
    is_credible = (report.clock_error_ns or 0) < abs(offset_ns) <= MAX_SKEW_NS
    return offset_ns if is_credible else 0


def shift(span: pb.Span, by_ns: int) -> None:
    span.start_time_unix_nano += by_ns
    span.end_time_unix_nano += by_ns
    for event in span.events:
        event.time_unix_nano += by_ns
