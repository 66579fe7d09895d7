"""`ConnectionTracker`: mapping connection events to peer sessions."""

from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest
import trio
from libp2p.connection_types import ConnectionType
from libp2p.peer.id import ID

from kit.node.hosts import ALICE, BOB, Recorder
from zerostate.p2p._libp2p.connection_tracker import ConnectionTracker

DIAL_S = 3.0
CONNECTED, DISCONNECTED = ("connected", BOB.peer_id), ("disconnected", BOB.peer_id)


@dataclass(eq=False)
class Connection:
    """Minimal stub of a libp2p connection."""

    kind: ConnectionType = ConnectionType.DIRECT
    is_closed: bool = False
    muxed_conn: object = field(
        default_factory=lambda: SimpleNamespace(peer_id=ID.from_string(BOB.peer_id))
    )

    def get_connection_type(self):
        return self.kind


@pytest.fixture
def listener():
    return Recorder(ALICE)


@pytest.fixture
def tracker(listener):
    return ConnectionTracker(listener, dial_s=DIAL_S)


def end(tracker, conn):
    conn.is_closed = True
    tracker.removed(conn)


async def test_restarted_peer_starts_new_session(autojump_clock, tracker, listener):
    old, new = Connection(), Connection()
    tracker.added(old)
    await trio.sleep(DIAL_S + 1)
    tracker.added(new)
    assert listener.presence == [CONNECTED]

    end(tracker, old)

    assert listener.presence == [CONNECTED, DISCONNECTED, CONNECTED]
    assert tracker.conns(BOB.peer_id) == {new}
    end(tracker, new)
    assert listener.presence == [CONNECTED, DISCONNECTED, CONNECTED, DISCONNECTED]


@pytest.mark.parametrize("ends_first", [0, 1])
async def test_simultaneous_dials_form_one_session(
    autojump_clock, tracker, listener, ends_first
):
    conns = [Connection(), Connection()]
    tracker.added(conns[0])
    await trio.sleep(DIAL_S - 1)
    tracker.added(conns[1])
    await trio.sleep(60)
    end(tracker, conns.pop(ends_first))
    assert listener.presence == [CONNECTED]
    end(tracker, *conns)
    assert listener.presence == [CONNECTED, DISCONNECTED]


@pytest.mark.parametrize("relayed", [0, 1])
async def test_direct_and_relayed_connections_share_session(
    autojump_clock, tracker, listener, relayed
):
    conns = [Connection(), Connection()]
    conns[relayed].kind = ConnectionType.RELAYED
    for conn in conns:
        tracker.added(conn)
        await trio.sleep(60)
    end(tracker, conns[0])
    assert listener.presence == [CONNECTED]


async def test_closing_all_connections_reports_one_disconnect(
    autojump_clock, tracker, listener
):
    conns = [Connection(), Connection()]
    for conn in conns:
        tracker.added(conn)
        await trio.sleep(60)
    for conn in conns:
        conn.is_closed = True
    for conn in conns:
        tracker.removed(conn)
    assert listener.presence == [CONNECTED, DISCONNECTED]
