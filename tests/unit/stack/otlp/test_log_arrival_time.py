"""Log records without a timestamp get their arrival time."""

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from zerostate.stack.otlp.log_decoder import decode_logs, with_arrival_time

ARRIVAL_NS = 1_700_000_000 * 10**9
TEXT = {"body": {"string_value": "backup failed"}}


def _request(*records):
    groups = [{"scope_logs": [{"log_records": records}]}]
    return ExportLogsServiceRequest(resource_logs=groups).SerializeToString()


def _times(body):
    [columns], _ = decode_logs([with_arrival_time(body, ARRIVAL_NS)])
    return columns.starts().tolist()


def test_only_records_without_any_time_get_the_arrival_time():
    body = _request({"time_unix_nano": 5}, TEXT, {}, {"observed_time_unix_nano": 7})
    assert _times(body) == [5, ARRIVAL_NS, ARRIVAL_NS, 7]


def test_explicitly_encoded_zero_counts_as_no_time():
    body = _request({"time_unix_nano": 2**64 - 1}).replace(b"\xff" * 8, bytes(8))
    assert _times(body) == [ARRIVAL_NS]


def test_record_with_invalid_utf8_gets_the_arrival_time():
    assert _times(_request(TEXT).replace(b"backup", b"back\xffp")) == [ARRIVAL_NS]


@pytest.mark.parametrize(
    "body",
    [
        _request({"time_unix_nano": 5}),
        _request({"observed_time_unix_nano": 7, **TEXT}),
        b"\x0a\xff",
        b"",
    ],
)
def test_timed_or_malformed_request_is_unchanged(body):
    assert with_arrival_time(body, ARRIVAL_NS) is body
