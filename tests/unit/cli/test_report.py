"""JSON and text rendering of `Report`."""

import json
from pathlib import Path

import pytest

from zerostate._base.failures import Failure
from zerostate.cli.query import LinkedTrace
from zerostate.cli.report import ProcessEntry, Report, view_instructions
from zerostate.verification.traces import SpanEvent, SpanLink, Trace, TraceSpan

TRACE = "ab" * 16


def full_report(**changes) -> Report:
    span = TraceSpan(
        span_id="01" * 8,
        name="task.run",
        service="requester",
        start_ns=1,
        duration_ns=2,
        attributes={"task.id": "task-1"},
        events=(SpanEvent("e", 3, {"bytes": "AAEC"}),),
        links=(SpanLink("cd" * 16, "ef" * 8, {}),),
    )
    fields = {
        "trace_id": TRACE,
        "trace": Trace(TRACE, (span,)),
        "processes": (
            ProcessEntry("requester", "requester", 11, "12D3KooA"),
            ProcessEntry("stack", "stack", 10, None),
            ProcessEntry("chain", "chain", 12, None),
        ),
        "task": {"id": "task-1", "outcome": "ok", "output_preview": "one\ntwo\n"},
        "receipt": {"fuel_used": 7, "exit_code": None, "verified": True},
        "payment": {"channel_id": "0x1", "amount": 5, "verified": False},
        "linked_traces": (
            LinkedTrace("ef" * 16, "p2p.gossip.deliver", "m", ("a", "b")),
        ),
        "urls": {"ui": "http://127.0.0.1:1", "trace": "http://127.0.0.1:1/trace/x"},
    }
    return Report(**{**fields, **changes})


def test_json_report_has_documented_fields():
    report = json.loads(json.dumps(full_report().as_json()))

    assert list(report) == [
        "trace_id",
        "spans",
        "processes",
        "task",
        "receipt",
        "payment",
        "linked_traces",
        "urls",
    ]
    assert report["spans"] == [
        {
            "name": "task.run",
            "service": "requester",
            "span_id": "01" * 8,
            "parent_span_id": None,
            "kind": "INTERNAL",
            "status": "UNSET",
            "status_message": "",
            "start_ns": 1,
            "duration_ns": 2,
            "attributes": {"task.id": "task-1"},
            "events": [{"name": "e", "time_ns": 3, "attributes": {"bytes": "AAEC"}}],
            "links": [{"trace_id": "cd" * 16, "span_id": "ef" * 8, "attributes": {}}],
        }
    ]
    assert report["processes"][1] == {
        "role": "stack",
        "service": "stack",
        "pid": 10,
        "peer_id": None,
    }
    assert report["linked_traces"][0]["span_names"] == ["a", "b"]


def test_failure_adds_error_object():
    report = full_report(failure=Failure("trap", "unreachable")).as_json()

    assert report["error"] == {"code": "trap", "message": "unreachable"}


def test_empty_report_has_default_fields():
    report = Report(failure=Failure("config", "no")).as_json()

    assert report["spans"] == []
    assert report["trace_id"] is None
    assert report["error"]["code"] == "config"


def test_text_report_has_all_sections():
    lines = list(full_report().lines())
    text = "\n".join(line for line, _ in lines)

    assert f"Trace {TRACE}" in text
    assert "task.run" in text
    assert "Receipt (verified)" in text
    assert "fuel_used" in text
    assert "exit_code" not in text
    assert "Payment (NOT verified)" in text
    assert "output_preview  one\n                  two" in text
    assert "ef" * 16 in text
    assert "stack      pid 10  tracing stack" in text
    assert "chain      pid 12  development chain" in text
    assert text.endswith("View it at http://127.0.0.1:1/trace/x")
    assert any(is_error for line, is_error in lines if "0x1" in line)


@pytest.mark.parametrize("expected", ["The stack has ended.", ""])
def test_footer_replaces_trace_url(expected):
    text = "\n".join(line for line, _ in full_report(footer=expected).lines())

    assert "View it at" not in text
    assert text.endswith(expected)


@pytest.mark.parametrize(
    ("trace", "kept_in", "is_default", "expected"),
    [
        (
            Trace(TRACE, ()),
            "/data/zerostate",
            True,
            "The tracing stack has stopped. Run `zerostate up` to view the task at PAGE",
        ),
        (
            Trace(TRACE, ()),
            "/my data",
            False,
            "The tracing stack has stopped. Run `zerostate up --data '/my data'` to view the task at PAGE",
        ),
        (
            Trace(TRACE, ()),
            None,
            True,
            "The tracing stack has stopped, and its temporary traces were deleted.",
        ),
        (None, "/data/zerostate", True, ""),
    ],
)
def test_view_instructions_depend_on_data_directory(
    trace, kept_in, is_default, expected
):
    data_dir = None if kept_in is None else Path(kept_in)

    url = f"http://127.0.0.1:16686/task/{TRACE}"
    text = view_instructions(trace, data_dir, is_default=is_default)
    assert text == expected.replace("PAGE", url)


def test_long_output_preview_is_truncated():
    task = {"output_preview": "\n".join("abcdefghijklmn")}

    lines = [line for line, _ in Report(task=task).lines()]

    assert lines[-1].strip() == "…"
    assert len(lines) < 14


def test_captured_streams_follow_payment_and_are_escaped():
    task = {
        "outcome": "trap",
        "stderr_bytes": 20_000,
        "stderr_preview": "panic:\x1b[2J\n\tmain.go:7\n",
        "stdout_bytes": 4,
        "stdout_preview": "half",
        "kept_in": "/data/task-1",
    }

    lines = [line for line, _ in Report(task=task, payment={"amount": 1}).lines()]

    assert lines[lines.index("Payment") + 2 :] == [
        "",
        "Standard output",
        "  half",
        "",
        "Standard error",
        "  … truncated; see /data/task-1/stderr",
        r"  panic:\x1b[2J",
        "          main.go:7",
    ]


def test_empty_streams_have_no_sections():
    task = {"outcome": "ok", "stderr_bytes": None, "stderr_preview": None}

    lines = [line for line, _ in Report(task=task).lines()]

    assert lines == ["", "Task", "  outcome  ok"]
