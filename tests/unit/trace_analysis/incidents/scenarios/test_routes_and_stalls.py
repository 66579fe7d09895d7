"""Tests of faults on the route to executors, of concurrent faults, and of waiting tasks."""

import asyncio
from itertools import product

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from kit.stack.task_network import Network, peer_id
from unit.trace_analysis.incidents.scenarios.test_causes_among_peers import _blamed
from unit.trace_analysis.incidents.scenarios.test_peer_incidents import (
    _CRASH,
    _END_S,
    _FAULT_S,
    _steady,
    _summaries,
)
from zerostate.stack.otlp import SpanKind

_LOSS = "packet_loss", "it resent packets"


def _stall(network, times_s, code="no_executor"):
    for at in range(times_s.start, times_s.stop + 60, 2):
        failure = (code, "tasks waited") if at in times_s else None
        network.span("task.queue.check", at, 0.001, to="alice", failure=failure)


def test_failed_checks_need_no_baseline():
    network = Network()
    network.task("bob", 1, relay="hub")
    network.check("bob", range(4, 20, 2), _CRASH)

    [incident] = network.incidents(30)

    assert incident["summary"] == "bob has been disconnected for 14 s: it crashed."


@pytest.mark.parametrize(
    ("code", "state"),
    [("no_executor", "without an executor"), ("insufficient_balance", "out of funds")],
)
def test_waiting_tasks_are_an_incident_without_a_faulty_executor(code, state):
    network = _steady(lambda _: None)
    _stall(network, range(220, 260), code)

    assert _summaries(network) == [f"alice was {state} for 38 s: tasks waited."]


def test_waiting_tasks_belong_to_the_outage_that_explains_them():
    network = _steady(lambda _: None)
    network.check("bob", _FAULT_S[::2], _CRASH)
    network.check("carol", _FAULT_S[1::2], _CRASH)
    _stall(network, range(226, 260))

    assert _summaries(network) == [
        "bob was disconnected for 58 s: it crashed.",
        "carol was disconnected for 58 s: it crashed; tasks waited while none ran.",
    ]


def test_failures_around_a_stall_do_not_explain_it():
    network = _steady(lambda _: None)
    network.check("bob", [*range(200, 216, 2), *range(242, 260, 2)], _CRASH)
    _stall(network, range(220, 240))

    assert _blamed(network) == [["bob"], ["alice"]]


def test_passed_checks_separate_the_faults_of_a_peer():
    network = Network()
    network.task("bob", 1)
    network.check("bob", range(100, 140, 2), _LOSS)
    network.check("bob", range(140, 160, 2))
    network.check("bob", range(160, 200, 2), _CRASH)

    incidents = network.incidents(210)

    assert sorted(each["summary"] for each in incidents) == [
        "bob has been disconnected for 38 s: it crashed.",
        "bob was losing packets for 38 s: it resent packets.",
    ]


def test_stray_failure_after_a_fault_is_no_further_incident():
    network = _steady()
    network.check("bob", range(100, 140, 2), _CRASH)
    network.check("bob", range(140, 150, 2))
    network.check("bob", range(150, 158, 2), _LOSS)

    assert _blamed(network) == [["bob"]]


def test_packet_loss_of_the_requester_explains_the_delays_of_its_executors():
    network = _steady({"bob": {"call_s": 2}, "carol": {}}.get)
    network.check("alice", _FAULT_S[::2], _LOSS)
    network.check("alice", range(260, 320, 2))

    [summary] = _summaries(network)

    assert "alice was losing packets" in summary


@pytest.mark.parametrize(("relay", "subject"), [(None, "alice"), ("hub", "The relay")])
def test_delay_of_all_executors_is_blamed_on_their_last_shared_hop(relay, subject):
    [summary] = _summaries(_steady(lambda _: {"call_s": 2}, relay=relay))

    assert subject in summary
    assert ("own link" in summary) is (relay is None)


@pytest.mark.parametrize(
    ("times_s", "failure"),
    [
        (_FAULT_S, ("store_unavailable", "it is full")),
        (range(150, 260), _CRASH),
        (range(200, _END_S), _CRASH),
    ],
    ids=["another kind", "earlier", "longer"],
)
def test_fault_of_the_route_does_not_hide_that_of_an_executor(times_s, failure):
    network = _steady()
    network.check("alice", _FAULT_S[::2], _LOSS)
    network.check("bob", times_s[::2], failure)

    assert sorted(_blamed(network)) == [["alice"], ["bob"]]


def test_lasting_delay_of_all_executors_does_not_hide_a_slow_one():
    network = Network()
    for at in range(_END_S):
        call_s = 0.3 if at >= 100 else 0.02
        network.task("carol", at, call_s=call_s)
        network.task("bob", at, call_s=3 if at in _FAULT_S else call_s)

    assert sum("bob was slow for 62 s" in each for each in _summaries(network)) == 1


@pytest.mark.parametrize(
    ("delayed", "cause"), [({"alice"}, "alice"), ({"alice", "dave"}, "hub")]
)
def test_other_requester_shows_whether_a_relay_is_slow(delayed, cause):
    network = Network()
    for at, requester in product(range(_END_S), ("alice", "dave")):
        own = {"by": requester, "is_returned": False}
        call_s = 2 if at in _FAULT_S and requester in delayed else 0.02
        network.span(
            "p2p.message.task_request",
            at,
            call_s,
            to=("bob", "carol")[at % 2],
            parent=network.span("task.run", at, call_s + 0.1, **own),
            kind=SpanKind.CLIENT,
            facts={"relay.peer.id": peer_id("hub")},
            **own,
        )

    [blamed] = _blamed(network)

    assert cause in blamed[0]


def test_lasting_delay_at_a_relay_does_not_hide_an_empty_account():
    network = Network()
    for at in range(_END_S):
        call_s = 2 if at >= _FAULT_S.start - 4 else 0.02
        network.task(("bob", "carol")[at % 2], at, call_s=call_s, relay="hub")
    for at in _FAULT_S:
        network.span("task.run", at, 0.01, failure=("insufficient_balance", "no"))

    delay, failure = sorted(_summaries(network))

    assert ". The relay" in delay
    assert ". alice was out of funds" in failure


@pytest.mark.parametrize("fuel", [10**6, 10**9])
@pytest.mark.parametrize(("delay_s", "slow"), [(0, ["bob"]), (5, [])])
@pytest.mark.parametrize("is_nested", [False, True])
def test_cancelled_execution_is_slow_if_a_backup_overtook_it(
    fuel, delay_s, slow, is_nested
):
    network = Network(is_nested=is_nested)
    for at in range(0, _END_S, 2):
        if at in _FAULT_S:
            top = network.span("task.run", at, 11)
            network.task("bob", at + delay_s, run_s=6, fuel=None, top=top)
            network.task("carol", at + 4, run_s=2, fuel=fuel, top=top)
        else:
            for executor in ("bob", "carol"):
                network.task(executor, at, run_s=2, fuel=fuel)

    assert [
        each.partition(" was slow")[0].split(". ")[-1] for each in _summaries(network)
    ] == slow


def test_slow_executor_is_reported_beside_a_far_slower_one():
    network = Network()
    for at in range(_END_S):
        for name, call_s in ("bob", 20), ("carol", 1.5), ("dave", 0.02):
            network.task(name, at, call_s=call_s if at in _FAULT_S else 0.02)

    assert sorted(_blamed(network)) == [["bob"], ["carol"]]


@pytest.mark.parametrize(
    ("name", "shown"), [("hub", "hub"), ("alice", "alice@00000hub")]
)
def test_relay_has_its_name_in_the_roster_and_lists_whom_it_cut_off(name, shown):
    network = _steady(lambda _: None, relay="hub")
    named = {"facts": {"peer.name": name}}
    network.check("hub", _FAULT_S[::2], ("peer_unreachable", "it is gone"), **named)
    network.check("hub", range(260, 320, 2), **named)

    assert _summaries(network) == [
        f"The relay {shown} was disconnected for 58 s: it is gone; this cut off bob, carol."
    ]


def test_relay_does_not_cut_off_an_executor_that_has_since_connected_directly():
    network = Network()
    for at in range(_FAULT_S.start):
        network.task("bob", at, relay="hub")
        network.task(
            "carol", at, **({"relay": "hub"} if at < _FAULT_S.start - 40 else {})
        )
    network.check("hub", _FAULT_S[::2], ("peer_unreachable", "it is gone"))

    assert _summaries(network)[0].endswith("this cut off bob.")


def _relay_outage():
    network = Network()
    for at in range(_FAULT_S.start - 2):
        network.task("bob", at, relay="hub")
    network.check("hub", _FAULT_S[::2], ("peer_unreachable", "it is gone"))
    return network


def _request_without_relay(network, task, at_s, **fields):
    name, kind = "p2p.message.task_request", SpanKind.CLIENT
    network.span(name, at_s, 0.02, to="bob", parent=task, kind=kind, **fields)


@pytest.mark.parametrize("is_retried", [False, True])
def test_failed_request_without_route_is_not_a_direct_connection(is_retried):
    network, at_s = _relay_outage(), _FAULT_S.start - 1
    failure = "peer_unreachable", "no route"
    task = network.span("task.run", at_s, 0.5, failure=None if is_retried else failure)
    _request_without_relay(network, task, at_s, failure=failure)
    if is_retried:
        name, kind = "p2p.message.task_request", SpanKind.CLIENT
        network.span(name, at_s + 0.1, 0.02, to="carol", parent=task, kind=kind)

    assert _summaries(network)[0].endswith("this cut off bob.")


def test_relay_cuts_off_an_executor_that_another_requester_reaches_directly():
    network, at_s = _relay_outage(), _FAULT_S.start - 1
    task = network.span("task.run", at_s, 0.5, by="dave", is_returned=False)
    _request_without_relay(network, task, at_s, by="dave", is_returned=False)

    assert _summaries(network)[0].endswith("this cut off bob.")


def test_accepted_failures_of_checks_open_no_further_incident():
    network = Network()
    network.task("bob", 1)
    network.check("bob", range(4, 200, 2), _CRASH)

    async def run():
        async with watched(network.batch(end_s=65)) as stack:
            [incident] = await stack.incidents(65)
            await stack.listing.accept(incident["id"])
            await stack.store.write(network.batch(65))
            return await stack.incidents(200)

    assert [each["status"] for each in asyncio.run(run())] == ["became_baseline"]


def test_new_route_is_the_reason_although_it_starts_before_the_slowdown():
    spans = Recording()
    for at_s in range(400):
        times_s = [at_s + 0.2, at_s + 0.5, at_s + 0.8]
        spans.serve("web GET /page", times_s, 1 if 300 <= at_s < 390 else 0.02)
        if 290 <= at_s < 390:
            spans.serve("web GET /export", [at_s + 0.1, at_s + 0.6], 4)

    [incident] = spans.incidents(400)

    assert "GET /export" in incident["summary"]
    assert incident["mechanism"]["kind"] == "more_load"
