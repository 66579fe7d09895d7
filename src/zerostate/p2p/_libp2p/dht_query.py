"""Kademlia request framing and iterative lookup."""

import hashlib
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, final

import base58
import trio
from google.protobuf.message import DecodeError
from libp2p.kad_dht.common import PROTOCOL_ID
from libp2p.kad_dht.pb.kademlia_pb2 import Message
from libp2p.peer.id import ID
from multiaddr import Multiaddr  # type: ignore[import-untyped]  # has no types
from multiaddr.exceptions import (  # type: ignore[import-untyped]  # has no types
    Error as MultiaddrError,
)

from zerostate.errors import PeerLostError
from zerostate.evidence.identity import parse_peer_id
from zerostate.ids import PeerId
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.dht_host import REPLICAS, Contact
from zerostate.p2p.host import Stream

KAD_PROTOCOL: Final = str(PROTOCOL_ID)
"""Kademlia protocol id, shared with go-libp2p and js-libp2p."""

MAX_RESPONSE_BYTES: Final = 256 << 10
"""Maximum response size.

A record plus 20 closer peers with addresses and signed peer records takes about 20 KiB.
"""

MAX_CONTACTS: Final = 40
"""Maximum peers accepted from one response: twice the normal list length."""

MAX_ADDRESSES: Final = 4

CONCURRENT_REQUESTS: Final = 5
"""Maximum concurrent requests per lookup.

py-libp2p resets a peer's 13th open request, so this leaves headroom for two lookups.
"""

MAX_QUERIED: Final = 64
"""Maximum peers queried per lookup, so that it ends even if closer peers keep appearing."""

_VARINT_MORE: Final = 0x80
_MAX_VARINT_BYTES: Final = 4


async def exchange(
    stream: Stream, requests: Sequence[Message], response_type: int
) -> Message:
    """Send `requests` and return the first response of type `response_type`.

    This replaces py-libp2p's requests, which wait up to 10 s per peer, leak the stream
    on cancellation, and dial under the caller's span. Responses of other types are
    skipped, because only some peers acknowledge ADD_PROVIDER.

    Raises:
        PeerLostError: The stream ended, or the response is malformed.
    """
    await stream.write(
        b"".join(framed(request.SerializeToString()) for request in requests)
    )
    for _ in requests:
        message = await _read(stream)
        if message.type == response_type:
            return message
    raise PeerLostError(f"{stream.remote} sent an unexpected response type")


def contacts(peers: Iterable[Message.Peer]) -> list[Contact]:
    valid: list[Contact] = []
    for peer in peers:
        if len(valid) >= MAX_CONTACTS:
            break
        try:
            peer_id = parse_peer_id(str(ID(peer.id)))
        except ValueError:
            continue
        valid.append(Contact(peer_id, addresses_of(peer_id, peer.addrs)))
    return valid


def addresses_of(
    peer_id: PeerId, addresses: Iterable[bytes | Multiaddr]
) -> tuple[str, ...]:
    """Return the supported `addresses`, each with a ``/p2p/<peer id>`` suffix."""
    supported: list[str] = []
    for address in addresses:
        try:
            text = str(Multiaddr(address))
            if not text.endswith(f"/p2p/{peer_id}"):
                text = f"{text}/p2p/{peer_id}"
            parse_peer_address(text)
        except (ValueError, LookupError, MultiaddrError):
            continue
        if text not in supported and len(supported) < MAX_ADDRESSES:
            supported.append(text)
    return tuple(supported)


def framed(data: bytes) -> bytes:
    length = bytearray()
    size = len(data)
    while size >= _VARINT_MORE:
        length.append(size & 0x7F | _VARINT_MORE)
        size >>= 7
    length.append(size)
    return bytes(length) + data


async def _read(stream: Stream) -> Message:
    size = 0
    for index in range(_MAX_VARINT_BYTES):
        byte = (await stream.read_exactly(1))[0]
        size |= (byte & 0x7F) << 7 * index
        if not byte & _VARINT_MORE:
            break
    if size > MAX_RESPONSE_BYTES:
        raise PeerLostError(f"response from {stream.remote} is too large: {size} bytes")
    data = await stream.read_exactly(size)
    try:
        return Message.FromString(data)
    except DecodeError as exc:
        raise PeerLostError(f"{stream.remote} sent a malformed response") from exc


Query = Callable[[Contact], Awaitable[Iterable[Contact] | None]]
"""Callback that queries a peer and returns closer peers, or None if it does not respond."""


@final
class Lookup:
    """Iterative Kademlia lookup, which repeatedly queries the closest known peers.

    It ends when the `REPLICAS` closest responsive peers have been queried, when `stop`
    is called, or after `MAX_QUERIED` requests.

    Args:
        target: The unhashed key.
        me: The local peer, which is never queried.
        start: Initial candidates.
        query: Called for up to `CONCURRENT_REQUESTS` peers concurrently.
    """

    def __init__(
        self, target: bytes, *, me: PeerId, start: Iterable[Contact], query: Query
    ) -> None:
        self._target = _point(target)
        self._query = query
        self._known: dict[PeerId, Contact] = {}
        self._ranking: list[tuple[int, PeerId]] = []
        self._queried: set[PeerId] = {me}
        self._responded: set[PeerId] = set()
        self._running = 0
        self._changed = trio.Event()
        self._is_stopped = False
        self._add(start)

    def stop(self) -> None:
        self._is_stopped = True
        self._changed.set()

    async def run(self) -> tuple[Contact, ...]:
        """Run the lookup and return the closest peers that responded, closest first.

        If it is cancelled, `closest` returns those found so far.
        """
        async with trio.open_nursery() as nursery:
            while not self._is_stopped:
                peer = self._next()
                if peer is not None and self._running < CONCURRENT_REQUESTS:
                    self._queried.add(peer.peer_id)
                    self._running += 1
                    nursery.start_soon(self._query_one, peer)
                elif self._running == 0:
                    break
                else:
                    await self._changed.wait()
                    self._changed = trio.Event()
            nursery.cancel_scope.cancel()
        return self.closest()

    def closest(self) -> tuple[Contact, ...]:
        ranked = [peer for _, peer in self._ranking if peer in self._responded]
        return tuple(self._known[peer] for peer in ranked[:REPLICAS])

    async def _query_one(self, peer: Contact) -> None:
        closer = await self._query(peer)
        if closer is None:
            self._ranking.remove(self._rank(peer.peer_id))
        else:
            self._responded.add(peer.peer_id)
            self._add(closer)
        self._running -= 1
        self._changed.set()

    def _next(self) -> Contact | None:
        # The set includes the local peer.
        if len(self._queried) > MAX_QUERIED:
            return None
        for _, peer_id in self._ranking[:REPLICAS]:
            if peer_id not in self._queried:
                return self._known[peer_id]
        return None

    def _add(self, peers: Iterable[Contact]) -> None:
        for peer in peers:
            if peer.peer_id not in self._known and peer.peer_id not in self._queried:
                self._known[peer.peer_id] = peer
                self._ranking.append(self._rank(peer.peer_id))
        self._ranking.sort()

    def _rank(self, peer_id: PeerId) -> tuple[int, PeerId]:
        return self._target ^ _point(base58.b58decode(peer_id)), peer_id


def _point(data: bytes) -> int:
    # libp2p specs, kad-dht: keys and peer ids are hashed into one space.
    return int.from_bytes(hashlib.sha256(data).digest(), "big")
