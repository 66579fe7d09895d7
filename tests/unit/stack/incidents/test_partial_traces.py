"""Incidents at a sampling rate of 10 %, if each process also keeps its failed and slow work."""

from dataclasses import replace

from kit.stack.incidents import brief, incidents_of, mechanism
from kit.stack.partial_traces import (
    KEPT,
    PARTIAL,
    SAMPLED,
    keeping_failures,
    with_state,
)
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from kit.stack.traffic import DATABASE, during, edited, stored_spans, traffic
from zerostate.stack.otlp import Status, StatusCode

_FAULT_S = 300, 400
_AFFECTED = 300


def _traffic(*faults):
    return traffic(*faults, length_s=480, rate=3)


def _with_web_fault(spans, edit):
    """Edit the spans that ``web`` has in the requests during the fault."""
    first_s, end_s = _FAULT_S
    traces = {
        span.trace_id
        for span in (row.span for row in stored_spans(spans))
        if not span.parent_span_id and first_s <= (span.start_ns - T0_NS) / 1e9 < end_s
    }
    return edited(
        spans,
        lambda service, span: (
            edit(span) if service == "web" and span.trace_id in traces else span
        ),
    )


def _delayed(span, **fields):
    return replace(span, end_ns=span.end_ns + 10**9, **fields)


def _with_unsampled_fault(spans):
    """Apply `keeping_failures`, as if no failed or slow trace happened to be sampled."""
    kept = keeping_failures(spans)
    traces = {e.span.trace_id for e in stored_spans(kept) if e.span.trace_state == KEPT}
    return edited(kept, lambda _, span: None if span.trace_id in traces else span)


def _only(spans):
    [incident] = incidents_of(spans, now_s=1_200)
    return incident


def test_failures_that_the_missing_caller_handles_fail_no_request():
    failing = _traffic(during(*_FAULT_S, query_fails=True))
    handled = _with_web_fault(failing, lambda span: replace(span, status=Status()))

    found = brief(_only(keeping_failures(handled)))

    assert (found.cause, found.affected, found.failed) == (DATABASE, _AFFECTED, 0)


def test_failures_behind_a_proxy_that_only_samples_count_once():
    def of_proxy(span):
        is_sampled = span.trace_state in (SAMPLED, KEPT)
        return with_state(span, SAMPLED) if is_sampled else None

    kept = keeping_failures(_traffic(during(*_FAULT_S, query_fails=True)))
    spans = edited(kept, lambda name, span: of_proxy(span) if name == "web" else span)

    found = brief(_only(spans))

    assert (found.cause, found.failed) == (DATABASE, _AFFECTED)


def test_failures_behind_a_proxy_count_if_no_sampled_trace_shows_their_outcome():
    spans = Recording()
    for at_s in range(400):
        is_failing = 300 <= at_s < 340
        top = spans.add("proxy GET", at_s, 0.03, is_exported=False)
        spans.add(
            "api GET /item",
            at_s + 0.01,
            parent=top,
            error="broken" if is_failing else None,
            trace_state=PARTIAL if is_failing else None,
        )

    [incident] = spans.incidents(400)

    assert brief(incident).failed == 40


def test_failures_that_only_one_caller_passes_on_count_by_their_share():
    spans = Recording()
    for number in range(480 * 4):
        at_s, is_sampled = number / 4, number // 4 % 10 == 0
        error = "broken" if 300 <= at_s < 400 else None
        name, passed_on = ("feed", None) if number % 4 else ("checkout", error)
        outer = {"trace_state": SAMPLED, "is_exported": is_sampled}
        top = spans.add(f"{name} GET /", at_s, 0.03, error=passed_on, **outer)
        kept = KEPT if is_sampled else PARTIAL
        spans.add(
            "api GET /price",
            at_s + 0.01,
            parent=top,
            error=error,
            trace_state=kept if error else SAMPLED,
            is_exported=is_sampled or bool(error),
        )

    [incident] = spans.incidents(600)

    assert (brief(incident).failed, incident["estimated"]) == (100, True)


def test_healthy_callee_of_timed_out_calls_is_not_said_to_hang():
    error = Status(code=StatusCode.ERROR)
    spans = _with_web_fault(_traffic(), lambda span: _delayed(span, status=error))

    incident = _only(keeping_failures(spans))

    assert (mechanism(incident), brief(incident).failed) == (None, _AFFECTED)


def test_callee_without_spans_in_sampled_traces_is_unreachable():
    incident = _only(keeping_failures(_traffic(during(*_FAULT_S, is_down=True))))

    assert (mechanism(incident), brief(incident).failed) == ("stopped", _AFFECTED)


def test_long_wait_in_partial_traces_alone_shows_that_the_callee_did_not_respond():
    spans = _with_web_fault(_traffic(during(*_FAULT_S, is_down=True)), _delayed)

    assert "did not respond" in _only(_with_unsampled_fault(spans))["summary"]


def test_quick_failure_in_partial_traces_alone_is_no_proof_of_a_stopped_callee():
    spans = _with_unsampled_fault(_traffic(during(*_FAULT_S, is_down=True)))

    assert "unreachable" not in _only(spans)["summary"].split(":")[0]


def test_slow_transit_is_estimated_from_the_sampled_traces():
    spans = keeping_failures(_with_web_fault(_traffic(), _delayed))
    sampled = {
        e.span.trace_id for e in stored_spans(spans) if e.span.trace_state == KEPT
    }

    incident = _only(spans)

    assert "outside the server span" in incident["summary"]
    assert incident["estimated"]
    assert brief(incident).affected == 10 * len(sampled)


def test_sends_of_partial_traces_are_no_backlog():
    # No sampled message is sent during the fault, so none passes the others.
    spans = _with_unsampled_fault(_traffic(during(300, 480, cache=1_500)))

    incidents = incidents_of(spans, now_s=1_200)

    assert not [each for each in incidents if "queue" in each["summary"]]
    assert "redis://cache" in [brief(each).cause for each in incidents]


def test_message_with_both_ends_in_a_partial_trace_shows_its_wait():
    late = _traffic(during(*_FAULT_S, wait=20_000))
    spans = edited(late, lambda _, span: with_state(span, PARTIAL))

    assert "messages were delayed" in _only(spans)["summary"]
