"""The `Dht` client on the in-memory network."""

import pytest
import trio
import trio.testing
from opentelemetry.trace import StatusCode

from zerostate.errors import MessageTooLargeError, OverloadedError, P2PError
from zerostate.p2p import P2PConfig
from zerostate.p2p.dht.records import MAX_SEQUENCE, encode_record
from zerostate.p2p.dht.table import (
    FIRST_REFRESH_S,
    MAX_OWN_RECORDS,
    SignedRecords,
    capability_key,
)
from zerostate.testing import FakeClock, SpanRecorder, assert_trace
from zerostate.testing.peers import open_memory_peers
from zerostate.units import NS_PER_S


def attributes(recorder, name):
    return dict(recorder.named(name).attributes)


async def test_record_is_readable_under_authors_id():
    async with open_memory_peers(3) as (alice, bob, carol):
        stored = await alice.node.dht.put("status", b"up", ttl_s=60)

        record = await carol.node.dht.get(alice.peer_id, "status")
        assert stored.peers == 2
        assert (record.author, record.name, record.value) == (
            alice.peer_id,
            "status",
            b"up",
        )
        assert record.sequence == stored.sequence
        assert record.expires_unix_ns == stored.expires_unix_ns
        assert await carol.node.dht.get(bob.peer_id, "status") is None


async def test_sequence_increases_when_clock_stands_still():
    clock = FakeClock()
    async with open_memory_peers(3, clock=clock) as (alice, _, carol):
        first = await alice.node.dht.put("status", b"up")
        second = await alice.node.dht.put("status", b"down")

        assert second.sequence == first.sequence + 1
        record = await carol.node.dht.get(alice.peer_id, "status")
        assert record.value == b"down"


async def test_put_after_restart_continues_stored_sequence():
    clock = FakeClock()
    async with open_memory_peers(2, clock=clock) as (alice, bob):
        earlier_sequence = clock.wall_ns() + 5
        data = encode_record(
            alice.identity,
            "status",
            b"before the crash",
            sequence=earlier_sequence,
            expires_unix_ns=clock.wall_ns() + 60 * NS_PER_S,
        )
        await bob.host.dht.put(alice.node.dht.key("status"), data)

        stored = await alice.node.dht.put("status", b"after it")

        assert (stored.sequence, stored.peers) == (earlier_sequence + 1, 1)
        record = await bob.node.dht.get(alice.peer_id, "status")
        assert record.value == b"after it"


async def test_put_fails_when_record_cannot_be_superseded():
    clock = FakeClock()
    async with open_memory_peers(2, clock=clock) as (alice, bob):
        data = encode_record(
            alice.identity,
            "status",
            b"\xff" * 9,
            sequence=MAX_SEQUENCE,
            expires_unix_ns=clock.wall_ns() + 9_000 * NS_PER_S,
        )
        await bob.host.dht.put(alice.node.dht.key("status"), data)

        with pytest.raises(P2PError, match="written by another process"):
            await alice.node.dht.put("status", b"")


async def test_expired_record_is_not_returned_and_is_counted():
    clock = FakeClock()
    async with open_memory_peers(2, clock=clock) as (alice, bob):
        await alice.node.dht.put("status", b"up", ttl_s=60)
        clock.advance(61)

        assert await bob.node.dht.get(alice.peer_id, "status") is None
        assert bob.node.stats()["refused.record_expired"] >= 1


async def test_record_rejections_are_counted_by_reason():
    async with open_memory_peers(2) as (alice, bob):
        now_ns = FakeClock().wall_ns()
        counts = bob.node._context.counts
        rules = SignedRecords(FakeClock(), counts)
        key = alice.node.dht.key("status")

        def record(by, name="status", ttl_s=60):
            expires_unix_ns = now_ns + ttl_s * NS_PER_S
            return encode_record(
                by, name, b"", sequence=1, expires_unix_ns=expires_unix_ns
            )

        assert rules.valid(key, record(alice.identity))
        assert not rules.valid(key, record(bob.identity))
        assert not rules.valid(key, record(alice.identity, "other"))
        assert not rules.valid("/pk/other", record(alice.identity))
        assert not rules.valid(key, b"x" * 5000)
        assert not rules.valid(key, b"x")
        assert not rules.valid(key, record(alice.identity, ttl_s=0))
        assert not rules.valid(key, record(alice.identity, ttl_s=90_000))

        assert {
            name: count
            for name, count in bob.node.stats().items()
            if name.startswith("refused.record")
        } == {
            "refused.record_wrong_author": 1,
            "refused.record_wrong_key": 1,
            "refused.record_namespace": 1,
            "refused.record_too_large": 1,
            "refused.record_bad_envelope": 1,
            "refused.record_expired": 1,
            "refused.record_too_long": 1,
        }


async def test_invalid_arguments_are_rejected():
    async with open_memory_peers(2) as (alice, bob):
        dht = alice.node.dht
        with pytest.raises(ValueError, match="expected 1 to 48 characters"):
            await dht.put("Status", b"")
        for ttl_s in (0, -1, 86_401, float("nan")):
            with pytest.raises(ValueError, match="ttl_s"):
                await dht.put("status", b"", ttl_s=ttl_s)
        with pytest.raises(MessageTooLargeError):
            await dht.put("status", b"x" * 4097)
        with pytest.raises(ValueError, match="peer id"):
            await dht.get("nobody", "status")
        with pytest.raises(ValueError, match="peer id"):
            await dht.find_peer("nobody")
        for capability in ("", "x" * 65, "a\nb"):
            with pytest.raises(ValueError, match="invalid capability"):
                await dht.provide(capability)
        assert await bob.node.dht.get(alice.peer_id, "status") is None


async def test_own_records_are_limited_until_one_expires():
    clock = FakeClock()
    async with open_memory_peers(1, clock=clock) as [alice]:
        for number in range(MAX_OWN_RECORDS):
            await alice.node.dht.put(f"n{number}", b"", ttl_s=60 + number)
        await alice.node.dht.put("n0", b"again", ttl_s=60)
        with pytest.raises(OverloadedError):
            await alice.node.dht.put("one-more", b"")

        clock.advance(60.5)
        await alice.node.dht.put("one-more", b"")


async def test_spans_record_operation_and_result():
    async with open_memory_peers(3, chain=True) as (alice, bob, carol):
        await alice.node.dht.put("status", b"secret")
        await bob.node.dht.get(alice.peer_id, "other")
        await carol.node.dht.find_peer(alice.peer_id)

    key = alice.node.dht.key("status")
    assert attributes(alice.recorder, "p2p.dht.put") == {
        "dht.operation": "put",
        "dht.key": key,
        "dht.record": "value",
        "dht.peers": 2,
    }
    assert attributes(bob.recorder, "p2p.dht.get") == {
        "dht.operation": "get",
        "dht.key": key.replace("status", "other"),
        "dht.record": "value",
        "dht.peers": 0,
        "dht.found": False,
    }
    assert attributes(carol.recorder, "p2p.dht.find_peer") == {
        "dht.operation": "find_peer",
        "dht.key": alice.peer_id,
        "dht.found": True,
    }


async def test_provider_spans_record_kind_and_result():
    async with open_memory_peers(3) as (alice, bob, carol):
        assert await alice.node.dht.provide("wasm") == 2
        (provider,) = await carol.node.dht.find_providers("wasm")
        assert await carol.node.dht.find_providers("gpu") == ()

    assert (provider.peer_id, provider.addresses) == (
        alice.peer_id,
        alice.node.addresses,
    )
    assert attributes(alice.recorder, "p2p.dht.put") == {
        "dht.operation": "put",
        "dht.key": "/zerostate/capability/wasm",
        "dht.record": "provider",
        "dht.peers": 2,
    }
    first, second = carol.recorder.spans
    assert first.attributes["dht.record"] == "provider"
    assert (first.attributes["dht.peers"], first.attributes["dht.found"]) == (1, True)
    assert (second.attributes["dht.peers"], second.attributes["dht.found"]) == (
        0,
        False,
    )
    assert list(bob.recorder.spans) == []


async def test_operation_adopts_callers_span():
    async with open_memory_peers(2) as (alice, bob):
        tracer = alice.node._context.tracer
        dht = alice.node.dht
        with tracer.trace_dht_operation("put", dht.key("status")):
            await dht.put("status", b"up")
        with tracer.trace_dht_operation("find_peer", bob.peer_id):
            await dht.find_peer(bob.peer_id)
        with tracer.trace_dht_operation("get", capability_key("wasm")):
            await dht.find_providers("wasm")

    assert_trace(alice.recorder.spans[:1], "p2p.dht.put")
    assert [span.name for span in alice.recorder.spans] == [
        "p2p.dht.put",
        "p2p.dht.find_peer",
        "p2p.dht.get",
    ]
    assert attributes(alice.recorder, "p2p.dht.put")["dht.peers"] == 1


async def test_trace_dht_operation_rejects_unknown_operation():
    async with open_memory_peers(1) as [alice]:
        with pytest.raises(ValueError, match="operation must be one of"):
            alice.node._context.tracer.trace_dht_operation("delete", "key")


async def test_operation_fails_when_dht_is_disabled():
    off = P2PConfig(dht=False)
    async with open_memory_peers(2, config=off) as (alice, _):
        with pytest.raises(P2PError, match="set dht to true"):
            await alice.node.dht.put("status", b"up")
        assert alice.node.dht.table_size() == 0

    (span,) = alice.recorder.spans
    assert span.status.status_code is StatusCode.ERROR


async def test_queued_operation_times_out_as_overloaded(autojump_clock):
    config = P2PConfig(max_dht_operations=1, ping_misses=100)
    async with open_memory_peers(2, config=config) as (alice, bob):
        alice.host.freeze()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(alice.node.dht.find_peer, bob.peer_id)
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(OverloadedError):
                await alice.node.dht.get(bob.peer_id, "status")
            alice.host.thaw()

        assert alice.node.stats()["dht.overloaded"] == 1


async def test_records_are_republished_to_later_peers(autojump_clock):
    recorder = SpanRecorder()
    async with open_memory_peers(2, recorder=recorder) as (alice, bob):
        await alice.host.disconnect(bob.peer_id)
        assert (await alice.node.dht.put("status", b"up")).peers == 0
        assert await bob.node.dht.get(alice.peer_id, "status") is None
        await alice.node.connect(bob.node.addresses[0])
        recorder.clear()

        await trio.sleep(FIRST_REFRESH_S + 0.5)

        assert bob.host.dht._values == alice.host.dht._values != {}
    maintenance = [s for s in recorder.spans if s.name.startswith("p2p.dht")]
    assert sorted(span.name for span in maintenance) == [
        "p2p.dht.find_peer",
        "p2p.dht.find_peer",
        "p2p.dht.put",
    ]
    assert all(span.parent is None for span in maintenance)
    assert all(span.attributes["zerostate.background"] for span in maintenance)


async def test_superseded_record_is_no_longer_republished(
    autojump_clock,
):
    clock = FakeClock()
    config = P2PConfig(dht_refresh_interval_s=20)
    async with open_memory_peers(2, clock=clock, config=config) as (alice, bob):
        await alice.node.dht.put("status", b"old", ttl_s=600)
        newer = encode_record(
            alice.identity,
            "status",
            b"new",
            sequence=clock.wall_ns() + 1,
            expires_unix_ns=clock.wall_ns() + 600 * NS_PER_S,
        )
        await bob.host.dht.put(alice.node.dht.key("status"), newer)

        await trio.sleep(50)

        assert alice.node.stats()["dht.superseded"] == 1
        assert (await bob.node.dht.get(alice.peer_id, "status")).value == b"new"


async def test_concurrent_puts_respect_record_limit(autojump_clock):
    async with open_memory_peers(2) as (alice, _):
        for number in range(MAX_OWN_RECORDS - 1):
            await alice.node.dht.put(f"n{number}", b"")
        rejected = []

        async def put(name):
            try:
                await alice.node.dht.put(name, b"")
            except OverloadedError:
                rejected.append(name)

        alice.host.freeze()
        async with trio.open_nursery() as nursery:
            for name in ("x", "y", "z", "n0"):
                nursery.start_soon(put, name)
            await trio.testing.wait_all_tasks_blocked()
            alice.host.thaw()

        assert len(rejected) == 2
        assert "n0" not in rejected
        assert len(alice.node.dht._own) == MAX_OWN_RECORDS


class FailingDhtHost:
    """DHT host whose refresh fails, and whose put fails for one key."""

    def __init__(self, inner, key):
        self._inner = inner
        self._key = key
        self.stored = []

    async def refresh(self):
        raise P2PError("a test")

    async def put(self, key, value):
        if key == self._key:
            raise RuntimeError("a test")
        self.stored.append(key)
        return await self._inner.put(key, value)


async def test_failing_record_does_not_block_other_refreshes(autojump_clock, caplog):
    async with open_memory_peers(2) as (alice, _):
        dht = alice.node.dht
        for name in ("a", "b", "c"):
            await dht.put(name, b"", ttl_s=3600)
        dht._host = table = FailingDhtHost(alice.host.dht, dht.key("a"))

        await trio.sleep(FIRST_REFRESH_S + 1)

        assert table.stored == [dht.key("b"), dht.key("c")]
        assert alice.node.stats()["dht.refresh_failed"] == 1
        assert alice.node.stats()["dht.errors"] == 1
        assert "a test" in caplog.text
