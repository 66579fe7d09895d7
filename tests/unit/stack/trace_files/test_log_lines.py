"""Tests for the import of files of JSON log lines."""

import gzip
import io
import json
import time
from datetime import datetime

import pytest

from zerostate.errors import TraceFileError
from zerostate.stack.otlp.editable_logs import decode_entries
from zerostate.stack.trace_files import log_lines, read_trace_file
from zerostate.stack.trace_files.log_times import LogTime, parse_time

NOON_S = 1_798_804_800
NOON_NS = NOON_S * 10**9
RECORDS = [
    {"time": "2027-01-01T12:00:00.000000001Z", "level": "INFO", "msg": "José"},
    {"level": 50, "time": NOON_S * 1000 + 5, "msg": "b", "traceId": "a" * 32, "id": 7},
    {"timestamp": NOON_S + 1.5, "level": "WARN", "fields": {}, "spans": []},
]
TIMES_NS = [NOON_NS + 1, NOON_NS + 5 * 10**6, NOON_NS + 15 * 10**8]
LINES = [json.dumps(each, ensure_ascii=False) for each in RECORDS]
TEXT = "\n".join(LINES) + "\n"


def read(content, name="shop.log"):
    data = content.encode() if isinstance(content, str) else content
    portions = list(read_trace_file(io.BytesIO(data), name))
    assert not any(each.batch.span_count for each in portions)
    entries = [entry for each in portions for entry in decode_entries(each.logs)]
    return entries, portions


def records(content):
    return [entry.message for entry in read(content)[0]]


def notes(content):
    return " ".join(note for each in read(content)[1] for note in each.notes)


@pytest.mark.parametrize(
    "content",
    [
        TEXT,
        TEXT.rstrip(),
        "\n\n" + TEXT.replace("\n", "\r\n\r\n"),
        TEXT.encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        gzip.compress(TEXT.encode()),
        json.dumps(RECORDS),
        json.dumps(RECORDS, indent=2),
        "\n".join(json.dumps(each, indent=2) for each in RECORDS),
        "".join(f"web-1  | {line}\n" for line in LINES),
    ],
    ids=range(10),
)
def test_each_record_keeps_its_fields_and_time(content):
    found = records(content)

    assert [json.loads(each.body.string_value) for each in found] == RECORDS
    assert [each.time_unix_nano for each in found] == TIMES_NS


@pytest.mark.parametrize("line", LINES, ids=["slog", "like Zipkin", "like Jaeger"])
def test_single_line_is_a_log_record(line):
    assert [each.body.string_value for each in records(line)] == [line]


def test_other_lines_are_kept_with_the_previous_time():
    lines = ["> node app.js", LINES[0], 'panic: bad {"id": 7}', LINES[1][:20]]

    found = records("\n".join(lines))

    assert [each.body.string_value for each in found] == lines
    assert [each.time_unix_nano for each in found] == [0, *[TIMES_NS[0]] * 3]
    assert "time of the import" in notes("\n".join(lines))


def test_service_is_that_of_a_field_or_else_the_file_name():
    named = json.dumps(RECORDS[0] | {"service": {"name": "bank"}})

    entries, _ = read(f"{LINES[0]}\n{named}\npanic\n", "shop.api.log.1.gz")

    services = [dict(e.origin.resource.attributes)["service.name"] for e in entries]
    assert services == ["shop.api", "bank", "bank"]


@pytest.mark.parametrize(
    "fields",
    [
        {"level": "INFO", "instant": {"epochSecond": NOON_S, "nanoOfSecond": 5_000}},
        {"severity": "INFO", "timestamp": {"seconds": NOON_S, "nanos": 5_000}},
        {"severity": "INFO", "timestampSeconds": NOON_S, "timestampNanos": 5_000},
        {"L": "INFO", "T": "2027-01-01T12:00:00.000005Z", "M": "a"},
        {"PRIORITY": "6", "MESSAGE": "a", "__REALTIME_TIMESTAMP": f"{NOON_S}000005"},
    ],
    ids=["Log4j", "Google Cloud", "Google Cloud, flat", "zap", "journald"],
)
def test_time_keeps_its_fraction(fields):
    [record] = records(json.dumps(fields))

    assert record.time_unix_nano == NOON_NS + 5_000


@pytest.mark.parametrize("fraction", [None, -1, 10**9, "soon"])
def test_invalid_fraction_is_ignored(fraction):
    instant = {"epochSecond": NOON_S, "nanoOfSecond": fraction}

    [record] = records(json.dumps({"level": "INFO", "instant": instant}))

    assert record.time_unix_nano == NOON_NS


def test_service_of_a_journal_entry_is_its_program():
    programs = {"SYSLOG_IDENTIFIER": "cron", "_COMM": "sh"}, {"_COMM": "backup"}

    entries, _ = read("\n".join(json.dumps({"MESSAGE": "a"} | p) for p in programs))

    services = [dict(e.origin.resource.attributes)["service.name"] for e in entries]
    assert services == ["cron", "backup"]


def test_lines_with_only_a_message_are_log_records():
    lines = ['{"message": "started"}', '{"message": "stopped", "code": 0}']

    assert [each.body.string_value for each in records("\n".join(lines))] == lines


def test_invalid_bytes_are_replaced_and_noted():
    content = '{"level": "info", "msg": "café"}'.encode("cp1252")

    [record] = records(content)

    assert json.loads(record.body.string_value)["msg"] == "caf\ufffd"
    assert "not UTF-8" in notes(content)


def test_assumptions_are_noted():
    assert notes(TEXT) == ""
    assert "local time" in notes('{"level": "info", "time": "2027-01-01 12:00:00"}')
    assert "'01/02/2027 12:00'" in notes(
        '{"level": "info", "time": "01/02/2027 12:00"}'
    )


def test_long_line_is_skipped_and_reported(monkeypatch):
    monkeypatch.setattr(log_lines, "MAX_LINE_CHARS", 200)
    long = json.dumps(RECORDS[0] | {"msg": "x" * 1_000})

    entries, portions = read(f"{TEXT}{long}\n{TEXT}")

    assert len(entries) == 6
    assert [(e.left_out, e.what) for e in portions if not e.logs] == [(1, "line")]


def test_truncated_archive_keeps_its_complete_lines():
    lines = (json.dumps(RECORDS[0] | {"n": n}) for n in range(2_000))

    entries, portions = read(gzip.compress("\n".join(lines).encode())[:-100])

    assert 1_800 < len(entries) < 2_000
    assert portions[-1].because == "file is truncated"


def test_error_response_is_not_a_log():
    with pytest.raises(TraceFileError, match="error response"):
        read('{"timestamp": "2027-01-01T12:00:00Z", "error": "Gone", "message": "no"}')


@pytest.mark.parametrize(
    ("value", "after_noon_ns"),
    [
        ("2027-01-01T13:00:00.123456789+01:00", 123_456_789),
        ("2027-01-01T13:00:00,5+0100", 500_000_000),
        ("2027-01-01 13:00:00.25 +0100 CET", 250_000_000),
        ("2027-01-01T13:00:00+01:00[Europe/Paris]", 0),
        ("2027/01/01 12:00:00 UTC", 0),
        ("01/Jan/2027:13:00:00 +0100", 0),
        ("Fri, 01 Jan 2027 12:00:00 GMT", 0),
        (NOON_S, 0),
        (f"{NOON_S}.000000001", 1),
        (NOON_S * 10**6 + 1, 1_000),
        (NOON_NS + 1, 1),
    ],
)
def test_time_is_read_exactly(value, after_noon_ns):
    assert parse_time(value) == LogTime(NOON_NS + after_noon_ns)


def test_time_without_a_zone_is_local():
    local_s = time.mktime(datetime.fromisoformat("2027-01-01 12:00:00").timetuple())

    assert parse_time("2027-01-01 12:00:00,5") == (
        (int(local_s) * 10 + 5) * 10**8,
        True,
    )


@pytest.mark.parametrize(
    "value", [12, 0.5, float("nan"), True, "12:00:00", "0001-01-01T00:00:00Z", "9" * 19]
)
def test_other_values_are_no_time(value):
    assert parse_time(value) is None
