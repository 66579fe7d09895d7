"""Tests for the peer network endpoints."""

from dataclasses import replace

import pytest

from kit.stack.peers import MESSAGE, check, close, compared, deliver, peer, publish
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from kit.stack.temp_store import query_client
from unit.stack.api.native.test_running_tasks import Stack
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import Status, StatusCode

RANGE = f"start={T0_NS - 60_000 * MS_NS}&end={T0_NS + 60_000 * MS_NS}"
HOUR_MS = 3_600_000


def get(path, *groups):
    client = query_client(batch(*groups))
    return client.get(f"/api/zs/network{path}?{RANGE}")


def test_checks_from_both_peers_merge_into_one_connection():
    body = get(
        "",
        peer("alice", check(1, "bob", p2p__clock__offset_ns=70)),
        peer("bob", check(2, "alice", start_ms=500, stood_s=2.5)),
    ).json()

    (connection,) = body["connections"]
    assert [item["service"] for item in body["peers"]] == ["alice", "bob"]
    assert connection["peers"] == ["id-alice", "id-bob"]
    assert connection["isOpen"]
    assert connection["sinceUnixNano"] == str(T0_NS - 2_000 * MS_NS)
    assert [item["by"] for item in connection["checks"]] == ["id-alice", "id-bob"]
    assert connection["checks"][0]["clockOffsetNano"] == 70
    assert connection["checks"][0]["traceId"] == trace_id(1).hex()


def test_peer_without_checks_is_named_by_its_other_spans(monkeypatch):
    monkeypatch.setattr(
        "zerostate.stack.api.native.task_network.network.SPANS_PER_QUERY", 2
    )
    body = get(
        "",
        peer("alice", check(1, "bob"), check(2, "carol"), check(3, "silent")),
        peer("bob", *(span(4, at, start_ms=at) for at in (1, 2, 3))),
        peer("carol", span(5, 1)),
    ).json()

    names = [item["service"] for item in body["peers"]]
    assert names == ["alice", "bob", "carol", None]


def test_closed_connection_reopens_on_later_check():
    first = check(1, "bob")
    ended = close(2, "bob", start_ms=7_000)

    (connection,) = get("", peer("alice", first, ended)).json()["connections"]
    assert not connection["isOpen"]
    assert connection["closeReason"] == "remote"
    assert connection["sinceUnixNano"] == str(T0_NS - 2_000 * MS_NS)

    back = check(3, "bob", start_ms=10_000, stood_s=1.0)
    (connection,) = get("", peer("alice", first, ended, back)).json()["connections"]
    assert connection["isOpen"]
    assert connection["closedUnixNano"] is None
    assert connection["sinceUnixNano"] == str(T0_NS + 9_000 * MS_NS)


def test_specific_close_reason_overrides_remote():
    body = get(
        "",
        peer(
            "alice", check(1, "bob"), close(2, "bob", start_ms=7_000, reason="banned")
        ),
        peer("bob", close(3, "alice", start_ms=7_001)),
    ).json()

    assert body["connections"][0]["closeReason"] == "banned"


def test_relay_is_reported_and_listed_as_peer():
    body = get("", peer("alice", check(1, "bob", relay__peer__id="id-relay"))).json()

    assert body["connections"][0]["relay"] == "id-relay"
    assert "id-relay" in [item["peerId"] for item in body["peers"]]


def test_gossip_latency_is_corrected_for_clock_offsets():
    """Bob's clock is 1 s behind Alice's, and Carol's is 1 s ahead of Bob's."""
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

    body = get(f"/messages/{MESSAGE}", *network).json()

    assert body["author"] == {"peerId": "id-alice", "service": "alice"}
    arrivals = [
        (
            item["peer"]["service"],
            item["hops"],
            item["afterNano"],
            item["clockErrorNano"],
        )
        for item in body["arrivals"]
    ]
    assert arrivals == [
        ("bob", 1, 4 * MS_NS, MS_NS),
        ("carol", 2, 10 * MS_NS, 2 * MS_NS),
    ]
    assert (body["halfAfterNano"], body["allAfterNano"]) == (4 * MS_NS, 10 * MS_NS)
    assert [item["service"] for item in body["notSeenAt"]] == ["dave"]

    (message,) = get("/messages", *network).json()["messages"]
    assert (message["messageId"], message["reached"]) == (MESSAGE, 2)


@pytest.mark.parametrize(
    ("trace_state", "expected"), [("ot=th:0", (1, None)), ("ot=th:c", (4, True))]
)
def test_failed_checks_count_with_their_sampling_weight(trace_state, expected):
    error = Status(code=StatusCode.ERROR)
    failed = replace(check(1, "bob"), status=error, trace_state=trace_state)

    (connection,) = get("", peer("alice", failed)).json()["connections"]

    assert (connection["failedChecks"], connection.get("estimated")) == expected


@pytest.mark.parametrize(
    ("trace_state", "expected"),
    [("", None), ("ot=th:c", "sampled"), ("ot=th:0,zerostate=partial", "partial")],
)
def test_message_says_how_it_was_sampled(trace_state, expected):
    sent = peer("alice", replace(publish(1), trace_state=trace_state))

    (listed,) = get("/messages", sent).json()["messages"]
    spread = get(f"/messages/{MESSAGE}", sent).json()

    assert listed.get("sampling") == spread.get("sampling") == expected


def test_unknown_message_is_404():
    assert get("/messages/77", peer("alice", publish(1))).status_code == 404


def test_spans_without_peer_id_are_ignored():
    malformed = span(1, 1, "p2p.health_check", attributes=((attr.PEER_ID, 7),))

    assert get("", of_service("odd", malformed)).json() == {
        "peers": [],
        "connections": [],
        "duplicatedPeers": [],
        "disconnectedUnixNano": {},
        "silentSinceUnixNano": {},
    }


def test_latest_check_gives_the_roster_name_and_duplicate_identity():
    body = get(
        "",
        peer(
            "alice",
            check(1, "bob", peer__name="laptop", p2p__peer__is_duplicated=True),
            check(2, "carol", peer__name="old", p2p__peer__is_duplicated=True),
            check(3, "carol", peer__name="new", start_ms=9),
        ),
    ).json()

    assert [item["service"] for item in body["peers"]] == ["alice", "laptop", "new"]
    assert body["duplicatedPeers"] == ["id-bob"]


def test_lost_peer_is_disconnected_but_its_survivor_is_not():
    body = get("", peer("alice", check(1, "bob"), close(2, "bob", start_ms=9))).json()

    assert body["disconnectedUnixNano"] == {"id-bob": str(T0_NS + 9 * MS_NS)}


def test_peer_that_is_reachable_or_was_closed_locally_is_not_disconnected():
    body = get(
        "",
        peer("alice", close(1, "bob", start_ms=1), check(2, "bob", start_ms=9)),
        peer("alice", close(3, "carol", start_ms=1)),
        peer("bob", check(4, "carol"), close(5, "dave", start_ms=1, reason="local")),
    ).json()

    assert body["disconnectedUnixNano"] == {}


def test_local_close_supersedes_an_earlier_loss():
    closes = close(1, "bob", start_ms=1), close(2, "bob", start_ms=9, reason="local")

    assert get("", peer("alice", *closes)).json()["disconnectedUnixNano"] == {}


def test_returned_spans_cannot_name_or_disconnect_another_peer():
    resource = (attr.PEER_ID, "id-bob"), (attr.REPORTED_BY, "id-bob")
    claims = check(1, "carol", peer__name="other"), close(2, "carol", start_ms=9)

    body = get("", of_service("bob", *claims, resource=resource)).json()

    assert [item["service"] for item in body["peers"]] == ["bob", None]
    assert body["disconnectedUnixNano"] == {}


def network_after(seconds, *groups):
    """Return the network in a range that ends `seconds` after the last hour began."""
    end_ns = T0_NS + (seconds - 3_600) * 1_000 * MS_NS
    path = f"/api/zs/network?start={T0_NS - 7_200_000 * MS_NS}&end={end_ns}"
    stack = Stack()
    stack.export(*groups)
    return stack.client.get(path).json()


def test_connection_is_not_heard_from_once_its_only_reporter_is_silent():
    spans = check(1, "bob", start_ms=-HOUR_MS), span(2, 1, start_ms=20_000 - HOUR_MS)
    checked, last = (str(each.start_ns) for each in spans)

    assert network_after(169, peer("alice", *spans))["connections"][0]["isOpen"]
    body = network_after(171, peer("alice", *spans))

    (connection,) = body["connections"]
    assert (connection["isOpen"], connection["silentSinceUnixNano"]) == (False, checked)
    assert body["silentSinceUnixNano"] == {"id-alice": last, "id-bob": checked}


def test_connection_that_a_restarted_peer_no_longer_checks_is_not_heard_from():
    spans = (
        check(1, "bob", start_ms=-HOUR_MS),
        check(2, "carol", start_ms=600_000 - HOUR_MS),
    )

    body = network_after(601, peer("alice", *spans))

    assert [each["isOpen"] for each in body["connections"]] == [False, True]
    assert list(body["silentSinceUnixNano"]) == ["id-bob"]
