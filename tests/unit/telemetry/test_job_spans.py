"""The spans of background jobs, without a queue library."""

from types import SimpleNamespace

import pytest

from zerostate.telemetry.program import job_spans
from zerostate.testing import SpanRecorder


@pytest.mark.parametrize(("due_unix_s", "wait_s"), [(0, 60), (150, 10), (170, 0)])
def test_wait_excludes_an_intended_delay(monkeypatch, due_unix_s, wait_s):
    recorder = SpanRecorder()
    monkeypatch.setattr(job_spans, "time", SimpleNamespace(time=lambda: 160))

    with recorder.provider.get_tracer("worker").start_as_current_span("job"):
        job_spans.record_wait({job_spans.QUEUED_AT: "100"}, due_unix_s)

    assert recorder.spans[0].attributes[job_spans.QUEUE_WAIT_S] == wait_s
