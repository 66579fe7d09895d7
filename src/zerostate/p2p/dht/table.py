"""The distributed hash table: peers' records, their addresses and capabilities."""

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
from zerostate.p2p.context import Parts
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
"""Default time until a record expires, in seconds."""

MAX_OWN_RECORDS: Final = 64
"""Records of this peer that are stored again regularly; one more is refused."""

MAX_CAPABILITY_CHARS: Final = 64
"""Longest name of a capability, in characters."""

FIRST_REFRESH_S: Final = 10.0
"""From the start to the first refresh, in seconds: the first neighbours are connected
by then, and a peer that runs only briefly is spared the work."""

MAX_WAIT_S: Final = 10.0
"""Longest that an operation waits for others to finish, in seconds."""

_ATTEMPTS: Final = 3
"""If a newer record of ours exists already, the second attempt replaces it; the third
is for one that is stored meanwhile."""

_Args = TypeVarTuple("_Args")

_logger: Final = logging.getLogger("zerostate.p2p")


@dataclass(frozen=True, slots=True)
class Stored:
    """The result of `Dht.put`."""

    peers: int
    """How many other peers have confirmed that they hold it."""

    sequence: int
    """Its version."""

    expires_unix_ns: int
    """When it expires."""


@final
class SignedRecords:
    """Accepts the valid records of `zerostate.p2p.dht.records`, by our clock.

    Args:
        clock: Determines what has expired.
        counts: Receives ``refused.record_<reason>`` and ``refused.dht_<reason>``.
    """

    def __init__(self, clock: Clock, counts: Counter[str]) -> None:
        self._clock = clock
        self._counts = counts

    def valid(self, key: str, value: bytes) -> bool:
        """Return whether `value` may be stored under `key` now."""
        try:
            validate_record(key, value, now_unix_ns=self._clock.wall_ns())
        except RecordRefusedError as exc:
            self._counts[f"refused.record_{exc.reason}"] += 1
            return False
        return True

    def select(self, key: str, values: Sequence[bytes]) -> int | None:
        """Return the index of the newest valid value; None if there is none."""
        return select_record(key, values, now_unix_ns=self._clock.wall_ns())

    def refused(self, reason: str) -> None:
        """Count a request of another peer that was not served."""
        self._counts[f"refused.dht_{reason}"] += 1


@final
class Dht:
    """This peer's access to the table.

    Every operation is bounded: it asks at most 64 peers, each for at most 2 s, and
    takes 14 s at most, without the wait for other operations. Other peers' answers are
    either verified or only hints: a record carries its author's signature, and an
    address is checked by connecting to it. Peers can deny that a record exists, though.

    All raise `P2PError` if ``p2p.dht`` is false, and `OverloadedError` if an operation
    has waited `MAX_WAIT_S` for others.
    """

    def __init__(
        self,
        parts: Parts,
        *,
        addresses: Callable[[], tuple[str, ...]],
        connect: Callable[[str], Awaitable[object]],
    ) -> None:
        self._host = parts.host.dht
        self._identity = parts.identity
        self._is_on = parts.config.dht
        self._interval_s = parts.config.dht_refresh_interval_s
        self._turns = trio.Semaphore(parts.config.max_dht_operations)
        self._tracer = parts.tracer
        self._clock = parts.clock
        self._counts = parts.counts
        self._own: dict[str, tuple[bytes, Stored]] = {}
        self._being_put: Counter[str] = Counter()
        if self._is_on:
            rules = SignedRecords(parts.clock, parts.counts)
            self._host.start(rules, addresses=addresses, connect=connect)

    @property
    def is_on(self) -> bool:
        """Whether this peer participates."""
        return self._is_on

    def key(self, name: str, author: PeerId | None = None) -> str:
        """Return the key of the record `name` of `author`; None for this peer.

        Raises:
            ValueError: `name` is malformed.
        """
        return record_key(author or self._identity.peer_id, name)

    async def put(
        self, name: str, value: bytes, *, ttl_s: float = DEFAULT_TTL_S
    ) -> Stored:
        """Store `value` at the closest peers, as this peer's record `name`.

        It replaces the previous record, even one from another process with our key.
        Until it expires it is stored again at every refresh, so that it survives the
        peers that hold it now.

        Args:
            name: 1 to 48 characters of ``a-z0-9._-``.
            value: At most 4096 bytes; all peers can read it.
            ttl_s: Time until it expires, in seconds; up to a day.

        Returns:
            How many peers hold it. If none does, it is stored here, and at others with
            the next refresh.

        Raises:
            ValueError: `name` or `ttl_s` is invalid.
            MessageTooLargeError: `value` is too large.
            OverloadedError: `MAX_OWN_RECORDS` are kept already.
        """
        if not 0 < ttl_s <= MAX_TTL_S:
            raise ValueError(f"ttl_s is {ttl_s}; it is above 0, up to {MAX_TTL_S:g}")
        key = self.key(name)
        with self._tracer.trace_dht_operation("put", key, record="value") as span:
            async with self._turn():
                self._drop_expired()
                with self._reserve(key):
                    stored = await self._put(key, name, value, ttl_s)
            self._tracer.record_dht(span, peers=stored.peers)
        return stored

    @contextmanager
    def _reserve(self, key: str) -> Iterator[None]:
        # Otherwise several concurrent calls could all take the last free place.
        taken = self._own.keys() | self._being_put.keys()
        if key not in taken and len(taken) >= MAX_OWN_RECORDS:
            raise OverloadedError(f"{MAX_OWN_RECORDS} records are kept already")
        self._being_put[key] += 1
        try:
            yield
        finally:
            self._being_put[key] -= 1
            if not self._being_put[key]:
                del self._being_put[key]

    async def _put(self, key: str, name: str, value: bytes, ttl_s: float) -> Stored:
        now_ns = self._clock.wall_ns()
        expires_unix_ns = now_ns + round(ttl_s * NS_PER_S)
        # From the clock, so that it increases even after a restart.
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
            held = await self._host.put(key, data)
            if held.value == data:
                stored = Stored(held.peers, sequence, expires_unix_ns)
                self._own[key] = (data, stored)
                return stored
            newer = open_record(key, held.value)
            sequence = min(newer.sequence + 1, MAX_SEQUENCE)
        raise P2PError(f"{key} is being written elsewhere with our key")

    async def get(self, author: PeerId, name: str) -> Record | None:
        """Return the newest record `name` of `author`; None if none is found.

        Raises:
            ValueError: `name` or `author` is malformed.
        """
        key = self.key(name, author)
        with self._tracer.trace_dht_operation("get", key, record="value") as span:
            async with self._turn():
                held = await self._host.get(key)
            self._tracer.record_dht(
                span, peers=0 if held is None else held.peers, found=held is not None
            )
        return None if held is None else open_record(key, held.value)

    async def find_peer(self, peer_id: PeerId) -> tuple[str, ...]:
        """Return addresses of `peer_id`; empty if none is known.

        Raises:
            ValueError: `peer_id` is malformed.
        """
        parse_peer_id(peer_id)
        with self._tracer.trace_dht_operation("find_peer", peer_id) as span:
            async with self._turn():
                addresses = await self._host.find_peer(peer_id)
            self._tracer.record_dht(span, found=bool(addresses))
        return addresses

    async def provide(self, capability: str, *, is_background: bool = False) -> int:
        """Register this peer at the closest peers as a provider of `capability`.

        That expires after two days; `zerostate.p2p.dht.discovery.Discovery` renews it.

        Args:
            capability: 1 to 64 printable characters; all peers can read it.
            is_background: Whether it is regular upkeep, which has a separate trace.

        Returns:
            How many other peers list us now.

        Raises:
            ValueError: `capability` is malformed.
        """
        key = capability_key(capability)
        with self._tracer.trace_dht_operation(
            "put", key, record="provider", is_background=is_background
        ) as span:
            async with self._turn():
                peers = await self._host.provide(key)
            self._tracer.record_dht(span, peers=peers)
        return peers

    async def find_providers(
        self, capability: str, *, limit: int = MAX_PROVIDERS
    ) -> tuple[Contact, ...]:
        """Return up to `limit` other peers that are listed for `capability`.

        Nothing proves that they have it, or that they registered themselves.

        Raises:
            ValueError: `capability` is malformed.
        """
        key = capability_key(capability)
        with self._tracer.trace_dht_operation("get", key, record="provider") as span:
            async with self._turn():
                found = await self._host.find_providers(key, limit)
            self._tracer.record_dht(span, peers=len(found), found=bool(found))
        return found

    async def announce(self) -> None:
        """Send our changed addresses to the connected peers; best effort."""
        if self._is_on:
            await self._host.announce()

    def table_size(self) -> int:
        """Return the size of the routing table; 0 if this peer does not participate."""
        return self._host.table_size() if self._is_on else 0

    async def keep(self) -> None:
        """Refresh the table and our records regularly, until cancelled."""
        pause_s = min(FIRST_REFRESH_S, self._interval_s)
        while self._is_on:
            await trio.sleep(pause_s)
            pause_s = self._interval_s
            self._drop_expired()
            await self._attempt(self._refresh_table)
            for key in list(self._own):
                await self._attempt(self._store_again, key)

    async def _attempt(
        self, act: Callable[[*_Args], Awaitable[None]], *args: *_Args
    ) -> None:
        """Run one step of the upkeep; if it fails, the others continue."""
        try:
            await act(*args)
        except P2PError as exc:
            self._counts["dht.refresh_failed"] += 1
            _logger.warning("the DHT was not refreshed: %s", exc)
        except Exception:  # top of a background task: the node keeps running
            self._counts["dht.errors"] += 1
            _logger.exception("the DHT was not refreshed")

    async def _refresh_table(self) -> None:
        with self._tracer.trace_dht_operation(
            "find_peer", self._identity.peer_id, is_background=True
        ):
            async with self._turn():
                await self._host.refresh()

    async def _store_again(self, key: str) -> None:
        if key not in self._own:
            return
        data = self._own[key][0]
        with self._tracer.trace_dht_operation(
            "put", key, record="value", is_background=True
        ) as span:
            async with self._turn():
                held = await self._host.put(key, data)
            self._tracer.record_dht(span, peers=held.peers)
        if held.value != data and self._own.get(key, (b"",))[0] == data:
            # Another process with our key has stored a newer one, and refreshes it.
            self._counts["dht.superseded"] += 1
            del self._own[key]

    def _drop_expired(self) -> None:
        now_ns = self._clock.wall_ns()
        for key, (_, stored) in list(self._own.items()):
            if stored.expires_unix_ns <= now_ns:
                del self._own[key]

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        if not self._is_on:
            raise P2PError("this peer takes no part in the DHT; set p2p.dht to true")
        with trio.move_on_after(MAX_WAIT_S) as scope:
            await self._turns.acquire()
        if scope.cancelled_caught:
            self._counts["dht.overloaded"] += 1
            raise OverloadedError(f"no turn for a DHT operation in {MAX_WAIT_S:g} s")
        try:
            yield
        finally:
            self._turns.release()


def capability_key(capability: str) -> str:
    """Return the key under which the providers of `capability` are listed.

    Raises:
        ValueError: It is not 1 to 64 printable characters.
    """
    if not 1 <= len(capability) <= MAX_CAPABILITY_CHARS or not capability.isprintable():
        raise ValueError(
            f"not a capability: {capability[:80]!r}; "
            f"expected 1 to {MAX_CAPABILITY_CHARS} printable characters"
        )
    return f"/{NAMESPACE}/capability/{capability}"
