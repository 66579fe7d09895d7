"""A current node exports the spans that a killed node of a release left in its journal."""

import json

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.export.receiver import Receiver
from kit.node.job_network import attribute
from kit.processes.nodes import RUN, ready_line, running
from kit.released import RELEASES

pytestmark = pytest.mark.e2e

TIMEOUT_S = 60


@pytest.fixture(
    params=[path for path in RELEASES if (path / "killed").exists()],
    ids=lambda release: release.name,
)
def release(request):
    return request.param


def wait_for_spans(receiver, wanted):
    """Return the received spans by name and error type, once `wanted` are among them."""
    spans, count = {}, 0
    while not wanted <= spans.keys():
        assert receiver.wait_for_requests(count + 1, TIMEOUT_S), list(spans)
        request = ExportTraceServiceRequest.FromString(receiver.requests[count].payload)
        count += 1
        spans |= {
            (span.name, attribute(span, "error.type")): span
            for resource in request.resource_spans
            for scope in resource.scope_spans
            for span in scope.spans
        }
    return spans


def test_finished_and_open_spans_are_exported(released):
    run, result = ("task.run", None), ("task.result", None)
    config = released.directory / "killed.json"
    with Receiver() as collector:
        settings = {
            "service_name": "later",
            "data_dir": "killed",
            "listen": [],
            "otlp_endpoint": f"127.0.0.1:{collector.port}",
        }
        config.write_text(json.dumps(settings))
        with running(*RUN, config, "--json", cwd=released.directory) as node:
            ready_line(node)
            wanted = {run, result, ("job.run", "task_interrupted")}
            spans = wait_for_spans(collector, wanted)

    assert spans[run].trace_id.hex() == released.facts["journalled_trace"]
    assert spans[result].parent_span_id == spans[run].span_id
