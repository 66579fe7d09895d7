"""Tests of the brief of an incident, and of the example of a peer's incident."""

from types import SimpleNamespace

import pytest

from kit.stack.reasons import FAULT, examine, failing, requests, slowdown, thrown
from kit.stack.task_network import Network
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.wording.advice import advice_for
from zerostate.trace_analysis.incidents.wording.brief import (
    _without_echoes,
    _without_exception,
)

_TRACEBACK = """\
Traceback (most recent call last):
  File "/app/cart.py", line 12, in total
    return prices[item]
KeyError: no price
"""
_CRASH = "peer_lost", "it crashed"


def _statements(incident, section):
    return [each["text"] for each in incident["brief"][section]]


def test_release_that_throws_is_explained_by_the_exception_and_its_line():
    def fields(at):
        if at not in FAULT:
            return {"resource": {"service.version": "1"}}
        return {
            "resource": {"service.version": "2"},
            "error": "no price",
            "events": [thrown("KeyError", "no price", _TRACEBACK)],
        }

    incident = examine(requests(fields)).incident

    [why] = incident["brief"]["why"]
    assert why["text"] == "The root exception is KeyError: no price"
    assert why["location"] == "/app/cart.py:12 in total"
    assert incident["reasons"][why["reason"]]["kind"] == "exception"
    assert _statements(incident, "what") == ["GET failed."]
    assert _statements(incident, "who") == ["40 of 40 requests failed."]
    assert _statements(incident, "where") == [
        "The affected requests were served by version 2"
    ]
    assert "rolling it back" in incident["brief"]["advice"]


def test_error_without_an_exception_stays_in_the_observation():
    incident = examine(requests(lambda at: failing(at in FAULT))).incident

    assert _statements(incident, "what") == ["GET failed with boom."]
    assert _statements(incident, "why") == []


def test_slowdown_without_evidence_has_an_unknown_reason():
    incident = examine(slowdown()).incident

    assert _statements(incident, "why") == ["The underlying reason is unknown."]
    assert "Profile that operation" in incident["brief"]["advice"]


def test_peer_incident_quotes_its_error_once_and_shows_the_lost_task():
    network = Network()
    healthy = [network.task("bob", at) for at in range(0, 198, 2)]
    lost = network.task("bob", 199, failure=_CRASH)
    network.check("bob", range(200, 260, 2), _CRASH)
    for at in range(1, 260, 2):
        network.task("carol", at)

    [incident] = network.incidents(260)

    assert incident["brief"]["what"] == [{"text": "It crashed.", "reason": 0}]
    assert _statements(incident, "why") == []
    assert incident["example"]["traceId"] == lost.trace_id.hex()
    assert incident["healthyExample"]["traceId"] in {e.trace_id.hex() for e in healthy}


@pytest.mark.parametrize(
    ("claim", "is_kept"),
    [
        (fact("log", message="no price"), False),
        (fact("log", message="disk full"), True),
        (fact("log", message="", error="OSError: disk full"), True),
        (fact("log", message="no price", error="OSError: disk full"), True),
        ("A sentence that an earlier release stored", True),
    ],
)
def test_log_reason_is_dropped_only_if_it_repeats_the_exception(claim, is_kept):
    root = Reason("exception", fact("exception", error="KeyError: no price"), "", None)
    logged = Reason("log", claim, "", None)

    assert (logged in _without_echoes([root, logged])) == is_kept


@pytest.mark.parametrize(
    ("claims", "advice"),
    [
        ([], "Check the load"),
        (["log"], "those log records"),
        (["exception", "log"], "that exception"),
        (["driver"], "that exception"),
        (["exception", "table"], "those queries"),
    ],
)
def test_advice_follows_the_most_specific_evidence(claims, advice):
    assert advice in advice_for(_episode(), claims)


def _episode(effect=Effect.SLOW, signal=Signal.REQUEST, subsystem="shop"):
    return SimpleNamespace(
        mechanism=None,
        effect=effect,
        causes=[SimpleNamespace(name="shop")],
        chart=SimpleNamespace(
            series=SimpleNamespace(signal=signal, subsystem=subsystem)
        ),
    )


@pytest.mark.parametrize(
    ("message", "advice"),
    [
        ("Lock timeout on orders", "held the lock"),
        ("Block timeout on orders", "those log records"),
        ("error=invalid_credentials", "rejected credentials"),
        ("write to a read-only replica", "made read-only"),
        ('column "unit_price" does not exist', "migration"),
        ("the disk is full", "disk space"),
        ("the certificate has expired", "expiry"),
        ("too many clients", "holds the connections"),
    ],
)
def test_advice_follows_the_condition_that_a_message_names(message, advice):
    assert advice in advice_for(_episode(), ["log"], [message])
    assert "those queries" in advice_for(_episode(), ["table", "log"], [message])


@pytest.mark.parametrize(
    ("episode", "claims", "advice"),
    [
        (_episode(signal=Signal.OWN), [], "Profile that operation in shop"),
        (_episode(signal=Signal.CALL), [], "network latency"),
        (_episode(Effect.FAILING, Signal.CALL), ["exception"], "status of shop"),
        (_episode(Effect.FAILING, Signal.CALL, "db"), ["exception"], "that exception"),
    ],
)
def test_advice_follows_a_symptom_of_the_cause_itself(episode, claims, advice):
    assert advice in advice_for(episode, claims)


@pytest.mark.parametrize(
    ("error", "observation"),
    [("no such column 'a.price'", "GET failed."), ("boom", "GET failed with boom.")],
)
def test_error_is_omitted_if_only_a_name_differs_from_the_exception(error, observation):
    root = Reason(
        "exception", fact("exception", error="E: no such column 'price'"), "", None
    )
    failure = fact("failure", step="GET", error=error)

    assert f"{_without_exception(failure, error, [root])}." == observation
