"""Persistence of peer bans across restarts."""

import json
import math
from collections import Counter

import pytest

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.evidence.identity import Identity
from zerostate.node.storage.bans import MAX_END_UNIX_NS, Bans
from zerostate.p2p import P2PConfig
from zerostate.p2p.trust import MAX_BANS, AccessList
from zerostate.testing import FakeClock
from zerostate.units import NS_PER_S

ME, BOB, CAROL = (Identity(bytes([n]) * 32).peer_id for n in (1, 2, 3))
START_NS = 1_800_000_000 * NS_PER_S


class StartedNode:
    """The ban list of a freshly started node."""

    def __init__(self, path, wall_ns=START_NS, **options):
        self.clock = FakeClock(wall_ns)
        self.access = AccessList(P2PConfig(), me=ME, counts=Counter())
        self.bans = Bans(path, self.access, self.clock, **options)
        self.bans.restore()


@pytest.fixture
def path(tmp_path):
    return tmp_path / "bans.json"


async def test_ban_survives_restart_with_remaining_duration(path):
    first = StartedNode(path)
    assert await first.bans.ban(BOB, 100.0) is None
    assert await first.bans.ban(CAROL, math.inf) is None

    later = StartedNode(path, START_NS + 40 * NS_PER_S)
    remaining_s = later.access.bans()
    assert remaining_s[BOB] == pytest.approx(
        60, abs=5
    )  # tolerance for real elapsed time
    assert remaining_s[CAROL] == math.inf
    assert later.bans.ends()[CAROL] is None
    assert later.bans.ends()[BOB] == pytest.approx(
        START_NS + 100 * NS_PER_S, abs=5 * NS_PER_S
    )


async def test_ban_expires_during_downtime(path):
    await StartedNode(path).bans.ban(BOB, 100.0)

    assert StartedNode(path, START_NS + 100 * NS_PER_S).access.bans() == {}


async def test_unban_survives_restart(path):
    first = StartedNode(path)
    await first.bans.ban(BOB, 100.0)
    await first.bans.ban(CAROL, 100.0)

    assert await first.bans.unban(BOB) == (True, None)
    assert await first.bans.unban(BOB) == (False, None)
    assert set(StartedNode(path).access.bans()) == {CAROL}


async def test_ban_takes_effect_and_reports_write_failure(path):
    def failing_write(_path, _data):
        raise StoreUnavailableError("no space left")

    node = StartedNode(path, write=failing_write)

    assert await node.bans.ban(BOB, 100.0) == "no space left"
    assert node.access.is_banned(BOB)
    assert await node.bans.unban(BOB) == (True, "no space left")
    assert not node.access.is_banned(BOB)


async def test_out_of_range_expiry_is_clamped(path):
    ends = {BOB: 10**400, CAROL: -(10**400)}
    path.write_text(json.dumps({"version": 1, "bans": ends}))
    node = StartedNode(path)

    assert set(node.access.bans()) == {BOB}
    assert node.bans.ends()[BOB] == pytest.approx(MAX_END_UNIX_NS, rel=1e-6)


async def test_full_ban_list_is_persisted(path):
    node = StartedNode(path)
    for n in range(MAX_BANS - 1):
        peer_id = Identity(n.to_bytes(32, "big")).peer_id
        node.access.ban(peer_id, 100.0, "a test")
    await node.bans.ban(BOB, 100.0)

    assert len(StartedNode(path).access.bans()) == MAX_BANS


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        "[" * 100_000,
        '{"version": 1}',
        '{"version": 2, "bans": {}}',
        json.dumps({"version": 1, "bans": {"somebody": None}}),
        json.dumps({"version": 1, "bans": {BOB: "tomorrow"}}),
        json.dumps({"version": 1, "bans": {BOB: True}}),
        json.dumps({"version": 1, "bans": {ME: None}}),
    ],
)
async def test_invalid_ban_file_fails_startup(path, text):
    path.write_text(text)

    with pytest.raises(StoreCorruptError, match="invalid ban list") as caught:
        StartedNode(path)
    assert str(path) in str(caught.value)


async def test_unreadable_ban_file_fails_startup(path):
    path.mkdir()

    with pytest.raises(StoreCorruptError, match="Is a directory"):
        StartedNode(path)
