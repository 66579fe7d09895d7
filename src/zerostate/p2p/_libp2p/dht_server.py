"""Size-limited DHT stores and the server for inbound DHT requests."""

from collections.abc import Awaitable, Callable
from typing import Final, final

import trio
from libp2p.abc import INetStream
from libp2p.kad_dht.pb.kademlia_pb2 import Record
from libp2p.kad_dht.provider_store import ProviderStore
from libp2p.kad_dht.value_store import ValueStore
from libp2p.peer.peerinfo import PeerInfo
from libp2p.records.utils import InvalidRecordType
from libp2p.records.validator import NamespacedValidator
from typing_extensions import override

from zerostate.ids import PeerId
from zerostate.p2p._libp2p.failures import close_quietly
from zerostate.p2p.dht_host import MAX_PROVIDERS, RecordRules
from zerostate.p2p.limits import PeerSlots

MAX_VALUES: Final = 2048
"""Maximum values stored for other peers (9 MiB at 4.5 KiB each); the oldest is evicted."""

MAX_VALUES_PER_AUTHOR: Final = 64
"""Maximum stored values per author, so that one peer cannot displace all other records.

Equal to `zerostate.p2p.dht.table.MAX_OWN_RECORDS`. The author's oldest value is evicted.
"""

MAX_PROVIDER_KEYS: Final = 1024
"""Maximum provider keys stored for other peers; the oldest is evicted."""

MAX_STREAMS: Final = 64
"""Maximum concurrent streams. Each may buffer a 4 MiB request (py-libp2p's limit)."""

MAX_STREAMS_PER_PEER: Final = 8
"""Maximum concurrent streams per peer: one for each of its DHT operations."""

SERVE_TIMEOUT_S: Final = 10.0
"""Maximum lifetime of an inbound stream: several requests with a 2 s timeout each."""


@final
class RecordValidator(NamespacedValidator):
    """Validator that applies `RecordRules` to every key.

    It bypasses namespace dispatch, so that all rejections are counted in one place.
    """

    def __init__(self, rules: RecordRules) -> None:
        super().__init__({}, strict_validation=True)
        self._rules = rules

    @override
    def validate(self, key: str, value: bytes) -> None:
        if not self._rules.valid(key, value):
            raise InvalidRecordType("record failed validation")

    @override
    def select(self, key: str, values: list[bytes]) -> int:
        """Return the index of the best value, preferring the last on a tie.

        The stored copy comes first, so otherwise storing an identical value would be
        rejected.
        """
        best = self._rules.select(key, values)
        if best is None:
            raise InvalidRecordType("no candidate record is valid")
        return best


@final
class BoundedValueStore(ValueStore):
    """Value store limited to `MAX_VALUES` valid entries.

    py-libp2p's store accepts 50,000 values of up to 1 MiB. Each author (the part of the
    key before the last slash) is limited to `MAX_VALUES_PER_AUTHOR`.
    """

    @override
    def put(self, key: bytes, value: bytes, validity: float = 0.0) -> None:
        self._evict_for(key)
        super().put(key, value, validity)

    @override
    def put_record(self, key: bytes, record: Record) -> None:
        self._evict_for(key)
        super().put_record(key, record)

    def _evict_for(self, key: bytes) -> None:
        self.store.pop(key, None)
        author = key.rpartition(b"/")[0]
        if not author:
            return
        author_keys = [
            other for other in self.store if other.rpartition(b"/")[0] == author
        ]
        excess = len(author_keys) + 1 - MAX_VALUES_PER_AUTHOR
        for oldest in author_keys[: max(0, excess)]:
            self.store.pop(oldest)

    @override
    def _evict_if_full(self) -> None:
        while len(self.store) >= MAX_VALUES:
            self.store.pop(next(iter(self.store)))

    def remove_invalid(self, rules: RecordRules) -> None:
        for key, (record, _) in list(self.store.items()):
            text = key.decode(errors="replace")
            if rules.select(text, [record.value]) is None:
                self.remove(key)


@final
class BoundedProviderStore(ProviderStore):
    """Provider store with the newest `MAX_PROVIDERS` providers of `MAX_PROVIDER_KEYS` keys.

    py-libp2p's store has no key limit. It retains the first 20 providers of a key for
    two days, even if they are offline, and rejects all others in the meantime.
    """

    @override
    def add_provider(self, key: bytes, provider: PeerInfo) -> None:
        listed = self.providers.pop(key, {})
        listed.pop(str(provider.peer_id), None)
        while len(listed) >= MAX_PROVIDERS:
            listed.pop(next(iter(listed)))
        while len(self.providers) >= MAX_PROVIDER_KEYS:
            self.providers.pop(next(iter(self.providers)))
        self.providers[key] = listed
        super().add_provider(key, provider)


@final
class KadServer:
    """Per-peer stream limits in front of py-libp2p's DHT server.

    py-libp2p allows 12 streams in total and never times them out, so one peer with 12
    idle streams could block the server.

    Args:
        serve: Serves one stream until it ends.
        on_refused: Called with ``too_many`` or ``too_slow`` when a stream is reset.
    """

    def __init__(
        self,
        serve: Callable[[INetStream], Awaitable[None]],
        on_refused: Callable[[str], None],
    ) -> None:
        self._serve = serve
        self._on_refused = on_refused
        self._streams = PeerSlots(MAX_STREAMS_PER_PEER, MAX_STREAMS)

    async def handle(self, stream: INetStream) -> None:
        reason = "too_many"
        with self._streams.take(PeerId(str(stream.muxed_conn.peer_id))) as is_free:
            if is_free:
                with trio.move_on_after(SERVE_TIMEOUT_S) as scope:
                    await self._serve(stream)
                if not scope.cancelled_caught:
                    return
                reason = "too_slow"
        self._on_refused(reason)
        await close_quietly(stream.reset)
