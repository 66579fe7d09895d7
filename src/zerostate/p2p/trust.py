"""Peer access control, and trust decisions about inbound and outbound trace context."""

import logging
import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import MessageRefusedError, PeerDeniedError
from zerostate.ids import PeerId
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.host import GROUP_PROTOCOL, MESSAGE_PROTOCOL, PendingConnection
from zerostate.p2p.types import Message
from zerostate.telemetry import TraceCarrier
from zerostate.telemetry.trust import Admission, Relation, TrustGate, TrustPolicy

MAX_BANS: Final = 4096
"""Maximum concurrent bans (about 600 KiB).

Identities are free, so at the limit the ban that expires first is evicted.
"""


TRUSTED: Final = frozenset({Relation.COUNTERPART, Relation.MEMBER, Relation.KNOWN})
"""Relations whose traces may be continued, subject to policy and budget."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class AccessList:
    """Access control for connections, streams and gossip, with rejection counters.

    The reasons are ``banned``, ``denied`` and ``not_allowed``; for connections also
    ``limit`` and ``peer_limit``. In a private group, members and the peers in ``allow``
    are allowed. An invitee may connect, but only to join the group.
    """

    def __init__(self, config: P2PConfig, *, me: PeerId, counts: Counter[str]) -> None:
        self._allow = config.allow
        self._deny = config.deny
        self._max_connections = config.max_connections
        self._max_per_peer = config.max_connections_per_peer
        self._me = me
        self.group: Final = config.group
        self._members: frozenset[PeerId] = frozenset(filter(None, [config.group]))
        self.local_peer: PeerId | None = None
        """A peer that this one runs on the same host. It is allowed without being listed."""
        self.is_invitee: Callable[[PeerId], bool] = _never
        self._counts = counts
        self._banned_until: dict[PeerId, float] = {}
        self._on_ban: Callable[[PeerId], None] = lambda _peer_id: None

    def watch_bans(self, on_ban: Callable[[PeerId], None]) -> None:
        """Call `on_ban` synchronously for each ban, to disconnect the peer."""
        self._on_ban = on_ban

    def set_members(self, members: Iterable[PeerId]) -> None:
        """Replace the group's members, and disconnect those that lose their access."""
        previous = self._members
        self._members = frozenset(filter(None, [self.group, *members]))
        for peer_id in previous - self._members:
            if self.refusal(peer_id) is not None:
                self._on_ban(peer_id)

    def is_member(self, peer_id: PeerId) -> bool:
        return peer_id in self._members

    def ban(self, peer_id: PeerId, for_s: float, reason: str) -> None:
        """Disconnect `peer_id` immediately and deny it access for `for_s` seconds.

        Bans last only as long as this process, unless the caller persists `bans`. If a
        peer is banned twice, the later expiry applies.

        Args:
            peer_id: The peer; not this one.
            for_s: Duration in seconds; may be infinite.
            reason: Text for the log message.

        Raises:
            ValueError: It is this peer's own id, or `for_s` is not positive.
        """
        if peer_id == self._me:
            raise ValueError("a peer cannot ban itself")
        if math.isnan(for_s) or for_s <= 0:
            raise ValueError(f"for_s must be > 0, got {for_s}")
        now = trio.current_time()
        self._remove_expired(now)
        if peer_id not in self._banned_until and len(self._banned_until) >= MAX_BANS:
            soonest = min(self._banned_until, key=self._banned_until.__getitem__)
            del self._banned_until[soonest]
            self._counts["bans.displaced"] += 1
        until = max(now + for_s, self._banned_until.get(peer_id, 0.0))
        self._banned_until[peer_id] = until
        self._counts["bans"] += 1
        _logger.warning("peer %s banned for %g s: %s", peer_id, for_s, reason)
        self._on_ban(peer_id)

    def unban(self, peer_id: PeerId) -> bool:
        """Lift a ban; return whether there was one."""
        was_banned = self.is_banned(peer_id)
        self._banned_until.pop(peer_id, None)
        return was_banned

    def bans(self) -> Mapping[PeerId, float]:
        """Return the remaining ban time in seconds for each banned peer."""
        now = trio.current_time()
        self._remove_expired(now)
        return {peer_id: end - now for peer_id, end in self._banned_until.items()}

    def is_banned(self, peer_id: PeerId) -> bool:
        until = self._banned_until.get(peer_id)
        return until is not None and trio.current_time() < until

    def refusal(self, peer_id: PeerId) -> str | None:
        """Return the reason `peer_id` is denied, or None if it is allowed."""
        if self.is_banned(peer_id):
            return "banned"
        if peer_id in self._deny:
            return "denied"
        is_listed = peer_id in self._allow or peer_id in self._members
        is_own = peer_id in (self._me, self.local_peer)
        if (self._allow or self.group) and not (is_listed or is_own):
            return "not_allowed"
        return None

    def check_dial(self, peer_id: PeerId) -> None:
        """Raise `PeerDeniedError` if `peer_id` must not be dialled."""
        reason = self.refusal(peer_id)
        if reason is not None:
            self._counts[f"connections.refused.{reason}"] += 1
            raise PeerDeniedError(
                f"{peer_id} is {reason.replace('_', ' ')} by the local access list"
            )

    def admits(self, pending: PendingConnection) -> bool:
        reason = (
            None if pending.peer_id is None else self._join_refusal(pending.peer_id)
        )
        if pending.others >= self._max_connections:
            reason = "limit"
        elif pending.others_of_peer >= self._max_per_peer:
            reason = "peer_limit"
        if reason is not None:
            self._counts[f"connections.refused.{reason}"] += 1
            _logger.info("rejected a connection with %s: %s", pending.peer_id, reason)
        return reason is None

    def _join_refusal(self, peer_id: PeerId) -> str | None:
        reason = self.refusal(peer_id)
        return None if reason == "not_allowed" and self.is_invitee(peer_id) else reason

    def admits_stream(self, peer_id: PeerId, protocol: str = MESSAGE_PROTOCOL) -> bool:
        check = self._join_refusal if protocol == GROUP_PROTOCOL else self.refusal
        reason = check(peer_id)
        if reason is not None:
            self._counts[f"streams.refused.{reason}"] += 1
        return reason is None

    def check_gossip(self, peer_id: PeerId) -> None:
        """Check that `peer_id` is allowed to author or forward gossip.

        Raises:
            MessageRefusedError: The peer is denied. The caller counts the rejection.
        """
        reason = self.refusal(peer_id)
        if reason is not None:
            raise MessageRefusedError(reason, f"gossip from {peer_id}")

    def _remove_expired(self, now: float) -> None:
        for peer_id in [p for p, end in self._banned_until.items() if end <= now]:
            del self._banned_until[peer_id]


def _never(_peer_id: PeerId) -> bool:
    return False


@dataclass(slots=True)
class Relations:
    """Peer relationship predicates that other layers may replace at any time.

    They are called for every message, so they must be fast and must not raise.
    """

    is_banned: Callable[[PeerId], bool] = _never

    is_counterpart: Callable[[PeerId], bool] = _never
    """Whether the peer is the counterparty of one of our payment channels."""

    is_member: Callable[[PeerId], bool] = _never

    is_group_member: Callable[[PeerId], bool] = _never
    """Whether the peer is in this peer's private group; it is trusted like a guild member."""


@final
class Trust:
    """Applies the trust policy to each author, by its relation to this peer.

    Attributes:
        relations: Predicates that identify counterparties and guild members.
    """

    def __init__(
        self, known: Iterable[PeerId], policy: TrustPolicy, clock: Clock
    ) -> None:
        self._known = set(known)
        self._gate = TrustGate(policy, clock)
        self.relations: Final = Relations()

    def add(self, peer_id: PeerId) -> None:
        """Mark `peer_id` as known, as if the operator had configured it."""
        self._known.add(peer_id)

    def relation(self, peer_id: PeerId) -> Relation:
        relations = self.relations
        if relations.is_banned(peer_id):
            return Relation.BANNED
        if relations.is_counterpart(peer_id):
            return Relation.COUNTERPART
        if relations.is_member(peer_id) or relations.is_group_member(peer_id):
            return Relation.MEMBER
        return Relation.KNOWN if peer_id in self._known else Relation.STRANGER

    def is_trusted(self, peer_id: PeerId) -> bool:
        """Return whether traces of `peer_id` may be continued."""
        return self.relation(peer_id) in TRUSTED

    def admit(
        self,
        message: Message,
        *,
        forwarder: PeerId | None = None,
        may_continue: bool = True,
        is_joining: bool = False,
    ) -> Admission:
        """Apply the trust policy and rate limits to an authenticated message's trace context."""
        return self._gate.admit(
            message.carrier,
            author=message.author,
            relation=self.relation(message.author),
            forwarder=forwarder,
            may_continue=may_continue,
            is_joining=is_joining,
        )

    def outgoing(self, carrier: TraceCarrier, to: PeerId | None) -> TraceCarrier:
        """Return the part of the local context that `to` may see.

        `to` is None for gossip, which untrusted peers forward and read.
        """
        relation = Relation.STRANGER if to is None else self.relation(to)
        return self._gate.visible(carrier, relation)

    def stats(self) -> Mapping[str, int]:
        return self._gate.stats()
