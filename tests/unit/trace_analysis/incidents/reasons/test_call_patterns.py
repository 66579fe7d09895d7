"""Tests of blocking calls, retry storms and messages that always fail."""

import pytest

from kit.stack.reasons import FAULT, TIMES, call, examine, examine_all, failing
from kit.stack.recording import JOBS, MYSQL, Recording
from zerostate.stack.otlp import SpanKind

_ALTER = MYSQL | {"db.statement": "ALTER TABLE stock ADD note text"}
_REQUEST = {"http.request.method": "GET", "url.full": "http://backend/item"}


def _locked(end_s=140, earlier_s=()):
    """Return a recording of queries that wait until 140 s, and of a long statement."""
    spans = Recording()
    for at in TIMES:
        spans.query("web GET", at, 140 - at if at in FAULT else 0.01)
    for at in earlier_s:
        spans.query("admin migrate", at, facts=_ALTER)
    spans.query("admin migrate", 99.5, end_s - 99.5, facts=_ALTER)
    return spans


def test_unusual_call_with_which_the_slow_ones_end_is_their_blocker():
    found = examine(_locked())

    assert found.reasons == {
        "blocker": "Calls waited behind ALTER TABLE stock ADD note text from admin"
        " (it ran for 40.5 s, and 40 of 40 slow calls ended with it)"
    }
    assert found.traces("blocker") == [99]


@pytest.mark.parametrize("options", [{"end_s": 150}, {"earlier_s": [20]}])
def test_call_that_ends_later_or_is_routine_is_no_blocker(options):
    assert examine(_locked(**options)).reasons == {}


def _retrying(attempts_at, *, callers=("web",), weight_at=lambda _: 1):
    """Return a recording in which ``api`` is slow, and all attempts but the last time out."""
    spans = Recording()
    for caller in callers:
        for at in TIMES:
            time_s, attempts = (0.2, attempts_at(at)) if at in FAULT else (0.01, 1)
            length_s = attempts * (time_s + 0.002) + 0.002
            top = spans.add(f"{caller} GET", at, length_s, weight=weight_at(at))
            for n in range(attempts):
                delay_s, is_last = n * (time_s + 0.002), n == attempts - 1
                fields = {"facts": _REQUEST} | failing(not is_last, "timeout")
                client = call(
                    spans, top, f"{caller} GET", time_s, delay_s=delay_s, **fields
                )
                spans.add("api GET", at + delay_s, time_s, parent=client)
    return spans


def test_retries_that_multiply_the_calls_to_a_slow_service_are_a_reason():
    found = examine(_retrying(lambda _: 3, callers=("app", "web")))

    assert found.reasons["retries"] == (
        "Retries by app, web multiplied the load on api"
        " (3.0 calls per request instead of 1.0)"
    )
    assert found.traces("retries") == sorted([*FAULT] * 2)


@pytest.mark.parametrize(
    "spans",
    [
        _retrying(lambda at: 1 + at % 2),
        # Tail sampling keeps all traces with errors, and one in 8 of the others.
        _retrying(
            lambda at: 1 + 3 * (at % 2),
            weight_at=lambda at: 1 if at in FAULT and at % 2 else 8,
        ),
    ],
    ids=["few", "overrepresented"],
)
def test_retries_that_add_little_load_are_no_reason(spans):
    [found] = [each for each in examine_all(spans) if each.cause == "api"]

    assert "retries" not in found.reasons


def _consuming(identity_at, times_s=TIMES):
    spans = Recording()
    for at in times_s:
        fields = {"kind": SpanKind.CONSUMER, "facts": JOBS | identity_at(at)}
        spans.add("worker process", at, **fields, **failing(int(at) in FAULT))
    return spans


def _stuck(at):
    return 0 if int(at) in FAULT else 1 + round(at * 4)


@pytest.mark.parametrize(
    ("identity_at", "text"),
    [
        (
            lambda at: {
                "messaging.destination.partition.id": "0",
                "messaging.kafka.offset": _stuck(at),
            },
            "One message blocks partition 0 at offset 0",
        ),
        (
            lambda at: {
                "messaging.kafka.offset": _stuck(at),
                "messaging.message.id": "",
            },
            "One message, at offset 0, fails on every delivery",
        ),
        (
            lambda at: {"kafka.offset": _stuck(at)},
            "One message, at offset 0, fails on every delivery",
        ),
        (
            lambda at: {"messaging.message.id": f'm"{_stuck(at)}'},
            'One message, m"0, fails on every delivery',
        ),
    ],
)
def test_message_that_fails_repeatedly_is_a_reason(identity_at, text):
    found = examine(_consuming(identity_at))

    assert found.reasons == {"message": f"{text} (40 of 40 failed deliveries)"}
    assert found.traces("message") == list(FAULT)


def test_deliveries_of_a_sample_say_so():
    times_s = [at / 4 for at in range(200, 700)]

    found = examine(
        _consuming(lambda at: {"messaging.message.id": _stuck(at)}, times_s)
    )

    assert found.reasons["message"].endswith("(80 of 80 sampled failed deliveries)")


@pytest.mark.parametrize("id_at", [str, lambda _: "0"], ids=["distinct", "constant"])
def test_failures_of_different_messages_name_no_message(id_at):
    found = examine(_consuming(lambda at: {"messaging.message.id": id_at(at)}))

    assert found.reasons == {}
