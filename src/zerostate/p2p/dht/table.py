"""DHT client for peer records, addresses and capability providers."""

import logging
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import Final, TypeVarTuple, final

import trio

from zerostate.clock import Clock
from zerostate.errors import OverloadedError, P2PError, RecordRefusedError
from zerostate.evidence.identity import parse_peer_id
from zerostate.ids import PeerId
from zerostate.p2p.context import PeerContext
from zerostate.p2p.dht.records import (
    MAX_SEQUENCE,
    MAX_TTL_S,
    NAMESPACE,
    Record,
    encode_record,
    open_record,
    record_key,
    select_record,
    validate_record,
)
from zerostate.p2p.dht_host import MAX_PROVIDERS, Contact
from zerostate.units import NS_PER_S

DEFAULT_TTL_S: Final = 3600.0

MAX_OWN_RECORDS: Final = 64
"""Maximum records that this peer republishes; further ones are rejected."""

MAX_CAPABILITY_CHARS: Final = 64

FIRST_REFRESH_S: Final = 10.0
"""Delay before the first refresh.

The first neighbours are connected by then, and short-lived peers skip the work.
"""

MAX_WAIT_S: Final = 10.0

_ATTEMPTS: Final = 3
"""Maximum attempts per put: one retry for an existing newer record, and one for a concurrent write.
"""

_Args = TypeVarTuple("_Args")

_logger: Final = logging.getLogger("zerostate.p2p")


@dataclass(frozen=True, slots=True)
class Stored:
    """The result of `Dht.put`."""

    peers: int
    """Number of other peers that confirmed storing the record."""

    sequence: int
    """Version number of the record."""

    expires_unix_ns: int
    """Expiry time of the record."""


@final
class SignedRecords:
    """`RecordRules` that accept valid, unexpired `zerostate.p2p.dht.records`.

    Rejections are counted in `counts` as ``refused.record_<reason>`` and
    ``refused.dht_<reason>``.
    """

    def __init__(self, clock: Clock, counts: Counter[str]) -> None:
        self._clock = clock
        self._counts = counts

    def valid(self, key: str, value: bytes) -> bool:
        try:
            validate_record(key, value, now_unix_ns=self._clock.wall_ns())
        except RecordRefusedError as exc:
            self._counts[f"refused.record_{exc.reason}"] += 1
            return False
        return True

    def select(self, key: str, values: Sequence[bytes]) -> int | None:
        return select_record(key, values, now_unix_ns=self._clock.wall_ns())

    def refused(self, reason: str) -> None:
        self._counts[f"refused.dht_{reason}"] += 1


@final
class Dht:
    """This peer's DHT client.

    Each operation queries at most 64 peers, for at most 2 s each, and takes at most 14
    s excluding queueing. Responses are either verified or treated as hints: records are
    signed by their author, and addresses are verified by connecting. Peers can still
    withhold a record.

    All operations raise `P2PError` if ``p2p.dht`` is false, and `OverloadedError` after
    queueing for `MAX_WAIT_S`.
    """

    def __init__(
        self,
        parts: PeerContext,
        *,
        addresses: Callable[[], tuple[str, ...]],
        connect: Callable[[str], Awaitable[object]],
    ) -> None:
        self._host = parts.host.dht
        self._identity = parts.identity
        self._is_on = parts.config.dht
        self._interval_s = parts.config.dht_refresh_interval_s
        self._slots = trio.Semaphore(parts.config.max_dht_operations)
        self._tracer = parts.tracer
        self._clock = parts.clock
        self._counts = parts.counts
        self._own: dict[str, tuple[bytes, Stored]] = {}
        self._puts_in_flight: Counter[str] = Counter()
        if self._is_on:
            rules = SignedRecords(parts.clock, parts.counts)
            self._host.start(rules, addresses=addresses, connect=connect)

    @property
    def is_on(self) -> bool:
        return self._is_on

    def key(self, name: str, author: PeerId | None = None) -> str:
        """Return the DHT key for the record `name`; `author` defaults to this peer.

        Raises:
            ValueError: `name` is malformed.
        """
        return record_key(author or self._identity.peer_id, name)

    async def put(
        self, name: str, value: bytes, *, ttl_s: float = DEFAULT_TTL_S
    ) -> Stored:
        """Store `value` at the closest peers, as this peer's record `name`.

        This replaces the previous record, even one from another process with the same
        key. The record is republished on every refresh until it expires, so it outlives
        the peers that currently store it.

        Args:
            name: 1 to 48 characters of ``a-z0-9._-``.
            value: At most 4096 bytes; all peers can read it.
            ttl_s: Time until it expires, in seconds; up to a day.

        Returns:
            The outcome. If no other peer stored the record, it is stored locally and
                replicated on the next refresh.

        Raises:
            ValueError: `name` or `ttl_s` is invalid.
            MessageTooLargeError: `value` is too large.
            OverloadedError: This peer already has `MAX_OWN_RECORDS` records.
        """
        if not 0 < ttl_s <= MAX_TTL_S:
            raise ValueError(f"ttl_s must be > 0 and <= {MAX_TTL_S:g}, got {ttl_s}")
        key = self.key(name)
        with self._tracer.trace_dht_operation("put", key, record="value") as span:
            async with self._operation_slot():
                self._drop_expired()
                with self._reserve(key):
                    stored = await self._put(key, name, value, ttl_s)
            self._tracer.record_dht(span, peers=stored.peers)
        return stored

    @contextmanager
    def _reserve(self, key: str) -> Iterator[None]:
        # Count in-flight puts, or concurrent calls could all claim the last slot.
        taken = self._own.keys() | self._puts_in_flight.keys()
        if key not in taken and len(taken) >= MAX_OWN_RECORDS:
            raise OverloadedError(f"limit of {MAX_OWN_RECORDS} DHT records reached")
        self._puts_in_flight[key] += 1
        try:
            yield
        finally:
            self._puts_in_flight[key] -= 1
            if not self._puts_in_flight[key]:
                del self._puts_in_flight[key]

    async def _put(self, key: str, name: str, value: bytes, ttl_s: float) -> Stored:
        now_ns = self._clock.wall_ns()
        expires_unix_ns = now_ns + round(ttl_s * NS_PER_S)
        # Use the time, so that the sequence also increases across restarts.
        sequence = now_ns
        if key in self._own:
            sequence = max(sequence, self._own[key][1].sequence + 1)
        for _ in range(_ATTEMPTS):
            data = encode_record(
                self._identity,
                name,
                value,
                sequence=sequence,
                expires_unix_ns=expires_unix_ns,
            )
            stored_value = await self._host.put(key, data)
            if stored_value.value == data:
                stored = Stored(stored_value.peers, sequence, expires_unix_ns)
                self._own[key] = (data, stored)
                return stored
            newer = open_record(key, stored_value.value)
            sequence = min(newer.sequence + 1, MAX_SEQUENCE)
        raise P2PError(
            f"{key} is being written by another process with the same identity"
        )

    async def get(self, author: PeerId, name: str) -> Record | None:
        """Fetch the latest version of `author`'s record `name`, or None if it is not found.

        Raises:
            ValueError: `name` or `author` is malformed.
        """
        key = self.key(name, author)
        with self._tracer.trace_dht_operation("get", key, record="value") as span:
            async with self._operation_slot():
                stored_value = await self._host.get(key)
            self._tracer.record_dht(
                span,
                peers=0 if stored_value is None else stored_value.peers,
                found=stored_value is not None,
            )
        return None if stored_value is None else open_record(key, stored_value.value)

    async def find_peer(self, peer_id: PeerId) -> tuple[str, ...]:
        """Return addresses of `peer_id`; empty if none is known.

        Raises:
            ValueError: `peer_id` is malformed.
        """
        parse_peer_id(peer_id)
        with self._tracer.trace_dht_operation("find_peer", peer_id) as span:
            async with self._operation_slot():
                addresses = await self._host.find_peer(peer_id)
            self._tracer.record_dht(span, found=bool(addresses))
        return addresses

    async def provide(self, capability: str, *, is_background: bool = False) -> int:
        """Register this peer at the closest peers as a provider of `capability`.

        The registration expires after two days; `zerostate.p2p.dht.discovery.Discovery`
        renews it.

        Args:
            capability: 1 to 64 printable characters; all peers can read it.
            is_background: Whether this is periodic maintenance, which starts a new
                trace.

        Returns:
            The number of other peers that now list this peer.

        Raises:
            ValueError: `capability` is malformed.
        """
        key = capability_key(capability)
        with self._tracer.trace_dht_operation(
            "put", key, record="provider", is_background=is_background
        ) as span:
            async with self._operation_slot():
                peers = await self._host.provide(key)
            self._tracer.record_dht(span, peers=peers)
        return peers

    async def find_providers(
        self, capability: str, *, limit: int = MAX_PROVIDERS
    ) -> tuple[Contact, ...]:
        """Return up to `limit` other providers of `capability`.

        Provider entries are unverified: the peer may lack the capability, or a third
        party may have registered it.

        Raises:
            ValueError: `capability` is malformed.
        """
        key = capability_key(capability)
        with self._tracer.trace_dht_operation("get", key, record="provider") as span:
            async with self._operation_slot():
                providers = await self._host.find_providers(key, limit)
            self._tracer.record_dht(span, peers=len(providers), found=bool(providers))
        return providers

    async def announce(self) -> None:
        """Push this peer's updated addresses to connected peers; best effort."""
        if self._is_on:
            await self._host.announce()

    def table_size(self) -> int:
        """Return the size of the routing table, or 0 if the DHT is disabled."""
        return self._host.table_size() if self._is_on else 0

    async def keep(self) -> None:
        """Periodically refresh the routing table and republish records, until cancelled."""
        delay_s = min(FIRST_REFRESH_S, self._interval_s)
        while self._is_on:
            await trio.sleep(delay_s)
            delay_s = self._interval_s
            self._drop_expired()
            await self._attempt(self._refresh_table)
            for key in list(self._own):
                await self._attempt(self._republish, key)

    async def _attempt(
        self, step: Callable[[*_Args], Awaitable[None]], *args: *_Args
    ) -> None:
        """Run one maintenance step, logging a failure so that the other steps continue."""
        try:
            await step(*args)
        except P2PError as exc:
            self._counts["dht.refresh_failed"] += 1
            _logger.warning("DHT refresh failed: %s", exc)
        except Exception:  # a background failure must not stop the node
            self._counts["dht.errors"] += 1
            _logger.exception("DHT refresh failed")

    async def _refresh_table(self) -> None:
        with self._tracer.trace_dht_operation(
            "find_peer", self._identity.peer_id, is_background=True
        ):
            async with self._operation_slot():
                await self._host.refresh()

    async def _republish(self, key: str) -> None:
        if key not in self._own:
            return
        data = self._own[key][0]
        with self._tracer.trace_dht_operation(
            "put", key, record="value", is_background=True
        ) as span:
            async with self._operation_slot():
                stored_value = await self._host.put(key, data)
            self._tracer.record_dht(span, peers=stored_value.peers)
        if stored_value.value != data and self._own.get(key, (b"",))[0] == data:
            # Another process with the same identity has published a newer record.
            self._counts["dht.superseded"] += 1
            del self._own[key]

    def _drop_expired(self) -> None:
        now_ns = self._clock.wall_ns()
        for key, (_, stored) in list(self._own.items()):
            if stored.expires_unix_ns <= now_ns:
                del self._own[key]

    @asynccontextmanager
    async def _operation_slot(self) -> AsyncIterator[None]:
        if not self._is_on:
            raise P2PError("the DHT is disabled on this peer; set dht to true")
        with trio.move_on_after(MAX_WAIT_S) as scope:
            await self._slots.acquire()
        if scope.cancelled_caught:
            self._counts["dht.overloaded"] += 1
            raise OverloadedError(
                f"too many concurrent DHT operations; gave up after {MAX_WAIT_S:g} s"
            )
        try:
            yield
        finally:
            self._slots.release()


def capability_key(capability: str) -> str:
    """Return the provider key for `capability`.

    Raises:
        ValueError: `capability` is not 1 to 64 printable characters.
    """
    if not 1 <= len(capability) <= MAX_CAPABILITY_CHARS or not capability.isprintable():
        raise ValueError(
            f"invalid capability {capability[:80]!r}; "
            f"expected 1 to {MAX_CAPABILITY_CHARS} printable characters"
        )
    return f"/{NAMESPACE}/capability/{capability}"
