"""Inbound gossip: deduplication, rate limiting, loss measurement and dispatch."""

import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Final, final

from cachetools import FIFOCache

from zerostate.errors import MessageRefusedError, OverloadedError, ZeroStateError
from zerostate.ids import MessageId, PeerId
from zerostate.p2p.context import PeerContext
from zerostate.p2p.limits import FairSharePool, GossipRateLimiter
from zerostate.p2p.messages.codec import MessageCodec
from zerostate.p2p.messages.server import Continues
from zerostate.p2p.types import Message, require_registered

MAX_SEQUENCES: Final = 4096
"""Maximum (author, topic) pairs tracked.

The least recently used is evicted; its missing messages remain counted.
"""

MAX_MISSING: Final = 1024
"""Maximum missing sequence numbers tracked per author and topic.

A longer gap is treated as a restart: no honest author publishes that much within the
delivery time.
"""

MAX_MISSING_TOTAL: Final = 65_536
"""Maximum missing sequence numbers tracked in total (about 6 MB), with LRU eviction.

Identities are free, so thousands of authors could each leave a gap of `MAX_MISSING`.
"""

MAX_RATE_LIMITED: Final = 4096
"""Maximum rate-limited message ids remembered (about 1 MiB); duplicates arrive in seconds."""

GossipHandler = Callable[[Message], Awaitable[None]]
"""Handler for a gossip message; it may be long-running."""

_logger: Final = logging.getLogger("zerostate.p2p")


@dataclass(slots=True)
class _Sequence:
    started_ns: int
    """Send time of the first known message, by the author's clock."""

    newest: int
    newest_ns: int
    missing: set[int] = field(default_factory=set)


@final
class SequenceGaps:
    """Loss detector based on the sequence numbers of deduplicated messages.

    Counting starts at the first number seen for an author and topic, since earlier
    messages may predate the subscription. A newer message with a lower number that is
    not missing indicates that the author restarted.

    Attributes:
        missing: Messages that have not arrived so far.
        late: Messages that arrived after they had been counted as missing.
        restarts: Sequences that were reset.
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
        """Record the arrival of a message.

        `sequence` starts at 1; 0 means unnumbered and is ignored. `sent_unix_ns` is by
        the author's clock.
        """
        if sequence < 1:
            return
        known = self._sequences.get((author, topic))
        if known is None:
            self._restart(author, topic, sequence, sent_unix_ns)
            return
        self._sequences.move_to_end((author, topic))
        if sequence in known.missing:
            known.missing.discard(sequence)
            self._tracked -= 1
            self.missing -= 1
            self.late += 1
        elif sequence > known.newest:
            if sent_unix_ns >= known.started_ns:
                self._advance(author, topic, known, sequence, sent_unix_ns)
        elif sent_unix_ns > known.newest_ns:
            self.restarts += 1
            self._restart(author, topic, sequence, sent_unix_ns)

    def _restart(
        self, author: PeerId, topic: str, sequence: int, sent_unix_ns: int
    ) -> None:
        before = self._sequences.get((author, topic))
        if before is not None:
            self._tracked -= len(before.missing)
        self._sequences[author, topic] = _Sequence(sent_unix_ns, sequence, sent_unix_ns)
        self._evict_oldest()

    def _evict_oldest(self) -> None:
        while len(self._sequences) > self._limit or self._tracked > MAX_MISSING_TOTAL:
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
            self._restart(author, topic, sequence, sent_unix_ns)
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
        self._evict_oldest()


@dataclass(frozen=True, slots=True)
class _Subscriber:
    handler: GossipHandler
    continues: Continues
    joins: bool


@final
class Gossip:
    def __init__(self, context: PeerContext, codec: MessageCodec) -> None:
        self._context = context
        self._codec = codec
        self._gate = GossipRateLimiter(context.config, context.clock)
        self._slots = FairSharePool(context.config.max_concurrent_handlers)
        self._subscribers: dict[str, _Subscriber] = {}
        self._gaps = SequenceGaps()
        self._rate_limited: FIFOCache[tuple[PeerId, MessageId], None] = FIFOCache(
            MAX_RATE_LIMITED
        )

    def on_gossip(
        self,
        message_type: str,
        handler: GossipHandler,
        continues: Continues,
        *,
        joins: bool = False,
    ) -> None:
        self._subscribers[require_registered(message_type)] = _Subscriber(
            handler, continues, joins
        )

    def stats(self) -> Mapping[str, int]:
        """Return the message loss counters, which never decrease.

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
        """Handle a message from the mesh; return whether to forward it.

        Called by the transport, so it never raises.
        """
        access = self._context.access
        try:
            access.check_gossip(forwarder)
            # Before the signature is verified, so that a flood costs little.
            if not self._gate.may_forward(forwarder):
                return self._reject_rate_limited()
            message = self._codec.decode_gossip(data, topic)
            access.check_gossip(message.author)
            return message.author == self._context.me or self._accept(
                message, forwarder
            )
        except MessageRefusedError as exc:
            self._codec.count_rejection(exc)
            return False
        except Exception:
            self._context.counts["gossip.errors"] += 1
            _logger.exception("gossip on %s failed", topic)
            return False

    def _reject_rate_limited(self) -> bool:
        self._context.counts["gossip.refused.rate"] += 1
        return False

    def _accept(self, message: Message, forwarder: PeerId) -> bool:
        """Process an authentic message if it is new; return whether to forward it."""
        counts = self._context.counts
        key = (message.author, message.id)
        if self._codec.was_seen(message):
            counts["gossip.duplicates"] += 1
            return True
        if key in self._rate_limited:
            counts["gossip.duplicates"] += 1
            return False
        self._record_sequence(message)
        # Charge only verified, new messages. Otherwise an attacker could exhaust an
        # author's rate limit by replaying its messages.
        if not self._gate.may_write(message.author):
            # Not marked as seen, so the author can still deliver it directly.
            self._rate_limited[key] = None
            return self._reject_rate_limited()
        try:
            if message.to in (None, self._context.me):
                self._start(message, forwarder)
            else:
                self._codec.admit(message)
                with self._arrival_span(message, forwarder, may_continue=False):
                    """Nothing to do: the mesh forwards it."""
        except MessageRefusedError as exc:
            self._codec.count_rejection(exc)
        except OverloadedError:
            # Not marked as seen, so the author can still deliver it directly.
            counts["gossip.dropped.overloaded"] += 1
        else:
            counts["gossip.received"] += 1
        return True

    def take_direct(self, message: Message) -> bool:
        if self._codec.was_seen(message):
            self._context.counts["gossip.direct.duplicates"] += 1
            return True
        self._record_sequence(message)
        self._start(message, forwarder=None)
        self._context.counts["gossip.direct"] += 1
        return False

    def _record_sequence(self, message: Message) -> None:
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
            self._slots.release(message.author)
            raise
        self._context.start(self._run, message, forwarder)

    async def _run(self, message: Message, forwarder: PeerId | None) -> None:
        try:
            await self._deliver(message, forwarder)
        except ZeroStateError as exc:
            self._context.counts[f"handler.refused.{exc.code}"] += 1
            _logger.info("%s from %s: %s", message.type, message.author, exc)
        except Exception:
            self._context.counts["handler.errors"] += 1
            _logger.exception("handler of %s failed", message.type)
        finally:
            self._slots.release(message.author)

    async def _deliver(self, message: Message, forwarder: PeerId | None) -> None:
        """Dispatch a message to its handler. `forwarder` is None for direct delivery."""
        may_continue = self._continues_trace(message)
        is_joining = may_continue and self._subscribers[message.type].joins
        tracer = self._context.tracer
        if forwarder is None:
            admission = self._context.trust.admit(
                message, may_continue=may_continue, is_joining=is_joining
            )
            with tracer.trace_handling(message, admission=admission):
                await self._handle(message)
            return
        with (
            self._arrival_span(
                message, forwarder, may_continue=may_continue, is_joining=is_joining
            ),
            tracer.trace_message(
                message.type, body_size=len(message.body), message_id=message.id
            ),
        ):
            await self._handle(message)

    async def _handle(self, message: Message) -> None:
        subscriber = self._subscribers.get(message.type)
        if subscriber is None:
            self._context.counts["gossip.unhandled"] += 1
            return
        await subscriber.handler(message)

    def _arrival_span(
        self,
        message: Message,
        forwarder: PeerId,
        *,
        may_continue: bool,
        is_joining: bool = False,
    ) -> AbstractContextManager[object]:
        return self._context.tracer.trace_gossip_deliver(
            message,
            forwarder=forwarder,
            admission=self._context.trust.admit(
                message,
                forwarder=forwarder,
                may_continue=may_continue,
                is_joining=is_joining,
            ),
            latency_ns=self._codec.now_unix_ns() - message.sent_unix_ns,
        )

    def _continues_trace(self, message: Message) -> bool:
        """Return whether the handler continues the trace, if the trust policy allows it."""
        subscriber = self._subscribers.get(message.type)
        return (
            subscriber is not None
            and (subscriber.joins or self._context.trust.is_trusted(message.author))
            and subscriber.continues(message)
        )
