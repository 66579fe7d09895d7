"""Control API methods for peers and bans, on an in-memory network."""

import json

import pytest
import trio

from zerostate.errors import InvalidQueryError, PeerDeniedError
from zerostate.node.control.peers import MAX_BAN_S, PeerCommands
from zerostate.node.duplicates import DuplicateIdentities
from zerostate.node.storage.bans import Bans
from zerostate.testing import FakeClock
from zerostate.testing.peers import open_memory_peers
from zerostate.units import NS_PER_S


def commands(peer, write=lambda _path, _data: None):
    """Return a function that calls a peer's ``peer_*`` methods by name."""
    clock = FakeClock()
    bans = Bans("/none", peer.node.access, clock, write=write)
    methods = PeerCommands(
        peer.node, bans, dict, DuplicateIdentities(peer.node, None)
    ).methods()

    async def progress(stage, text, data=None): ...

    async def call(method, **params):
        response = await methods[f"peer_{method}"](params, progress)
        return json.loads(json.dumps(response))

    call.now_ns = clock.wall_ns()
    return call


async def test_list_includes_path_and_last_health_check():
    async with open_memory_peers(3) as (alice, bob, carol):
        await alice.node.health.check(bob.peer_id)
        result = await commands(alice)("list")

    assert (result["count"], result["bans"]) == (2, [])
    entries = {entry["peer_id"]: entry for entry in result["peers"]}
    assert set(entries) == {bob.peer_id, carol.peer_id}
    assert entries[bob.peer_id]["relay"] is None
    assert entries[bob.peer_id]["address"].startswith("/ip4/")
    assert entries[bob.peer_id]["round_trip_s"] >= 0
    assert entries[carol.peer_id]["round_trip_s"] is None


async def test_ban_disconnects_peer_until_unbanned():
    async with open_memory_peers(2) as (alice, bob):
        call = commands(alice)
        result = await call("ban", peer_id=bob.peer_id, for_s=60)
        until_unix_ns = result["until_unix_ns"]
        assert until_unix_ns == pytest.approx(call.now_ns + 60 * NS_PER_S, abs=NS_PER_S)
        assert (result["peer_id"], result["unkept"]) == (bob.peer_id, None)
        with trio.fail_after(5):
            await alice.node.wait_lost(bob.peer_id)
        with pytest.raises(PeerDeniedError):
            await alice.node.connect(bob.node.addresses[0])
        (banned,) = (await call("list"))["bans"]
        assert banned["peer_id"] == bob.peer_id

        lifted = {"peer_id": bob.peer_id, "was_banned": True, "unkept": None}
        assert await call("unban", peer_id=bob.peer_id) == lifted
        await alice.node.connect(bob.node.addresses[0])
        assert await call("unban", peer_id=bob.peer_id) == lifted | {
            "was_banned": False
        }


async def test_permanent_ban_is_not_shortened():
    async with open_memory_peers(2) as (alice, bob):
        call = commands(alice)
        for more in ({}, {"for_s": None}, {"for_s": 1}):
            result = await call("ban", peer_id=bob.peer_id, **more)
            assert result["until_unix_ns"] is None


async def test_invalid_peer_id_or_duration_is_rejected():
    async with open_memory_peers(2) as (alice, bob):
        call = commands(alice)
        for peer_id in ("bob", "", None, 7):
            for method in ("ban", "unban"):
                with pytest.raises(InvalidQueryError, match="peer_id: "):
                    await call(method, peer_id=peer_id)
        with pytest.raises(InvalidQueryError, match="cannot ban itself"):
            await call("ban", peer_id=alice.peer_id)
        for for_s in (0, -1, "1 h", True, float("nan"), MAX_BAN_S * 2):
            with pytest.raises(InvalidQueryError, match="for_s: "):
                await call("ban", peer_id=bob.peer_id, for_s=for_s)
        assert alice.node.connected() == {bob.peer_id}
