"""The state of the incident list while peers have no tasks."""

from dataclasses import replace

import pytest

from kit.stack.peers import check, close
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import query_client
from zerostate.stack.otlp import SpanKind
from zerostate.testing import FakeClock
from zerostate.trace_analysis.reading.tables.conventions import NETWORK_SCOPE


def peer(name, *spans):
    resource = (("peer.id", f"id-{name}"),)
    return of_service(name, *spans, resource=resource, scope=f"{NETWORK_SCOPE}p2p")


RECENT = peer("alice", check(2, "bob", start_ms=550_000))
FAILED = replace(
    check(5, "carl", start_ms=550_000), status=span(5, 1, error=True).status
)


@pytest.mark.parametrize(
    ("groups", "state"),
    [
        ([RECENT], "idle"),
        ([peer("alice", check(2, "bob", start_ms=300_000))], "no_data"),
        ([RECENT, peer("alice", close(3, "bob", start_ms=560_000))], "no_data"),
        ([RECENT, of_service("shop", span(4, 1, kind=SpanKind.SERVER))], "no_data"),
        ([RECENT, peer("alice", FAILED)], "no_data"),
    ],
    ids=[
        "healthy",
        "stopped",
        "disconnected",
        "beside a stopped application",
        "failing",
    ],
)
def test_state_is_idle_only_for_peers_with_recent_health_checks(groups, state):
    clock = FakeClock()
    clock.advance((T0_NS - clock.wall_ns()) / 1e9 + 600)
    task = peer("bob", span(1, 1, "task.run"))
    client = query_client(batch(task, *groups), clock=clock)

    assert client.get("/api/zs/incidents").json()["state"] == state
