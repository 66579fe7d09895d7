"""The peer network as the stack tells of it, from spans as peers send them."""

import asyncio

from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.peers import MESSAGE, check, close, compared, deliver, peer, publish
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from zerostate.semconv import attributes as attr
from zerostate.stack.api.routes import query_routes
from zerostate.stack.store import MemoryStore

RANGE = f"start={T0_NS - 60_000 * MS_NS}&end={T0_NS + 60_000 * MS_NS}"


def ask(path, *groups):
    store = MemoryStore()
    asyncio.run(store.write(batch(*groups)))
    client = AppClient(Starlette(routes=query_routes(store.reader)))
    return client.get(f"/api/zs/network{path}?{RANGE}")


def test_both_ends_of_a_connection_are_one():
    found = ask(
        "",
        peer("alice", check(1, "bob", p2p__clock__offset_ns=70)),
        peer("bob", check(2, "alice", start_ms=500, stood_s=2.5)),
    ).json()

    (connection,) = found["connections"]
    assert [one["service"] for one in found["peers"]] == ["alice", "bob"]
    assert connection["peers"] == ["id-alice", "id-bob"]
    assert connection["isOpen"]
    assert connection["sinceUnixNano"] == str(T0_NS - 2_000 * MS_NS)
    assert [one["by"] for one in connection["checks"]] == ["id-alice", "id-bob"]
    assert connection["checks"][0]["clockOffsetNano"] == 70
    assert connection["checks"][0]["traceId"] == trace_id(1).hex()


def test_a_connection_has_ended_until_a_later_check():
    first = check(1, "bob")
    ended = close(2, "bob", start_ms=7_000)

    (connection,) = ask("", peer("alice", first, ended)).json()["connections"]
    assert not connection["isOpen"]
    assert connection["closeReason"] == "remote"
    assert connection["sinceUnixNano"] == str(T0_NS - 2_000 * MS_NS)

    back = check(3, "bob", start_ms=10_000, stood_s=1.0)
    (connection,) = ask("", peer("alice", first, ended, back)).json()["connections"]
    assert connection["isOpen"]
    assert connection["closedUnixNano"] is None
    assert connection["sinceUnixNano"] == str(T0_NS + 9_000 * MS_NS)


def test_who_closed_a_connection_knows_why():
    found = ask(
        "",
        peer(
            "alice", check(1, "bob"), close(2, "bob", start_ms=7_000, reason="banned")
        ),
        peer("bob", close(3, "alice", start_ms=7_001)),
    ).json()

    assert found["connections"][0]["closeReason"] == "banned"


def test_a_relay_stands_between_the_peers_and_is_one_itself():
    found = ask("", peer("alice", check(1, "bob", relay__peer__id="id-relay"))).json()

    assert found["connections"][0]["relay"] == "id-relay"
    assert "id-relay" in [one["peerId"] for one in found["peers"]]


def test_a_message_is_followed_by_clocks_that_agree():
    """Carol's clock is 1 s ahead of bob's, and his 1 s behind alice's."""
    network = (
        peer("alice", publish(1), compared(2, "bob", ahead_ms=-1_000)),
        peer(
            "bob",
            deliver(2, "alice", latency_ms=-996),
            compared(3, "carol", ahead_ms=1_000),
        ),
        peer("carol", deliver(3, "bob", latency_ms=10)),
        peer("dave", check(4, "alice")),
    )

    found = ask(f"/messages/{MESSAGE}", *network).json()

    assert found["author"] == {"peerId": "id-alice", "service": "alice"}
    arrivals = [
        (one["peer"]["service"], one["hops"], one["afterNano"], one["clockErrorNano"])
        for one in found["arrivals"]
    ]
    assert arrivals == [
        ("bob", 1, 4 * MS_NS, MS_NS),
        ("carol", 2, 10 * MS_NS, 2 * MS_NS),
    ]
    assert (found["halfAfterNano"], found["allAfterNano"]) == (4 * MS_NS, 10 * MS_NS)
    assert [one["service"] for one in found["notSeenAt"]] == ["dave"]

    (message,) = ask("/messages", *network).json()["messages"]
    assert (message["messageId"], message["reached"]) == (MESSAGE, 2)


def test_a_message_that_nobody_tells_of_is_not_found():
    assert ask("/messages/77", peer("alice", publish(1))).status_code == 404


def test_spans_without_peers_are_passed_over():
    stranger = span(1, 1, "p2p.health_check", attributes=((attr.PEER_ID, 7),))

    assert ask("", of_service("odd", stranger)).json() == {
        "peers": [],
        "connections": [],
    }
