"""What an invite's key can reach on a group's owner, on loopback."""

import pytest

from kit.node.hosts import ALICE, BOB, CAROL, Recorder, eventually
from zerostate.errors import PeerUnreachableError
from zerostate.p2p import P2PConfig
from zerostate.p2p._libp2p import libp2p_host
from zerostate.p2p._libp2p.startup import GOSSIP_PROTOCOLS
from zerostate.p2p.host import GROUP_PROTOCOL, MESSAGE_PROTOCOL


class Owner(Recorder):
    def protocols(self):
        return frozenset({MESSAGE_PROTOCOL, GROUP_PROTOCOL})

    def is_restricted(self, peer_id):
        return peer_id == BOB.peer_id


@pytest.mark.threat("invite-misuse")
async def test_invite_key_is_offered_no_service_of_libp2p():
    outbound = P2PConfig(listen=())
    async with (
        libp2p_host(P2PConfig(), ALICE)(Owner(ALICE)) as owner,
        libp2p_host(outbound, BOB)(Recorder(BOB)) as invitee,
        libp2p_host(outbound, CAROL)(Recorder(CAROL)) as member,
    ):
        for host in (owner, invitee, member):
            await host.subscribe("topic")
        for host in (invitee, member):
            await host.connect(owner.addresses[0])
        await eventually(lambda: member.topic_peers("topic"))

        for protocol in (*GOSSIP_PROTOCOLS, "/ipfs/id/1.0.0"):
            await (await member.open_stream(ALICE.peer_id, protocol)).aclose()
            with pytest.raises(PeerUnreachableError):
                await invitee.open_stream(ALICE.peer_id, protocol)
        await invitee.ping(ALICE.peer_id)
        stream = await invitee.open_stream(ALICE.peer_id, GROUP_PROTOCOL)
        await stream.write(b"\0\0\0\1x")

        assert await stream.read_exactly(1) == b"x"
        assert not invitee.topic_peers("topic")
