"""The recent state of a peer's connections, which shows where on a route a fault lies."""

import math
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median
from typing import Final, final

import trio
from cachetools import FIFOCache

from zerostate.clock import Clock
from zerostate.ids import PeerId
from zerostate.p2p.host import PacketCounts
from zerostate.p2p.node import PeerNode
from zerostate.units import NS_PER_S

MAX_LINKS: Final = 4096

SAME_CAUSE_S: Final = 5.0
"""Connections that end within this time of each other have the same cause."""

_PING_SPREAD: Final = 1.5
"""The same for silent connections, in ping intervals, with a margin for late pings."""

RECONNECT_S: Final = 60.0
"""After an outage, each of the two hops of a route may wait 30 s for its next redial."""

LOSS_WINDOW_S: Final = 15.0
"""The time over which packet loss is measured."""

MIN_LOSS_RATIO: Final = 0.05
MIN_RESENT_PACKETS: Final = 4
"""TCP resends fewer packets than both of these when it probes for bandwidth."""

MAX_IMBALANCE: Final = 5
"""Inbound loss counts as at most this multiple of the rarer of its two signs.

Lost data leaves gaps, and lost acknowledgements cause retransmissions. A download with a
single loss shows only the first sign, and a peer that is starved of CPU only the second.
"""


@final
class LossMeter:
    """The packet loss of one connection in the last `LOSS_WINDOW_S`."""

    def __init__(self) -> None:
        self._totals: dict[int, PacketCounts] = {}

    def record(self, totals: PacketCounts) -> None:
        now_s, known = int(trio.current_time()), self._totals.items()
        # Loss delays the checks at which a relayed executor takes its samples.
        previous_s = max(self._totals, default=now_s)
        window_s = min(max(LOSS_WINDOW_S, now_s - previous_s), 2 * LOSS_WINDOW_S)
        self._totals = {at_s: e for at_s, e in known if now_s - at_s <= window_s}
        self._totals[now_s] = totals

    @property
    def ratio(self) -> float | None:
        """The loss in the worse direction: 0 if ordinary, None if unknown."""
        sent = resent = spurious = received = out_of_order = 0
        for before, after in pairwise(self._totals.values()):
            if after.sent >= before.sent:  # A new connection counts from zero.
                sent += after.sent - before.sent
                resent += after.resent - before.resent
                spurious += after.spurious - before.spurious
                received += after.received - before.received
                out_of_order += after.out_of_order - before.out_of_order
        inbound = min(
            spurious + out_of_order, MAX_IMBALANCE * min(resent, out_of_order)
        )
        directions = (resent - spurious, sent), (inbound, max(sent, received))
        ratios = [
            min(1, lost / total)
            for lost, total in directions
            if total and lost >= max(MIN_RESENT_PACKETS, MIN_LOSS_RATIO * total)
        ]
        if ratios:
            return max(ratios)
        return 0 if MIN_LOSS_RATIO * sent >= MIN_RESENT_PACKETS else None


@final
@dataclass(slots=True)
class Link:
    """The connection to one peer, as it was when it last existed."""

    seen_s: float = -math.inf
    relay: PeerId | None = None
    is_silent: bool = False

    cut_off_s: float = -math.inf
    """When its relay or the local network was last down, unless it has responded since."""

    loss: LossMeter = field(default_factory=LossMeter)

    @property
    def is_cut_off(self) -> bool:
        return trio.current_time() - self.cut_off_s < RECONNECT_S


@final
class Links:
    """The links of one peer. The caller must `observe` them about once a second.

    Attributes:
        is_offline: Whether several direct connections fell silent together, and none
            responds. A connection that was closed shows that the network works.
        loss_ratio: The packet loss that most of several direct connections have, or 0.
    """

    def __init__(self, peers: PeerNode, clock: Clock) -> None:
        self._peers: Final = peers
        self._clock: Final = clock
        self._links: Final[FIFOCache[PeerId, Link]] = FIFOCache(MAX_LINKS)
        self._observed_ns = clock.wall_ns()
        self._observed_s = -math.inf
        self._resumed_s = -math.inf
        self._lossy_s = -math.inf
        self.is_offline = False
        self.loss_ratio = 0.0

    def to(self, peer_id: PeerId) -> Link:
        return self._links.get(peer_id) or Link()

    def observe(self) -> None:
        now_s, responsive = trio.current_time(), self._peers.responsive()
        # The wall clock, because the monotonic one stops while a machine sleeps.
        now_ns = self._clock.wall_ns()
        if now_ns - self._observed_ns > SAME_CAUSE_S * NS_PER_S:
            self._resumed_s = now_s
        for peer_id in self._peers.connected():
            if (path := self._peers.path(peer_id)) is not None:
                link = self._links[peer_id] = self.to(peer_id)
                if now_s - link.seen_s > SAME_CAUSE_S:
                    link.loss = LossMeter()  # An outage begins with retransmissions.
                link.seen_s, link.relay = now_s, path.relay
                link.is_silent = peer_id not in responsive
                link.loss.record(path.packets)
        routes = self._latest_routes()
        self.is_offline = len(routes) > 1 and all(each.is_silent for each in routes)
        measured = [ratio for e in routes if (ratio := e.loss.ratio) is not None]
        lossy = [each for each in measured if each]
        if len(lossy) > max(1, len(measured) / 2):
            self._lossy_s = now_s
        # Small samples take turns in falling below the threshold.
        is_shared = now_s - self._lossy_s < LOSS_WINDOW_S
        self.loss_ratio = median(lossy) if lossy and is_shared else 0
        self._mark_cut_off(responsive)
        self._observed_s, self._observed_ns = now_s, now_ns

    def _latest_routes(self) -> list[Link]:
        """Return the direct connections or, if there are none, those that ended last."""
        # A connection within this host says nothing about its network.
        local = self._peers.access.local_peer
        direct = [
            link
            for peer_id, link in self._links.items()
            if link.relay is None and peer_id != local
        ]
        last_s = max((each.seen_s for each in direct), default=0)
        return [each for each in direct if self._lasted_until(each, last_s)]

    def _lasted_until(self, link: Link, at_s: float) -> bool:
        """Return whether a link ended late enough to share the cause of an event."""
        # A silent connection ends only after its next ping, and each has its own schedule.
        spread_s = _PING_SPREAD * self._peers.ping_interval_s if link.is_silent else 0
        return at_s - link.seen_s < max(SAME_CAUSE_S, spread_s)

    def _mark_cut_off(self, responsive: frozenset[PeerId]) -> None:
        now_s = trio.current_time()
        # Peers close their connections to a process that is suspended.
        is_absent = self.is_offline or now_s - self._resumed_s < SAME_CAUSE_S
        for peer_id, link in self._links.items():
            lacks_relay = link.relay is not None and link.relay not in responsive
            was_connected = self._lasted_until(link, self._observed_s)
            if peer_id in responsive:
                link.cut_off_s = -math.inf
            elif (is_absent or lacks_relay) and (was_connected or link.is_cut_off):
                link.cut_off_s = now_s
