"""Tests of the units, weights and counts behind the figures of reasons."""

import pytest

from kit.stack.reasons import (
    FAULT,
    TIMES,
    call,
    examine,
    examine_all,
    failing,
    metric,
    slowdown,
)
from kit.stack.recording import Recording

_REQUEST = {"http.request.method": "GET", "url.full": "http://backend/item"}


@pytest.mark.parametrize(
    ("unit", "per_s"),
    [("s", 1), ("ms", 1e3), ("us", 1e6), ("ns", 1e9), ("nanoseconds", 1e9)],
)
def test_metric_of_time_is_converted_from_its_unit(unit, per_s):
    delay = metric("nodejs.eventloop.delay.p99", 0.02 * per_s, 0.7 * per_s, unit=unit)

    assert examine(slowdown(), metrics=[delay]).reasons == {
        "event_loop": "The event loop of web was blocked (delay 700 ms, instead of 20 ms)"
    }


def _calling(failures_at):
    """Return a recording in which ``api`` is slow, given whether each call of a request fails."""
    spans = Recording()
    for at in TIMES:
        time_s, failures = (0.2, failures_at(at)) if at in FAULT else (0.01, [False])
        top = spans.add("web GET", at, len(failures) * (time_s + 0.002) + 0.002)
        for n, is_failing in enumerate(failures):
            delay_s = n * (time_s + 0.002)
            fields = {"facts": _REQUEST} | failing(is_failing, "timeout")
            client = call(spans, top, "web GET", time_s, delay_s=delay_s, **fields)
            spans.add("api GET", at + delay_s, time_s, parent=client)
    return spans


@pytest.mark.parametrize("are_retries", [True, False])
def test_added_calls_are_retries_only_in_requests_with_failed_calls(are_retries):
    def failures_at(at):
        return [True, False] if at % 2 else [are_retries] * 3 + [False]

    found = examine_all(_calling(failures_at))

    [reasons] = [each.reasons for each in found if each.cause == "api"]
    assert ("retries" in reasons) is are_retries
