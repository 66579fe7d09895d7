"""Tests of when a peer's symptoms are harmless, and when another peer is their cause."""

import pytest

from kit.stack.incidents import causes
from kit.stack.task_network import Network
from unit.trace_analysis.incidents.scenarios.test_peer_incidents import (
    _CRASH,
    _END_S,
    _only_bob,
)


def _blamed(network):
    return [causes(each) for each in network.incidents(_END_S)]


def test_shutdown_does_not_excuse_a_crash_after_the_restart():
    network = Network()
    for at in range(_END_S):
        is_up = at < 185 or 190 < at < 200
        network.task("bob" if at % 2 and is_up else "carol", at)
    network.span("task.executor.leave", 185, 0, to="bob")
    network.check("bob", range(200, _END_S, 2), _CRASH)

    assert _blamed(network) == [["bob"]]


def test_relay_with_a_full_disk_is_not_blamed_for_a_crash_behind_it():
    network = Network()
    for at in range(_END_S):
        name = ("bob", "carol", "dave")[at % 3]
        if at < {"bob": 200, "carol": 100, "dave": _END_S}[name]:
            network.task(name, at, relay="carol" if name == "bob" else None)
    network.check("carol", range(100, _END_S, 2), ("store_unavailable", "it is full"))
    network.check("bob", range(200, _END_S, 2), _CRASH)
    network.check("carol", range(200, _END_S, 2))

    assert _blamed(network) == [["carol"], ["bob"]]


@pytest.mark.parametrize("code", ["chain_unreachable", "not_confirmed"])
def test_error_code_of_an_executor_cannot_blame_the_chain(code):
    network = _only_bob(failure=(code, f'{code}: the executor reports "no"'))

    assert _blamed(network) == [["bob"]]


@pytest.mark.parametrize("is_dial", [False, True])
def test_failure_that_successful_tasks_follow_does_not_explain_a_jobs_end(is_dial):
    network = Network()
    network.serve("web GET /", range(600))
    for at in range(_END_S):
        failure = ("worker_lost", "it died") if at == 386 and not is_dial else None
        network.task(("bob", "carol")[at % 2], at, failure=failure)
    if is_dial:
        failure = "peer_unreachable", "no route"
        network.span("p2p.connection.establish", 390, 0.1, to="bob", failure=failure)

    assert network.incidents(600) == []


def _crash_of_bob(**route):
    network = Network()
    for at in range(0, 200, 2):
        network.task("bob", at, **route)
    network.check("bob", range(200, 280, 2), _CRASH)
    network.check("bob", range(280, _END_S, 2))
    return network


def test_peer_that_only_called_a_crashed_one_is_not_on_the_route_to_it():
    network = _crash_of_bob()
    network.span("p2p.health_check", 150, 0.1, by="carol", to="bob", is_returned=False)
    network.check("carol", range(202, 280, 2), _CRASH)

    assert _blamed(network) == [["bob"], ["carol"]]


def test_busy_relay_is_not_blamed_for_a_crash_behind_it():
    network = _crash_of_bob(relay="hub")
    for at in range(0, _END_S, 10):
        is_missed = at in (190, 200, 250, 270)
        network.check("hub", [at], ("request_timeout", "silent") if is_missed else None)

    assert _blamed(network) == [["bob"]]
