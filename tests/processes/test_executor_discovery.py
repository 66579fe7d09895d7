"""An undialable requester discovers its executor through the DHT."""

import pytest

from kit.processes.held_ports import held_ports
from processes.network_of_processes import network_of, wait_until
from processes.peer_process import PeerPlan

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(120)]

OPS = {"ops_listen": "127.0.0.1:0"}

PLANS = (
    PeerPlan("relay", settings={**OPS, "relay_service": True}),
    PeerPlan("executor", ("wasm",), settings={**OPS, "listen": []}),
    PeerPlan("requester", settings={**OPS, "listen": []}),
)


def settings_on(port):
    """Return settings in which every peer knows the relay, and only the relay listens."""
    listen = f"/ip4/127.0.0.1/tcp/{port}"

    def settings(number, peers):
        relay = f"{listen}/p2p/{peers[0].peer_id}"
        return ({"listen": [listen]}, {"relays": [relay]}, {"bootstrap": [relay]})[
            number
        ]

    return settings


def is_listed(network):
    """Return whether the executor has advertised its capability on the relay."""
    response = network.stack.get(
        "/api/traces", service="executor", operation="p2p.dht.put", limit="20"
    )
    tags = [
        {tag["key"]: tag["value"] for tag in span["tags"]}
        for trace in response["data"]
        for span in trace["spans"]
    ]
    return any(item.get("dht.peers") for item in tags)


def test_executor_is_discovered_dialled_and_paid(tmp_path):
    with (
        held_ports(1) as [port],
        network_of(
            PLANS, tmp_path, topology="none", settings_of=settings_on(port)
        ) as network,
    ):
        executor, requester = network["executor"], network["requester"]
        wait_until(lambda: requester.connected() == 1, "the requester knows the relay")
        wait_until(lambda: is_listed(network), "the executor listed", timeout_s=30.0)
        assert executor.connected() == requester.connected() == 1
        result = network.submit(requester, members=1)
        stored = network.stored_traces()

    assert result.error_code is None, result.error_message
    assert result.report["task"]["executor"] == executor.peer_id
    assert result.report["payment"]["verified"]
    stored.assert_complete()
    trace = stored[result.trace_id]
    [forming] = trace.named("guild.create")
    looked_up = trace.named("p2p.dht.get")
    assert {item.parent_id for item in looked_up} == {forming.span_id}
    assert looked_up[0].tags["dht.key"].endswith("/wasm")
    assert trace.named("p2p.relay"), "the executor was dialled through the relay"
