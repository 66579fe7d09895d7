"""DHT value and provider stores: size limits and eviction order."""

import pytest
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.kad_dht.pb.kademlia_pb2 import Record
from libp2p.peer.id import ID
from libp2p.peer.peerinfo import PeerInfo
from libp2p.records.utils import InvalidRecordType

from zerostate.evidence.identity import Identity
from zerostate.p2p._libp2p.dht_server import (
    MAX_PROVIDER_KEYS,
    MAX_VALUES,
    MAX_VALUES_PER_AUTHOR,
    BoundedProviderStore,
    BoundedValueStore,
    RecordValidator,
)
from zerostate.p2p.dht.table import MAX_OWN_RECORDS
from zerostate.p2p.dht_host import MAX_PROVIDERS
from zerostate.testing.memory_dht import MemoryDht


class KeyOnlyHost:
    """Minimal stub of a libp2p host."""

    def __init__(self):
        self.key_pair = create_new_key_pair(b"k" * 32)

    def get_id(self):
        return ID.from_pubkey(self.key_pair.public_key)

    def get_private_key(self):
        return self.key_pair.private_key


class EvenLengths:
    """Rules under which even-length values are valid and the longest wins."""

    def valid(self, key, value):
        return len(value) % 2 == 0

    def select(self, key, values):
        valid = [index for index, v in enumerate(values) if self.valid(key, v)]
        return max(valid, key=lambda index: (len(values[index]), index), default=None)

    def refused(self, reason):
        raise AssertionError(reason)


def peer(number):
    seed = number.to_bytes(32, "big")
    return PeerInfo(ID.from_string(Identity(seed).peer_id), [])


def test_provider_store_evicts_oldest_provider():
    store = BoundedProviderStore(KeyOnlyHost())
    providers_added = [peer(number) for number in range(MAX_PROVIDERS + 2)]
    for provider in providers_added[:MAX_PROVIDERS]:
        store.add_provider(b"key", provider)
    store.add_provider(b"key", providers_added[0])
    for provider in providers_added[MAX_PROVIDERS:]:
        store.add_provider(b"key", provider)

    retained = [provider.peer_id for provider in store.get_providers(b"key")]
    expected = [
        *providers_added[3:MAX_PROVIDERS],
        providers_added[0],
        *providers_added[MAX_PROVIDERS:],
    ]
    assert retained == [provider.peer_id for provider in expected]


def test_provider_store_evicts_oldest_key():
    store = BoundedProviderStore(KeyOnlyHost())
    keys = [number.to_bytes(4, "big") for number in range(MAX_PROVIDER_KEYS + 1)]
    for key in keys:
        store.add_provider(key, peer(1))

    assert list(store.providers) == keys[1:]


def test_value_store_evicts_oldest_value():
    store = BoundedValueStore(KeyOnlyHost(), peer(1).peer_id)
    keys = [number.to_bytes(4, "big") for number in range(MAX_VALUES)]
    for key in keys:
        store.put_record(key, Record(key=key, value=b"v1"))
    store.put_record(keys[0], Record(key=keys[0], value=b"v2"))
    store.put(b"own", b"v1")

    assert list(store.store) == [*keys[2:], keys[0], b"own"]
    assert store.get(keys[0]).value == b"v2"


def test_value_store_limits_values_per_author():
    store = BoundedValueStore(KeyOnlyHost(), peer(1).peer_id)
    other = b"/zerostate/peer/other/x"
    keys = [b"/zerostate/peer/one/%d" % n for n in range(MAX_VALUES_PER_AUTHOR)]
    for key in (other, *keys, keys[0]):
        store.put_record(key, Record(key=key, value=b"v1"))
    assert list(store.store) == [other, *keys[1:], keys[0]]

    store.put(b"/zerostate/peer/one/more", b"v1")
    assert list(store.store)[:2] == [other, keys[2]]
    assert len(store.store) == 1 + MAX_VALUES_PER_AUTHOR
    assert MAX_VALUES_PER_AUTHOR >= MAX_OWN_RECORDS


def test_remove_invalid_drops_invalid_values():
    store = BoundedValueStore(KeyOnlyHost(), peer(1).peer_id)
    store.put(b"good", b"ok")
    store.put(b"bad", b"odd")
    store.put(b"\xff", b"ok")

    store.remove_invalid(EvenLengths())

    assert list(store.store) == [b"good", b"\xff"]


@pytest.mark.parametrize("key", ["plain", "/pk/x", "/ipns/x", "/zerostate/x", ""])
def test_validator_applies_rules_to_every_key(key):
    validator = RecordValidator(EvenLengths())

    validator.validate(key, b"ok")
    with pytest.raises(InvalidRecordType):
        validator.validate(key, b"odd")
    assert validator.select(key, [b"ok", b"odd", b"long", b"long"]) == 3
    with pytest.raises(InvalidRecordType):
        validator.select(key, [b"odd"])


async def test_memory_dht_requires_start():
    with pytest.raises(RuntimeError, match="has not been started"):
        await MemoryDht(None).get("/zerostate/peer/x/y")
