"""Tests of the root exception of failed requests, and of the line in which slow ones wait."""

import pytest

from kit.stack.reasons import FAULT, TIMES, examine, failing, requests, slow, thrown
from kit.stack.recording import Recording
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.selection import fitting
from zerostate.trace_analysis.timing.profiles import (
    PROFILE_EVENT,
    Frame,
    Profile,
    Times,
    encode_profile,
)

_CHAIN = """\
com.shop.CartException: cannot load
\tat com.shop.Cart.load(Cart.java:12)
Caused by: java.io.IOException: disk gone
\tat com.shop.Files.read(Files.java:7)
"""

_HOT = Frame("view", "app.py", 3, is_application=True, source="load()")
_GROWN = Frame("view", "app.py", 7, is_application=True, source="work()")


def _throwing(exception_at, error="HTTP 500"):
    def fields(at):
        exception = exception_at(at)
        return {"events": [exception] if exception else []} | failing(
            at in FAULT, error
        )

    return requests(fields)


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        (("KeyError", "no user {}"), "KeyError: no user 100"),
        (("com.shop.CartException", "cannot load", _CHAIN), "IOException: disk gone"),
        (('Odd" } || {', "first line\nsecond"), 'Odd" } || {: first line'),
        (("", "no type"), "no type"),
    ],
)
def test_root_exception_of_the_failed_requests_is_a_reason(fields, text):
    found = examine(
        _throwing(
            lambda at: (
                at in FAULT and thrown(*(e.replace("{}", str(at)) for e in fields))
            )
        )
    )

    assert found.reasons == {
        "exception": f"The root exception is {text} (40 of 40 failed requests)"
    }
    assert found.traces("exception") == list(FAULT)


def test_exception_replaces_the_status_that_it_repeats_in_the_summary():
    spans = _throwing(lambda at: at in FAULT and thrown("OSError", "full"), "full")

    assert examine(spans).incident["summary"] == (
        "40 of 40 requests failed. web was failing for 39 s: GET failed with OSError: full."
    )


@pytest.mark.parametrize(
    "exception_at",
    [
        lambda _: thrown("CacheMiss", "handled"),
        lambda at: at in FAULT and thrown("ABC"[at % 3], "various"),
        lambda at: at in FAULT[:10] and thrown("KeyError", "rare"),
    ],
    ids=["usual", "various", "rare"],
)
def test_exception_that_does_not_distinguish_the_failures_is_no_reason(exception_at):
    assert examine(_throwing(exception_at)).reasons == {}


def test_exception_of_a_parent_span_counts_for_a_failed_step():
    spans = Recording()
    for at in TIMES:
        failure = failing(at in FAULT)
        events = [thrown("KeyError", "price")] if failure else []
        top = spans.add("web GET", at, events=events, **failure)
        spans.add("web add", at, 0.001, parent=top, kind=SpanKind.INTERNAL, **failure)

    assert "KeyError: price (40 of 40 " in examine(spans).reasons["exception"]


def test_exception_figures_say_so_if_not_all_traces_could_be_read(monkeypatch):
    monkeypatch.setattr(fitting, "MAX_READ_SPANS", 50)

    found = examine(_throwing(lambda at: at in FAULT and thrown("KeyError", "price")))

    assert found.reasons["exception"].endswith("(10 of 10 sampled failed requests)")


def _profiled(added_s):
    """Return a recording in which `_GROWN` takes `added_s` of a slowdown by 4 s."""

    def fields(at):
        times_s = {_HOT: 0.9, _GROWN: 0.1 + added_s * (at in FAULT)}
        stacks = {
            (frame,): Times(round(time_s * 10**9)) for frame, time_s in times_s.items()
        }
        attributes = encode_profile(Profile(stacks, 10, has_cpu=False))
        event = Event(name=PROFILE_EVENT, attributes=tuple(attributes.items()))
        return {"events": [event], "time_s": 1} | slow(at in FAULT, 5)

    return requests(fields)


def test_line_whose_time_grew_is_a_reason():
    found = examine(_profiled(4))

    assert found.reasons == {
        "line": "The added time is spent at app.py:7 in view: work()"
        " (about 4.1 s per request instead of 100 ms)"
    }
    assert found.traces("line") == list(FAULT)


def test_line_is_no_reason_if_another_route_occupies_the_service():
    spans = _profiled(4)
    for at in range(FAULT[0], FAULT[-1], 2):
        spans.add("web GET /export", at, 30)

    assert examine(spans).reasons.keys() == {"route"}


def test_line_that_explains_little_of_the_added_time_is_no_reason():
    assert examine(_profiled(1)).reasons == {}
