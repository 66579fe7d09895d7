"""Tests of the division of a request's time and failures among its resources."""

import math

import pytest

from kit.stack.recording import JOBS, MYSQL, Recording, http
from kit.stack.traffic import stored_spans
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.span_records import columns_of
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.forest import charges_of

_QUERY = {"kind": SpanKind.CLIENT, "facts": MYSQL}


def _charged(spans, field):
    """Return a field of the rows, by their signal and resource."""
    charges = charges_of(columns_of(stored_spans(spans.batch())))
    keys = [charges.series[code] for code in charges.rows["series"]]
    found = {
        f"{key.signal} {key.subsystem}": value
        for key, value in zip(keys, charges.rows[field].tolist(), strict=True)
    }
    assert len(found) == len(keys)
    return found


def _marked(spans, field):
    return {name for name, value in _charged(spans, field).items() if value}


@pytest.mark.parametrize("skew_s", [0, 5, -5])
def test_time_is_divided_among_own_work_transit_and_calls(skew_s):
    spans = Recording()
    top = spans.add("web GET", 10, 1)
    call = spans.add("web GET", 10.1, 0.7, parent=top, kind=SpanKind.CLIENT)
    served = spans.add("api GET", 10.2 + skew_s, 0.5, parent=call)
    for at_s in (10.3, 10.35):
        spans.add("api call", at_s + skew_s, 0.1, parent=served, **_QUERY)

    assert _charged(spans, "time_s") == pytest.approx(
        {
            "own_work web": 0.3,
            "transit api": 0.2,
            "own_work api": 0.35,
            "call mysql": 0.15,
        },
        abs=1e-4,
    )
    assert _charged(spans, "calls")["call mysql"] == 2


def test_server_span_of_middleware_is_no_second_request():
    spans = Recording()
    spans.add("web handler", 0.1, 0.5, parent=spans.add("web GET", 0, 1))

    assert _charged(spans, "time_s") == {"own_work web": 1}


def test_consumer_is_a_request_without_a_call():
    spans = Recording()
    top = spans.add("web POST", 0, 1)
    spans.add("worker job", 0.25, 2, parent=top, kind=SpanKind.CONSUMER)

    times_s = _charged(spans, "time_s")

    assert (times_s["own_work worker"], "transit worker" in times_s) == (2, False)


def test_stream_has_no_time_and_makes_its_callers_open_ended():
    spans = Recording()
    top = spans.add("web GET", 0, 60)
    fields = {"kind": SpanKind.CLIENT, "facts": http(101)}
    call = spans.add("web GET", 0, 60, parent=top, **fields)
    spans.add("api GET", 0, 30, parent=call, facts=http(101))

    times_s = _charged(spans, "time_s")

    assert math.isnan(times_s["own_work api"])
    assert times_s["transit api"] == 0
    assert _marked(spans, "is_open_ended") == {"own_work web", "own_work api"}


@pytest.mark.parametrize(
    ("errors", "origin"),
    [
        (("", None, None, None), "own_work web"),
        (("", "", None, None), "transit api"),
        (("", "", "", None), "own_work api"),
        (("", "", "", ""), "call mysql"),
    ],
)
def test_failure_is_charged_only_where_it_originates(errors, origin):
    spans = Recording()
    top = spans.add("web GET", 0, 1, error=errors[0])
    call = spans.add(
        "web GET", 0, 0.8, parent=top, kind=SpanKind.CLIENT, error=errors[1]
    )
    served = spans.add("api GET", 0, 0.5, parent=call, error=errors[2])
    spans.add("api call", 0, 0.1, parent=served, error=errors[3], **_QUERY)

    assert _marked(spans, "failed") == {origin}


@pytest.mark.parametrize(
    ("errors", "origin"), [(("", None), "own_work web"), ((None, ""), "call mysql")]
)
def test_call_whose_retry_succeeded_does_not_explain_a_failure(errors, origin):
    spans = Recording()
    top = spans.add("web GET", 0, 1, error="")
    for at_s, error in zip((0.1, 0.2), errors, strict=True):
        spans.add("web call", at_s, parent=top, error=error, **_QUERY)

    assert _marked(spans, "failed") == {origin}
    assert _marked(spans, "has_error") == {"call mysql"}


@pytest.mark.parametrize(("error", "is_queued"), [(None, True), ("refused", False)])
def test_message_that_was_not_sent_is_not_in_its_queue(error, is_queued):
    spans = Recording()
    fields = {"kind": SpanKind.PRODUCER, "facts": JOBS, "error": error}
    spans.add("web send", 0, parent=spans.add("web POST", 0, 1), **fields)

    assert (f"{Signal.QUEUE} jobs" in _charged(spans, "calls")) == is_queued


def test_only_inner_spans_without_a_parent_are_jobs_or_orphans():
    spans = Recording()
    missing = spans.add("web GET", 0, is_exported=False)
    spans.add("cron run", 0, kind=SpanKind.INTERNAL)
    spans.add("web load", 0, parent=missing, kind=SpanKind.INTERNAL)
    spans.add("api GET", 0, parent=missing)

    assert _marked(spans, "is_job") == {"own_work cron"}
    assert _marked(spans, "is_orphan") == {"own_work web"}
