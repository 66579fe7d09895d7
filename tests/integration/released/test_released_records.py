"""The current stack resumes from a release's running spans and deletions."""

import json
import time

import httpx
import pytest

from kit.released import RELEASES

pytestmark = pytest.mark.e2e


@pytest.fixture(
    params=[path for path in RELEASES if (path / "stack/running-spans.json").exists()],
    ids=lambda release: release.name,
)
def release(request):
    return request.param


def test_running_span_is_listed_and_deleted_trace_is_rejected(released):
    deleted = released.facts["deleted_trace"]
    # A deletion rejects late spans for a day, which the recorded one has outlived.
    (path,) = released.directory.glob("stack/deletion-*.json")
    intent = json.loads(path.read_text()) | {"requested_ns": time.time_ns()}
    path.write_text(json.dumps(intent))
    trace_ids = deleted, "ab" * 16
    late = [{"traceId": each, "spanId": "ab" * 8, "name": "late"} for each in trace_ids]
    request = {"resourceSpans": [{"scopeSpans": [{"spans": late}]}]}

    with released.stack() as stack, httpx.Client(trust_env=False, timeout=60) as client:
        spans = [
            span
            for state in ("running", "abandoned")
            for span in stack.get("/api/zs/running", state=state)["spans"]
        ]
        client.post(stack.ready["otlp_http"] + "/v1/traces", json=request)
        lookups = [
            client.get(f"{stack.ready['ui']}/api/traces/{each}") for each in trace_ids
        ]

    assert (released.facts["running_trace"], "stocktaking") in [
        (span["traceId"], span["name"]) for span in spans
    ]
    assert [each.status_code for each in lookups] == [404, 200]
