"""Auctions between three executor processes, including a frozen winner."""

import pytest

from processes.accounting import assert_report_agrees, assert_requests_arrived
from processes.network_of_processes import network_of
from processes.peer_process import PeerPlan

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(180)]

MEMBERS = 3
TASKS = 4


def executor(name, base):
    price = {"price_base": base, "price_per_gigafuel": 1000}
    return PeerPlan(name, ("wasm",), settings=price)


PLANS = (
    PeerPlan("requester"),
    executor("dear", 300),
    executor("cheap", 100),
    executor("fair", 200),
)


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    with network_of(PLANS, tmp_path_factory.mktemp("net")) as network:
        yield network


def executor_of(network, result):
    assert result.error_code is None, result.error_message
    assert result.report["payment"]["verified"]
    return network.names[result.report["task"]["executor"]]


@pytest.mark.slow
def test_cheapest_executor_wins_and_all_bids_are_traced(network):
    requester = network["requester"]
    results = [network.submit(requester, members=MEMBERS) for _ in range(TASKS)]
    stored = network.stored_traces()

    assert {executor_of(network, result) for result in results} == {"cheap"}
    assert {result.report["payment"]["amount"] for result in results} == {101}
    stored.assert_complete()
    for result in results:
        trace = stored[result.trace_id]
        assert_report_agrees(result, trace, network.names, members=MEMBERS)
        [root] = trace.roots
        counted = {name: root.tags[f"task.{name}"] for name in ("candidates", "asked")}
        assert counted == {"candidates": 3, "asked": 1}
        bids = [span.kind for span in trace.named("p2p.message.task_bid")]
        assert sorted(bids) == ["client"] * 3 + ["server"] * 3
    assert_requests_arrived(stored)


def test_next_best_bidder_runs_task_when_winner_freezes(
    network,
):
    stages = []

    def freeze_the_best(stage, _text):
        # Status updates depend on timing, unlike the stages.
        if stage != "task.now":
            stages.append(stage)
        if stage == "bids.received":
            network["cheap"].freeze()

    requester = network["requester"]
    try:
        result = network.submit(requester, members=MEMBERS, on_progress=freeze_the_best)
    finally:
        network["cheap"].thaw()

    assert executor_of(network, result) == "fair"
    assert stages[-5:] == [
        "task.declined",
        "task.accepted",
        "task.checked",
        "receipt.verified",
        "payment.done",
    ]
