"""The OTLP/JSON file exporter, alone and alongside an HTTP destination."""

import json
import sys
from pathlib import Path

import pytest
from google.protobuf.json_format import ParseDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.proto.trace.v1.trace_pb2 import ResourceSpans, ScopeSpans, Span

from kit.export.fakes import LOGGER, Limits, destination, put_all
from kit.export.receiver import Receiver
from zerostate._base.platform.files import is_private
from zerostate.telemetry.export import (
    Encoded,
    ExportPipeline,
    FileTarget,
    HttpTarget,
    SpanLedger,
)
from zerostate.telemetry.export.batch import ExportSuccess, RetryableFailure

LONG_S = 20


def encode_otlp(spans) -> Encoded:
    scope = ScopeSpans(
        spans=[
            Span(trace_id=bytes(15) + b"\x01", span_id=b"12345678", name=f"span {n}")
            for n in spans
        ]
    )
    request = ExportTraceServiceRequest(
        resource_spans=[ResourceSpans(scope_spans=[scope])]
    )
    return Encoded(request.SerializeToString())


def line_of(name: str) -> bytes:
    transport = FileTarget(path="unused").open()
    return transport.prepare(encode_otlp([name]).payload)


def names_in(path: Path) -> list[str]:
    return [
        span["name"]
        for line in path.read_text().splitlines()
        for resource in json.loads(line)["resourceSpans"]
        for scope in resource["scopeSpans"]
        for span in scope["spans"]
    ]


def test_file_and_http_destinations_receive_same_spans(tmp_path: Path) -> None:
    path = tmp_path / "spans.jsonl"
    with Receiver() as receiver:
        ledger = SpanLedger()
        configs = [
            destination(FileTarget(path=str(path)), "file"),
            destination(HttpTarget(url=receiver.url), "http"),
        ]
        pipeline = ExportPipeline(encode_otlp, configs, Limits(), ledger, LOGGER)
        put_all(pipeline, ledger, range(600))
        assert pipeline.shutdown(LONG_S)

    assert names_in(path) == [f"span {n}" for n in range(600)]
    assert is_private(path)
    document = json.loads(path.read_text().splitlines()[0])
    span = document["resourceSpans"][0]["scopeSpans"][0]["spans"][0]
    assert span["traceId"] == "00000000000000000000000000000001"
    assert ParseDict({"resourceSpans": [{}]}, ExportTraceServiceRequest())
    assert ledger.snapshot().imbalance() == {}


def test_rotation_deletes_oldest_file(tmp_path: Path) -> None:
    path = tmp_path / "spans.jsonl"
    size = len(line_of("a"))
    target = FileTarget(path=str(path), max_bytes=2 * size, max_files=3)
    transport = target.open()

    for name in "abcdefg":
        assert transport.send(line_of(name), LONG_S) == ExportSuccess()
    transport.close()

    files = sorted(tmp_path.iterdir())
    assert [names_in(file) for file in files] == [
        ["span g"],
        ["span e", "span f"],
        ["span c", "span d"],
    ]


def test_rotation_with_single_file_truncates(tmp_path: Path) -> None:
    path = tmp_path / "spans.jsonl"
    transport = FileTarget(path=str(path), max_bytes=1, max_files=1).open()

    for name in "abc":
        transport.send(line_of(name), LONG_S)
    transport.close()

    assert names_in(path) == ["span c"]
    assert len(list(tmp_path.iterdir())) == 1


def test_retried_rotation_deletes_only_the_oldest_file(
    tmp_path: Path, monkeypatch
) -> None:
    path = tmp_path / "spans.jsonl"
    transport = FileTarget(path=str(path), max_bytes=1, max_files=3).open()
    for name in "abc":
        transport.send(line_of(name), LONG_S)

    def replace_unless_open(source, target):
        if source == path:
            raise PermissionError(13, "in use by a reader")
        source.replace(target)

    with monkeypatch.context() as patch:
        patch.setattr(
            "zerostate.telemetry.export.transports.otlp_file.replace",
            replace_unless_open,
        )
        for _ in range(3):
            assert isinstance(transport.send(line_of("d"), LONG_S), RetryableFailure)
    assert transport.send(line_of("d"), LONG_S) == ExportSuccess()
    transport.close()

    files = sorted(tmp_path.iterdir())
    assert [names_in(file) for file in files] == [["span d"], ["span c"], ["span b"]]


def test_reopening_appends(tmp_path: Path) -> None:
    path = tmp_path / "spans.jsonl"
    for name in "ab":
        transport = FileTarget(path=str(path)).open()
        transport.send(line_of(name), LONG_S)
        transport.close()

    assert names_in(path) == ["span a", "span b"]


@pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/full")
def test_full_disk_is_retryable() -> None:
    transport = FileTarget(path="/dev/full").open()

    outcome = transport.send(line_of("a"), LONG_S)

    assert isinstance(outcome, RetryableFailure)
    assert outcome.error_type == "file"
