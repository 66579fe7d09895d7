"""Gossip from other peers: processed once, measured, and limited in rate."""

import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Final, final

from zerostate.errors import MessageRefusedError, OverloadedError, ZeroStateError
from zerostate.ids import MessageId, PeerId
from zerostate.p2p.context import Parts
from zerostate.p2p.limits import FairShares, FloodGate, RecentDict
from zerostate.p2p.messages.codec import MessageCodec
from zerostate.p2p.messages.server import Continues
from zerostate.p2p.types import Message, require_registered

MAX_SEQUENCES: Final = 4096
"""Pairs of author and topic that are tracked; the least recent is forgotten first. Its
missing messages stay counted."""

MAX_MISSING: Final = 1024
"""Missing numbers of one author and topic that may still arrive late. A longer gap is
taken for a restart: no honest author publishes so much within the delivery time."""

MAX_MISSING_IN_ALL: Final = 65_536
"""Missing numbers of all authors that may still arrive late, some 6 MB; the least
recent are forgotten first. Identities cost nothing: each of a few thousand authors
could leave a gap of `MAX_MISSING`."""

MAX_RATE_REFUSED: Final = 4096
"""Messages remembered as above their author's rate, some 1 MiB. Copies of a message
arrive within seconds."""

GossipHandler = Callable[[Message], Awaitable[None]]
"""Processes a message; may run for minutes."""

_logger: Final = logging.getLogger("zerostate.p2p")


@dataclass(slots=True)
class _Sequence:
    began_ns: int
    """When its first known message was sent, by its author's clock."""

    newest: int
    newest_ns: int
    missing: set[int] = field(default_factory=set)


@final
class SequenceGaps:
    """Tracks the numbers of the messages that arrive, each message once.

    Counting begins with the first known number of an author on a topic: earlier
    messages may have been sent before we subscribed. A restart of the author is
    recognised by a lower number, not a missing one, in a more recent message.

    Attributes:
        missing: Messages that have not arrived so far.
        late: Messages that arrived after they had been counted as missing.
        restarts: Sequences that began again.
    """

    def __init__(self, *, limit: int = MAX_SEQUENCES) -> None:
        self._limit = limit
        self._sequences: OrderedDict[tuple[PeerId, str], _Sequence] = OrderedDict()
        self._tracked = 0
        self.missing = 0
        self.late = 0
        self.restarts = 0

    def __len__(self) -> int:
        return len(self._sequences)

    def note(
        self, author: PeerId, topic: str, sequence: int, *, sent_unix_ns: int
    ) -> None:
        """Note the arrival of a message.

        Args:
            author: The author.
            topic: The topic.
            sequence: Its number, from 1; 0 stands for no number and is ignored.
            sent_unix_ns: When it was sent, by its author's clock.
        """
        if sequence < 1:
            return
        known = self._sequences.get((author, topic))
        if known is None:
            self._begin(author, topic, sequence, sent_unix_ns)
            return
        self._sequences.move_to_end((author, topic))
        if sequence in known.missing:
            known.missing.discard(sequence)
            self._tracked -= 1
            self.missing -= 1
            self.late += 1
        elif sequence > known.newest:
            if sent_unix_ns >= known.began_ns:
                self._advance(author, topic, known, sequence, sent_unix_ns)
        elif sent_unix_ns > known.newest_ns:
            self.restarts += 1
            self._begin(author, topic, sequence, sent_unix_ns)

    def _begin(
        self, author: PeerId, topic: str, sequence: int, sent_unix_ns: int
    ) -> None:
        before = self._sequences.get((author, topic))
        if before is not None:
            self._tracked -= len(before.missing)
        self._sequences[author, topic] = _Sequence(sent_unix_ns, sequence, sent_unix_ns)
        self._forget_oldest()

    def _forget_oldest(self) -> None:
        while len(self._sequences) > self._limit or self._tracked > MAX_MISSING_IN_ALL:
            _, oldest = self._sequences.popitem(last=False)
            self._tracked -= len(oldest.missing)

    def _advance(
        self,
        author: PeerId,
        topic: str,
        known: _Sequence,
        sequence: int,
        sent_unix_ns: int,
    ) -> None:
        gap = sequence - known.newest - 1
        if gap > MAX_MISSING:
            self.restarts += 1
            self._begin(author, topic, sequence, sent_unix_ns)
            return
        self.missing += gap
        self._tracked += gap
        known.missing.update(range(known.newest + 1, sequence))
        known.newest = sequence
        known.newest_ns = max(known.newest_ns, sent_unix_ns)
        if len(known.missing) > MAX_MISSING:
            oldest = sorted(known.missing)[:-MAX_MISSING]
            known.missing.difference_update(oldest)
            self._tracked -= len(oldest)
        self._forget_oldest()


@dataclass(frozen=True, slots=True)
class _Subscriber:
    handler: GossipHandler
    continues: Continues


@final
class Gossip:
    """Receives messages from the mesh, and passes them to their handlers."""

    def __init__(self, parts: Parts, codec: MessageCodec) -> None:
        self._parts = parts
        self._codec = codec
        self._gate = FloodGate(parts.config, parts.clock)
        self._slots = FairShares(parts.config.max_concurrent_handlers)
        self._subscribers: dict[str, _Subscriber] = {}
        self._gaps = SequenceGaps()
        self._rate_refused: RecentDict[tuple[PeerId, MessageId], None] = RecentDict(
            MAX_RATE_REFUSED
        )

    def on_gossip(
        self, message_type: str, handler: GossipHandler, continues: Continues
    ) -> None:
        """See `zerostate.p2p.node.PeerNode.on_gossip`."""
        self._subscribers[require_registered(message_type)] = _Subscriber(
            handler, continues
        )

    def stats(self) -> Mapping[str, int]:
        """Return what the sequence numbers show; no counter ever decreases.

        The number of messages that are missing now is ``gossip.missed`` minus
        ``gossip.late``.
        """
        gaps = self._gaps
        measured = {
            "gossip.missed": gaps.missing + gaps.late,
            "gossip.late": gaps.late,
            "gossip.restarts": gaps.restarts,
        }
        return {name: count for name, count in measured.items() if count}

    def arrived(self, topic: str, forwarder: PeerId, data: bytes) -> bool:
        """Receive a message from the mesh; return whether to forward it.

        Never raises: it is called from inside the transport.
        """
        access = self._parts.access
        try:
            access.check_gossip(forwarder)
            # Before the signature is verified, so that a flood costs little.
            if not self._gate.may_forward(forwarder):
                return self._refuse_rate()
            message = self._codec.decode_gossip(data, topic)
            access.check_gossip(message.author)
            return message.author == self._parts.me or self._take(message, forwarder)
        except MessageRefusedError as exc:
            self._codec.count_refusal(exc)
            return False
        except Exception:
            self._parts.counts["gossip.errors"] += 1
            _logger.exception("gossip on %s failed", topic)
            return False

    def _refuse_rate(self) -> bool:
        self._parts.counts["gossip.refused.rate"] += 1
        return False

    def _take(self, message: Message, forwarder: PeerId) -> bool:
        """Process an authentic message if it is new; return whether to forward it."""
        counts = self._parts.counts
        key = (message.author, message.id)
        if self._codec.was_seen(message):
            counts["gossip.duplicates"] += 1
            return True
        if key in self._rate_refused:
            counts["gossip.duplicates"] += 1
            return False
        self._note_number(message)
        # After the signature, and only for new messages: otherwise a peer that repeats
        # an author's messages could use up the author's rate.
        if not self._gate.may_write(message.author):
            # Not remembered as seen: the author may still send it directly.
            self._rate_refused[key] = None
            return self._refuse_rate()
        try:
            if message.to in (None, self._parts.me):
                self._start(message, forwarder)
            else:
                self._codec.admit(message)
                with self._arrival_span(message, forwarder, concerns_us=False):
                    """Nothing to do: the mesh forwards it."""
        except MessageRefusedError as exc:
            self._codec.count_refusal(exc)
        except OverloadedError:
            # Not remembered as seen: the author may still send it directly.
            counts["gossip.dropped.overloaded"] += 1
        else:
            counts["gossip.received"] += 1
        return True

    def take_direct(self, message: Message) -> bool:
        """See `zerostate.p2p.messages.server.DirectGossip`."""
        if self._codec.was_seen(message):
            self._parts.counts["gossip.direct.duplicates"] += 1
            return True
        self._note_number(message)
        self._start(message, forwarder=None)
        self._parts.counts["gossip.direct"] += 1
        return False

    def _note_number(self, message: Message) -> None:
        self._gaps.note(
            message.author,
            message.topic or "",
            message.sequence,
            sent_unix_ns=message.sent_unix_ns,
        )

    def _start(self, message: Message, forwarder: PeerId | None) -> None:
        self._slots.take_handler(message.author)
        try:
            self._codec.admit(message)
        except MessageRefusedError:
            self._slots.give_back(message.author)
            raise
        self._parts.start(self._run, message, forwarder)

    async def _run(self, message: Message, forwarder: PeerId | None) -> None:
        try:
            await self._deliver(message, forwarder)
        except ZeroStateError as exc:
            self._parts.counts[f"handler.refused.{exc.code}"] += 1
            _logger.info("%s from %s: %s", message.type, message.author, exc)
        except Exception:
            self._parts.counts["handler.errors"] += 1
            _logger.exception("handler of %s failed", message.type)
        finally:
            self._slots.give_back(message.author)

    async def _deliver(self, message: Message, forwarder: PeerId | None) -> None:
        """Handle a message from `forwarder`, or directly from its author."""
        concerns_us = self._concerns_us(message)
        tracer = self._parts.tracer
        if forwarder is None:
            admission = self._parts.trust.admit(message, concerns_us=concerns_us)
            with tracer.trace_handling(message, admission=admission):
                await self._handle(message)
            return
        with (
            self._arrival_span(message, forwarder, concerns_us=concerns_us),
            tracer.trace_message(
                message.type, body_size=len(message.body), message_id=message.id
            ),
        ):
            await self._handle(message)

    async def _handle(self, message: Message) -> None:
        subscriber = self._subscribers.get(message.type)
        if subscriber is None:
            self._parts.counts["gossip.unhandled"] += 1
            return
        await subscriber.handler(message)

    def _arrival_span(
        self, message: Message, forwarder: PeerId, *, concerns_us: bool
    ) -> AbstractContextManager[object]:
        return self._parts.tracer.trace_gossip_deliver(
            message,
            forwarder=forwarder,
            admission=self._parts.trust.admit(
                message, forwarder=forwarder, concerns_us=concerns_us
            ),
            latency_ns=self._codec.now_unix_ns() - message.sent_unix_ns,
        )

    def _concerns_us(self, message: Message) -> bool:
        """Return whether a trusted author's trace is continued."""
        if not self._parts.trust.is_trusted(message.author):
            return False
        subscriber = self._subscribers.get(message.type)
        return subscriber is not None and subscriber.continues(message)
