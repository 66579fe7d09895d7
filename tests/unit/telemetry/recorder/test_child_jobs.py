"""A job whose process dies is recorded by that process or by the worker, never by both."""

import pytest
from opentelemetry.trace import INVALID_SPAN, SpanKind, StatusCode

from zerostate.telemetry.program import job_spans
from zerostate.telemetry.program.child_jobs import ChildJobs

JOB = job_spans.Job("rq", "default", "resize", "job-1", {})


@pytest.fixture(autouse=True)
def _global_provider(recording, monkeypatch):
    monkeypatch.setattr(job_spans, "global_provider", lambda: recording.provider)


def report_death(children):
    with job_spans.killed(children, JOB, "unknown", 1.0, ChildProcessError()):
        pass


def start(recording, children):
    span = recording.tracer.start_span("process resize", kind=SpanKind.CONSUMER)
    children.start(JOB.id, span)
    return span


def test_job_that_the_child_has_recorded_is_not_recorded_again(recording):
    span = start(recording, children := ChildJobs())
    span.end()
    report_death(children)

    assert recording.only is span


def test_worker_that_comes_first_replaces_the_span_of_the_child(recording):
    span = start(recording, children := ChildJobs())
    report_death(children)
    span.end()

    recorded = recording.only
    assert recorded.status.status_code is StatusCode.ERROR
    assert (recorded.name, recorded.parent) == ("process resize", None)
    assert (recorded.trace_id, recorded.span_id) == (span.trace_id, span.span_id)


def test_job_that_the_child_has_sampled_out_stays_so(recording):
    (children := ChildJobs()).start(JOB.id, INVALID_SPAN)
    report_death(children)

    assert not recording.spans


def test_job_that_no_child_has_noted_is_recorded(recording):
    report_death(ChildJobs())

    assert recording.only.name == "unknown"
