"""Tests of the incidents of the task network, on spans like those of its peers."""

import pytest

from kit.stack.incidents import brief, causes
from kit.stack.recording import MYSQL
from kit.stack.task_network import Network, peer_id
from zerostate.errors import ERROR_CODES
from zerostate.semconv import attributes, spans
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.impact import network_faults
from zerostate.trace_analysis.incidents.measure import network_tasks
from zerostate.trace_analysis.reading.tables import conventions

_FAULT_S = range(200, 260)
_END_S = 400
_CRASH = "peer_lost", "it crashed"


def _steady(during=lambda _executor: {}, **usual):
    """Run tasks on two executors. `during` returns their fields in the fault, or None."""
    network = Network()
    for at in range(_END_S):
        executor = ("bob", "carol")[at % 2]
        if (fields := during(executor) if at in _FAULT_S else {}) is not None:
            network.task(executor, at, **usual | fields)
    return network


def _without_bob(**usual):
    return _steady(lambda executor: None if executor == "bob" else {}, **usual)


def _only_bob(**fields):
    return _steady(lambda executor: fields if executor == "bob" else {})


def _summaries(network):
    return [each["summary"] for each in network.incidents(_END_S)]


def test_names_are_those_of_the_registry():
    registered = {getattr(each, "name", "") for each in vars(spans).values()}
    names = (
        network_tasks.TASK,
        network_tasks.RESULT,
        network_tasks.EXECUTION,
        network_tasks.VALIDATE,
        network_tasks.EXECUTE,
    )
    keys = {each for each in vars(attributes).values() if isinstance(each, str)}

    assert {
        *names,
        network_tasks.MEASURE,
        *network_tasks.CHECKS,
        *network_tasks.HINTS,
    } <= registered
    assert set(conventions.NETWORK_KEYS.values()) <= keys
    assert {*network_tasks.OWN_ERRORS, *network_faults.STATES} - {"cancelled"} <= set(
        ERROR_CODES
    )


@pytest.mark.parametrize(
    ("failure", "state"),
    [
        (_CRASH, "disconnected"),
        (("request_timeout", "it may be suspended"), "unresponsive"),
        (("store_unavailable", "it claims that its disk is full"), "unusable"),
        (("spot_check", "its result differed"), "excluded after a wrong result"),
        (("not_reproduced", "it failed tasks that others completed"), "unreliable"),
    ],
)
def test_failed_checks_name_the_executor_and_the_reason(failure, state):
    network = _without_bob()
    network.check("bob", _FAULT_S[::2], failure)

    [incident] = network.incidents(_END_S)

    assert brief(incident) == ("bob", "recovered", 200, 258, 0, 0)
    assert incident["summary"] == f"bob was {state} for 58 s: {failure[1]}."
    assert incident["reasons"][0]["evidence"] == "30 of 30 failed checks of the peer"


@pytest.mark.parametrize("change_s", [212, 248])
def test_summary_names_the_fault_that_followed_another(change_s):
    network = _without_bob()
    network.check("bob", range(200, change_s, 2), _CRASH)
    network.check("bob", range(change_s, 260, 2), ("message_refused", "wrong clock"))

    [incident] = network.incidents(_END_S)

    assert incident["summary"] == (
        "bob was unusable for 58 s: wrong clock; at first it was disconnected."
    )
    assert incident["reasons"][0]["evidence"].startswith(f"{(260 - change_s) // 2} of")


def test_summary_ignores_the_errors_of_a_reconnection():
    network = _without_bob()
    network.check("bob", range(200, 256, 2), _CRASH)
    network.check("bob", (256, 258), ("request_timeout", "it may be suspended"))

    assert _summaries(network) == ["bob was disconnected for 58 s: it crashed."]


def test_idle_peer_has_no_incidents():
    network = Network()
    for at in range(0, _END_S, 10):
        network.span("guild.heartbeat", at, 0.01)

    assert _summaries(network) == []


def test_incident_ends_with_the_failed_checks_although_no_task_follows():
    network = Network()
    for at in range(_END_S):
        network.task("bob" if at % 2 and at < 200 else "carol", at)
    network.check("bob", _FAULT_S[::2], _CRASH)
    network.check("bob", range(260, 320, 2))

    assert [each["status"] for each in network.incidents(_END_S)] == ["recovered"]


def test_brief_disconnect_is_no_incident():
    network = _steady()
    network.check("bob", (200, 202), _CRASH)

    assert _summaries(network) == []


@pytest.mark.parametrize(("has_failed", "cause"), [(True, "hub"), (False, "bob")])
def test_relay_is_blamed_if_its_checks_fail_too(has_failed, cause):
    network = _without_bob(relay="hub")
    network.check("bob", _FAULT_S[::2], _CRASH)
    network.check(
        "hub", _FAULT_S[::2], ("peer_unreachable", "gone") if has_failed else None
    )

    [incident] = network.incidents(_END_S)

    assert cause in causes(incident)[0]
    assert incident["summary"].endswith("gone; this cut off bob, carol.") is has_failed


@pytest.mark.parametrize(
    ("failure", "has_left", "count"),
    [(_CRASH, False, 1), (_CRASH, True, 0), (None, False, 0)],
    ids=["failed", "announced its shutdown", "merely unused"],
)
def test_silence_without_checks_needs_a_failure(failure, has_left, count):
    network = _without_bob()
    network.task("bob", 199.5, failure=failure)
    if has_left:
        network.span("task.executor.leave", 200, 0, to="bob")

    assert len(_summaries(network)) == count


@pytest.mark.parametrize(
    ("code", "count"), [("exit_code", 0), ("trap", 0), ("worker_lost", 1)]
)
def test_error_of_a_program_is_no_fault_of_its_executor(code, count):
    assert len(_summaries(_only_bob(failure=(code, "it failed")))) == count


@pytest.mark.parametrize(
    ("code", "summary"),
    [
        (
            "chain_unreachable",
            "60 of 60 requests failed. chain was unreachable for 59 s: no.",
        ),
        (
            "insufficient_balance",
            "60 of 60 requests failed. alice was out of funds for 59 s: no.",
        ),
    ],
)
def test_failure_of_the_requester_is_attributed_by_its_code(code, summary):
    network = _steady(lambda _: None)
    for at in _FAULT_S:
        network.span("task.run", at, 0.01, failure=(code, "no"))

    assert _summaries(network) == [summary]


def test_executor_is_compared_by_time_per_unit_of_fuel():
    def network(fuel):
        during = {"bob": {"run_s": 3.0, "fuel": fuel}, "carol": {}}
        return _steady(during.get, run_s=0.3, fuel=10**9)

    assert _summaries(network(10**10)) == []
    [summary] = _summaries(network(2 * 10**9))
    assert (
        "by its own account, render ran for 1.5 s instead of 300 ms per gigafuel"
        in summary
    )


def test_larger_input_of_a_small_task_is_no_slowdown():
    assert _summaries(_only_bob(fuel=9 * 10**7, run_s=0.2)) == []


def test_small_task_is_not_compared_with_large_ones():
    assert _summaries(_steady(lambda _: {"fuel": 10**5}, run_s=0.3, fuel=10**9)) == []


@pytest.mark.parametrize(
    ("run_s", "subject"), [(0.01, "The connection to bob"), (0.05, "bob")]
)
def test_slow_calls_are_the_connection_if_programs_run_as_before(run_s, subject):
    [summary] = _summaries(_only_bob(call_s=0.5, run_s=run_s))

    assert f"{subject} was slow" in summary


@pytest.mark.parametrize(("call_s", "count"), [(0.5, 0), (2.0, 1)])
def test_large_job_excuses_only_a_small_delay(call_s, count):
    network = _only_bob(call_s=call_s)
    for at in _FAULT_S:
        network.task("bob", at + 0.5, call_s=call_s)

    assert len(_summaries(network)) == count


def test_small_delay_of_all_executors_is_one_fault_of_the_requester():
    [incident] = _steady(lambda _: {"call_s": 0.5}).incidents(_END_S)

    assert causes(incident)[0] == "alice"


def test_lasting_slowdown_does_not_hide_the_later_faults_of_its_executor():
    network = Network()
    for at in range(600):
        network.task("bob", at, call_s=0.5 if at >= 100 else 0.02)
    network.check("bob", range(200, 240, 2), _CRASH)
    network.check("bob", range(340, 380, 2), ("store_unavailable", "its disk is full"))

    found = [each["summary"].split(" for ")[0] for each in network.incidents(600)]

    assert found[1:] == ["bob was disconnected", "bob was unusable"]


def test_new_route_is_not_compared_with_calls_that_have_no_duration():
    network = Network()
    for at in range(_END_S):
        network.task("bob", at, call_s=0.2, relay="hub" if at < 200 else None)

    assert _summaries(network) == []


def test_returned_spans_cannot_blame_a_third_party():
    network = Network()
    for at in range(_END_S):
        run = network.task("bob", at)
        own = {
            "by": "bob",
            "parent": run,
            "failure": _CRASH if at in _FAULT_S else None,
        }
        network.span("task.executor.check", at, 0.001, to="carol", **own)
        network.span("SELECT", at, 0.001, kind=SpanKind.CLIENT, facts=MYSQL, **own)

    assert _summaries(network) == []


def test_executor_cannot_pass_for_another_by_taking_its_name():
    network = Network()
    for at in range(_END_S):
        network.task("carol", at)
        network.task("bob", at, name="carol", run_s=1 if at in _FAULT_S else 0.01)

    [incident] = network.incidents(_END_S)

    assert causes(incident) == [f"carol@{peer_id('bob')[-8:]}"]


def test_executor_cannot_pass_for_one_that_shares_no_spans():
    network = Network()
    for at in range(_END_S):
        top = network.span("task.run", at, 0.1)
        network.span("task.result", at, 0.01, to="carol", parent=top)
        network.task(
            "bob", at, name=peer_id("carol"), run_s=1 if at in _FAULT_S else 0.01
        )

    [incident] = network.incidents(_END_S)

    assert causes(incident) == [f"{peer_id('carol')}@{peer_id('bob')[-8:]}"]


def test_retries_of_a_debt_are_no_incident():
    network = _steady()
    for at in range(0, _END_S, 2):
        failure = _CRASH if at in _FAULT_S else None
        fields = {"to": "dave", "kind": SpanKind.CLIENT, "failure": failure}
        network.span("p2p.message.payment_update", at, 0.01, **fields)

    assert _summaries(network) == []


def test_relay_is_not_blamed_for_the_slowness_of_its_only_executor():
    network = Network()
    for at in range(_END_S):
        network.task("bob", at, relay="hub", call_s=0.5 if at in _FAULT_S else 0.02)

    [summary] = _summaries(network)

    assert "The connection to bob was slow" in summary


def test_stray_failed_checks_neither_date_nor_name_a_fault():
    network = _without_bob()
    network.check("bob", [170, 172, 290, 292], ("peer_unreachable", "no stream"))
    network.check("bob", [175, 190, *range(260, 290, 2), *range(294, 380, 2)])
    network.check("bob", range(200, 260, 2), _CRASH)

    [summary] = _summaries(network)

    assert "disconnected for 58 s: it crashed" in summary
