"""Private groups on an in-memory network: joining, expiry, revocation and isolation."""

from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from zerostate.clock import SystemClock
from zerostate.errors import (
    ConfigError,
    InvalidQueryError,
    P2PError,
    PeerDeniedError,
    PeerUnreachableError,
    StoreCorruptError,
    WireError,
)
from zerostate.evidence.identity import Identity
from zerostate.node.control.group import GroupCommands
from zerostate.node.duplicates import DuplicateIdentities
from zerostate.node.group import service
from zerostate.node.group.chain import GroupChain
from zerostate.node.group.invite import Invite
from zerostate.node.group.joining import join_group, join_request, parse_join_request
from zerostate.node.group.roster import GroupSettings, Roster
from zerostate.node.group.service import Group
from zerostate.node.group.template import endpoint_of
from zerostate.p2p import P2PConfig, P2PTracer, open_peer_node
from zerostate.p2p.messages.frames import write_frame
from zerostate.p2p.node import INVITEE_SESSION_S
from zerostate.testing import SpanRecorder
from zerostate.testing.network import MemoryNetwork

OWNER, ALICE, BOB, KEY = (Identity(bytes([n]) * 32) for n in (1, 2, 3, 4))
INVITE = Invite(KEY, OWNER.peer_id, ("/dns4/hub.test/tcp/4101",), 2_000_000_000)


class SteppedClock:
    def __init__(self):
        self.offset_s = 0
        self.monotonic_ns = SystemClock().monotonic_ns

    def wall_ns(self):
        return SystemClock().wall_ns() + self.offset_s * 10**9


class World:
    def __init__(self, directory, stack):
        self.directory, self.stack = directory, stack
        self.network, self.clock = MemoryNetwork(), SteppedClock()
        self.recorder = SpanRecorder()

    async def peer(self, identity, group=OWNER.peer_id):
        return await self.stack.enter_async_context(
            open_peer_node(
                P2PConfig(group=group, dht=False, health_interval_s=0),
                identity,
                tracer=P2PTracer(self.recorder.provider),
                clock=self.clock,
                opener=self.network.opener(identity),
            )
        )

    def load(self, peers, *, payment=True):
        path = self.directory / peers.peer_id
        return Group(
            peers,
            OWNER.peer_id,
            path,
            self.clock,
            name="hub",
            settings=GroupSettings(payment=payment),
        )

    async def join(self, invite, identity, name="peer"):
        """Join, and return the roster or the error."""
        opener = self.network.opener(invite.key)
        try:
            _, roster = await join_group(invite, identity, name, self.clock, opener)
        except P2PError as exc:
            return exc
        return roster

    async def member(self, invite, identity, name):
        await self.join(invite, identity, name)
        peers = await self.peer(identity)
        group = self.load(peers)
        nursery = await self.stack.enter_async_context(trio.open_nursery())
        self.stack.callback(nursery.cancel_scope.cancel)
        nursery.start_soon(group.follow)
        await peers.connect(self.hub.addresses[0])
        await trio.sleep(1)
        return peers, group


@pytest.fixture
def open_world(tmp_path, monkeypatch):
    async def run_inline(function, *arguments):
        return function(*arguments)

    # The virtual clock would jump over the timeouts while a thread writes the roster.
    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)

    @asynccontextmanager
    async def opened(*, payment=True):
        async with AsyncExitStack() as stack:
            world = World(tmp_path, stack)
            world.hub = await world.peer(OWNER)
            world.group = world.load(world.hub, payment=payment)
            yield world

    return opened


async def test_members_connect_and_trust_each_other(open_world, autojump_clock):
    async with open_world(payment=False) as world:
        invite = await world.group.invite(60, 9)
        alice, group = await world.member(invite, ALICE, "alice")
        bob, _ = await world.member(invite, BOB, "bob")

        await bob.connect(alice.addresses[0])

        assert alice.trusted(BOB.peer_id)
        assert bob.trusted(ALICE.peer_id)
        assert not group.roster.payment
        assert not group.invites


async def test_single_use_invite_survives_a_lost_response(
    open_world, autojump_clock, monkeypatch
):
    async def lose_first(stream, data, **limits):
        monkeypatch.setattr(service, "write_frame", write_frame)
        raise PeerUnreachableError("connection reset")

    async with open_world() as world:
        invite = await world.group.invite(60, 1)
        monkeypatch.setattr(service, "write_frame", lose_first)

        assert ALICE.peer_id in (await world.join(invite, ALICE)).members
        assert ALICE.peer_id in (await world.join(invite, ALICE)).members
        assert isinstance(await world.join(invite, BOB), PeerDeniedError)


@pytest.mark.threat("non-member")
async def test_non_member_cannot_connect_to_owner_or_member(open_world, autojump_clock):
    async with open_world() as world:
        alice, _ = await world.member(await world.group.invite(60, 9), ALICE, "a")
        stranger = await world.peer(BOB, group=None)

        for peers in (world.hub, alice):
            with pytest.raises(PeerUnreachableError):
                await stranger.connect(peers.addresses[0])


@pytest.mark.parametrize("is_revoked", [False, True])
@pytest.mark.parametrize("message_type", ["task_offer", "guild_join"])
@pytest.mark.threat("invite-misuse")
async def test_invite_key_can_only_join_and_is_disconnected(
    open_world, autojump_clock, message_type, is_revoked
):
    async with open_world() as world:
        handled = []
        world.hub.handle(message_type, handled.append)
        invite = await world.group.invite(60, 9)
        if is_revoked:
            await world.group.revoke(invite.key.peer_id)
        invitee = await world.peer(invite.key)
        await invitee.connect(world.hub.addresses[0])

        with pytest.raises(P2PError):
            await invitee.request(OWNER.peer_id, message_type, b"")
        assert not world.hub.relay.relays_for(invitee.peer_id)
        await trio.sleep(INVITEE_SESSION_S + 1)

        assert not handled
        assert not invitee.connected()


@pytest.mark.parametrize("uses", [1, 2])
async def test_invite_key_is_not_reported_as_a_peer(open_world, autojump_clock, uses):
    async with open_world() as world:
        arrivals = []
        world.hub.tell_arrivals(arrivals.append)

        await world.join(await world.group.invite(60, uses), ALICE)

    assert not arrivals
    assert not world.recorder.spans


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("cause", ["has expired", "is used up", "was revoked"])
@pytest.mark.threat("leaked-invite")
async def test_invalid_invite_admits_nobody(
    open_world, autojump_clock, caplog, cause, is_restarted
):
    caplog.set_level("INFO", "zerostate.node")
    async with open_world() as world:
        invite = await world.group.invite(60, 2)
        if cause == "has expired":
            world.clock.offset_s = 61
        elif cause == "was revoked":
            await world.group.revoke(invite.key.peer_id)
        else:
            for identity in (ALICE, KEY):
                assert isinstance(await world.join(invite, identity), Roster)
        if is_restarted:
            await world.group.invite(60, 1)
            world.group = world.load(world.hub)

        result = await world.join(replace(invite, expires_unix_s=2**32 - 1), BOB)

        assert isinstance(result, PeerDeniedError)
        assert str(result) == f"cannot join the group: the invite {cause}"
        assert f"{invite.key.peer_id}: the invite {cause}" in caplog.text
        assert BOB.peer_id not in world.group.roster.members
        assert invite.key.peer_id.encode() not in world.group.roster.to_wire()


async def test_oldest_closed_invite_is_forgotten(
    open_world, autojump_clock, monkeypatch
):
    monkeypatch.setattr(service, "MAX_INVITES", 1)
    async with open_world() as world:
        invites = []
        for _ in range(2):
            invites.append(await world.group.invite(60, 1))
            await world.group.revoke(invites[-1].key.peer_id)

        assert isinstance(await world.join(invites[0], BOB), PeerUnreachableError)
        assert isinstance(await world.join(invites[1], BOB), PeerDeniedError)


async def test_expired_invite_that_the_owner_does_not_know_is_no_network_fault(
    open_world, autojump_clock
):
    async with open_world() as world:
        result = await world.join(replace(INVITE, expires_unix_s=1), BOB)

    assert str(result) == "cannot join the group: the invite has expired"


async def test_key_of_a_closed_invite_cannot_become_a_member(
    open_world, autojump_clock
):
    async with open_world() as world:
        closed = await world.group.invite(60, 1)
        await world.group.revoke(closed.key.peer_id)

        result = await world.join(await world.group.invite(60, 1), closed.key)

    assert "key cannot be a member" in str(result)


@pytest.mark.threat("roster")
async def test_removed_member_is_disconnected_everywhere_and_cannot_rejoin(
    open_world, autojump_clock
):
    async with open_world() as world:
        invite = await world.group.invite(60, 9)
        alice, _ = await world.member(invite, ALICE, "alice")
        bob, _ = await world.member(invite, BOB, "bob")
        await bob.connect(alice.addresses[0])

        assert await world.group.revoke("bob") == (BOB.peer_id, 1)
        await trio.sleep(1)

        assert not bob.connected()
        assert not alice.trusted(BOB.peer_id)
        assert isinstance(await world.join(invite, KEY), PeerDeniedError)
        assert BOB.peer_id not in world.load(alice).roster.members


@pytest.mark.threat("roster")
async def test_only_owner_invites_and_revokes(open_world, autojump_clock):
    async with open_world() as world:
        _, group = await world.member(await world.group.invite(60, 1), ALICE, "hub")

        with pytest.raises(InvalidQueryError, match="only the group's owner"):
            await group.invite(60, 9)
        with pytest.raises(InvalidQueryError, match="only the group's owner"):
            await group.revoke(ALICE.peer_id)
        with pytest.raises(InvalidQueryError, match="several members are named"):
            await world.group.revoke("hub")
        with pytest.raises(InvalidQueryError, match="owner cannot be removed"):
            await world.group.revoke(OWNER.peer_id)


@pytest.mark.threat("leaked-invite")
async def test_roster_survives_restart_without_invite_secret(
    open_world, autojump_clock, tmp_path
):
    async with open_world() as world:
        invite = await world.group.invite(60, 9)
        await world.join(invite, ALICE)

        assert world.load(world.hub).roster == world.group.roster
        assert invite.key.seed.hex() not in (tmp_path / OWNER.peer_id).read_text()


@pytest.mark.parametrize(
    ("announced", "url", "is_needed"),
    [
        ("/ip4/127.0.0.1/tcp/1", "http://127.0.0.1:8545", False),
        ("/dns4/localhost/tcp/1", "http://127.0.0.1:8545", False),
        ("/dns4/hub.test/tcp/1", "http://127.0.0.1:8545", True),
        ("/ip4/127.0.0.1/tcp/1", None, True),
    ],
)
async def test_invite_asks_for_a_chain_url_only_if_members_need_one(
    open_world, monkeypatch, announced, url, is_needed
):
    chain = GroupChain(chain_id=1, contract="0x" + "1" * 40, confirmations=1, url=url)
    async with open_world() as world:
        addresses = [f"{e}/p2p/{OWNER.peer_id}" for e in (announced, *INVITE.endpoints)]
        monkeypatch.setattr(type(world.hub), "addresses", addresses)
        world.group.roster = world.group.roster.model_copy(update={"chain": chain})

        result = await GroupCommands(world.hub, world.group).invite({"ttl_s": 60}, None)

    assert bool(result["chain_url_problem"]) == is_needed


def test_corrupt_roster_is_reported(tmp_path):
    (tmp_path / "group.json").write_text("{")

    with pytest.raises(StoreCorruptError, match="invalid roster"):
        Roster.load(tmp_path / "group.json", OWNER.peer_id)


@pytest.mark.threat("invite-misuse")
def test_join_request_is_bound_to_its_invite():
    request = join_request(ALICE, KEY.peer_id, "alice")

    assert parse_join_request(request, KEY.peer_id) == (ALICE.peer_id, "alice")
    with pytest.raises(WireError, match="another invite"):
        parse_join_request(request, BOB.peer_id)


def test_invite_survives_line_wrapping_and_quotes():
    text = INVITE.encode()

    assert Invite.decode(f" '{text[:70]}\r\n  {text[70:]}'\n").encode() == text


@given(st.integers(0, len(INVITE.encode()) - 1))
def test_truncated_invite_is_rejected(length):
    with pytest.raises(ConfigError, match="invite: "):
        Invite.decode(INVITE.encode()[:length])


@pytest.mark.parametrize(
    ("text", "endpoint"),
    [
        ("hub.test", "/dns4/hub.test/tcp/4101"),
        ("198.51.100.2:80", "/ip4/198.51.100.2/tcp/80"),
        ("2001:db8::1", "/ip6/2001:db8::1/tcp/4101"),
        ("[2001:db8::1]:80", "/ip6/2001:db8::1/tcp/80"),
        ("/dns6/hub.test/tcp/80", "/dns6/hub.test/tcp/80"),
    ],
)
def test_announce_option_accepts_common_forms(text, endpoint):
    assert endpoint_of(text, 4101) == endpoint


@pytest.mark.parametrize("text", ["", "0.0.0.0", "hub:0", "https://hub.test/"])
def test_announce_option_rejects_undialable_address(text):
    with pytest.raises(ConfigError, match="--announce: expected HOST"):
        endpoint_of(text, 4101)


async def test_member_warns_while_the_owner_sees_a_duplicate(
    open_world, autojump_clock, monkeypatch
):
    async with open_world() as world:
        invite = await world.group.invite(60, 9)
        alice = DuplicateIdentities(*await world.member(invite, ALICE, "alice"))
        await world.member(invite, BOB, "bob")
        path, copied = world.hub.path, {BOB.peer_id}
        monkeypatch.setattr(
            world.hub, "path", lambda p: replace(path(p), is_duplicated=p in copied)
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(DuplicateIdentities(world.hub, world.group).run)
            nursery.start_soon(alice.run)
            await trio.sleep(10)
            [warning] = alice.warnings()
            copied.clear()
            await trio.sleep(10)
            nursery.cancel_scope.cancel()

    assert f"identity of bob ({BOB.peer_id})" in warning
    assert alice.warnings() == []
