"""The head sampling of recordings."""

import base64
import gzip
import json

import pytest
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.trace.v1.trace_pb2 import Span, TracesData

from benchmarks.accuracy.exports import read_telemetry
from benchmarks.accuracy.recordings import read_recording, with_sampling
from benchmarks.accuracy.sampling import sampled_body
from benchmarks.accuracy.score import main

KEPT = bytes.fromhex("ffffffffffffffff3fffffffffffffff")
DROPPED = bytes.fromhex("00000000000000004000000000000000")


def traces(*trace_ids):
    spans = [Span(trace_id=each, span_id=b"12345678") for each in trace_ids]
    resource = {
        "attributes": [{"key": "service.name", "value": {"string_value": "web"}}]
    }
    request = TracesData(
        resource_spans=[{"resource": resource, "scope_spans": [{"spans": spans}]}]
    )
    return request.SerializeToString()


def logs(*records):
    request = LogsData(resource_logs=[{"scope_logs": [{"log_records": records}]}])
    return request.SerializeToString()


def heartbeat(trace_id):
    return {
        "body": {"string_value": base64.b64encode(traces(trace_id)).decode()},
        "attributes": [
            {"key": "partial.event", "value": {"string_value": "heartbeat"}}
        ],
    }


def write_recording(directory, **labels):
    times = {"startTimeUnixNano": "5000000000", "endTimeUnixNano": "6000000000"}
    spans = [{"traceId": e.hex(), "spanId": "1" * 16} | times for e in (KEPT, DROPPED)]
    lines = [{"resourceSpans": [{"scopeSpans": [{"spans": [e]}]}]} for e in spans]
    content = "\n".join(map(json.dumps, lines)).encode()
    (directory / "spans.gz").write_bytes(gzip.compress(content))
    path = directory / "shop-labels.json"
    labels |= {"traces": ["spans.gz"], "incidents": [], "benign": []}
    path.write_text(json.dumps(labels))
    return path


def test_last_64_bits_decide_and_kept_spans_are_unchanged():
    body = traces(DROPPED, KEPT, DROPPED, KEPT)

    assert sampled_body("traces", body, 0.25) == traces(KEPT, KEPT)


def test_logs_lose_only_the_running_spans_of_dropped_traces():
    record = {"trace_id": DROPPED, "body": {"string_value": "paid"}}
    body = logs(heartbeat(DROPPED), record, heartbeat(KEPT))

    assert sampled_body("logs", body, 0.25) == logs(record, heartbeat(KEPT))


def test_only_a_recording_with_added_sampling_loses_exports(tmp_path):
    complete = read_recording(write_recording(tmp_path))
    recorded = read_recording(write_recording(tmp_path, sample_ratio=0.25))

    assert recorded.sample_ratio == 0.25
    assert len(read_telemetry(recorded).exports) == 2
    assert len(read_telemetry(with_sampling(complete, 0.25)).exports) == 1


def test_command_does_not_sample_twice(tmp_path):
    path = write_recording(tmp_path, sample_ratio=0.5)

    with pytest.raises(SystemExit, match="shop is already sampled"):
        main([str(path), "--sample", "0.25"])


@pytest.mark.parametrize("ratio", ["0", "25", "nan"])
def test_command_rejects_an_invalid_ratio(capsys, ratio):
    with pytest.raises(SystemExit):
        main(["unused", "--sample", ratio])

    assert "expected more than 0 and at most 1" in capsys.readouterr().err
