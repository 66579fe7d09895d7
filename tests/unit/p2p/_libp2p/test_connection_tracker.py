"""`ConnectionTracker`: mapping connection events to peer sessions."""

from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest
import trio
from libp2p.connection_types import ConnectionType
from libp2p.peer.id import ID
from libp2p.rcmgr.metrics import Direction

from kit.node.hosts import ALICE, BOB, Recorder
from zerostate.p2p._libp2p.connection_tracker import ConnectionTracker

DIAL_S = 3.0
CONNECTED, DISCONNECTED = ("connected", BOB.peer_id), ("disconnected", BOB.peer_id)


@dataclass(eq=False)
class Connection:
    """Minimal stub of a libp2p connection."""

    kind: ConnectionType = ConnectionType.DIRECT
    is_closed: bool = False
    direction: Direction = Direction.INBOUND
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


@pytest.mark.parametrize(
    ("first", "gap_s", "is_first_alive", "expected"),
    [
        pytest.param({}, 60, True, True, id="copy"),
        pytest.param({}, 0, True, True, id="started together"),
        pytest.param({}, 10, False, False, id="restart"),
        pytest.param({"direction": Direction.OUTBOUND}, 1, True, False, id="both dial"),
        pytest.param({"kind": ConnectionType.RELAYED}, 60, True, False, id="upgrade"),
    ],
)
async def test_identity_is_duplicated_only_by_two_running_processes(
    autojump_clock, monkeypatch, tracker, *, first, gap_s, is_first_alive, expected
):
    monkeypatch.setattr(
        "zerostate.p2p._libp2p.connection_tracker.last_received_s", lambda c: c.heard_s
    )
    old, new = Connection(**first), Connection()
    tracker.added(old)
    await trio.sleep(gap_s)
    tracker.added(new)
    await trio.sleep(10)
    new.muxed_conn.heard_s = trio.current_time()
    old.muxed_conn.heard_s = trio.current_time() - (0 if is_first_alive else 10)

    assert tracker.is_duplicated(BOB.peer_id) is expected
