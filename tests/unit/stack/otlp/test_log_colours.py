"""Terminal colour codes are removed when log records are decoded."""

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.log_decoder import decode_logs
from zerostate.stack.pipelines.log_batch import LogBatch


def test_colour_codes_are_removed_from_strings_but_not_from_ids():
    text = {"string_value": "card \x1b[1;31mdeclined\x1b[0m [0m"}
    record = {
        "body": text,
        "severity_text": "\x1b[31mERROR",
        "attributes": [{"key": "reason", "value": text}],
        "span_id": b"\x1b[0m1234",
    }
    groups = [{"scope_logs": [{"log_records": [record]}]}]
    body = ExportLogsServiceRequest(resource_logs=groups).SerializeToString()

    [columns], outcomes = decode_logs([body, body[:-1]])

    assert columns.body(0) == "card declined [0m"
    assert record["span_id"] in columns.data.tobytes()
    assert columns.data.tobytes().count(b"\x1b[") == 1
    assert isinstance(outcomes[1], OtlpDecodeError)


def test_processors_receive_the_text_that_will_be_stored():
    text = {"string_value": "token\x1b[0m=\x1b[35mhunter2"}
    record = {"attributes": [{"key": "output", "value": text}]}
    groups = [{"scope_logs": [{"log_records": [record]}]}]
    body = ExportLogsServiceRequest(resource_logs=groups).SerializeToString()

    logs, _ = LogBatch.decode(body)

    assert logs.entries[0].attribute("output") == "token=hunter2"
