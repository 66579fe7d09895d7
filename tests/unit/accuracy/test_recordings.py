"""The reading of labelled recordings, and the errors for invalid ones."""

import gzip
import json
import re

import pytest

from benchmarks.accuracy.exports import read_telemetry
from benchmarks.accuracy.recordings import RecordingError, find_recordings
from benchmarks.accuracy.score import main

FAULT = {"start": 10, "end": 20, "cause": "bank", "reason": "GC", "description": ""}
SPAN = {
    "traceId": "1" * 32,
    "spanId": "1" * 16,
    "name": "GET",
    "startTimeUnixNano": "5000000000",
    "endTimeUnixNano": "9000000000",
}
RECORD = {"timeUnixNano": "7000000000"}
REQUESTS = [
    {"resourceSpans": [{"scopeSpans": [{"spans": [SPAN]}]}]},
    {"resourceLogs": [{"scopeLogs": [{"logRecords": [RECORD]}]}]},
]


@pytest.fixture
def read(tmp_path):
    """Read a recording whose labels differ from valid ones by the given keys."""
    files = {
        "mixed.gz": gzip.compress("\n".join(map(json.dumps, REQUESTS)).encode()),
        "empty.gz": gzip.compress(b""),
        "broken.gz": gzip.compress(b"{}\n{"),
        "two.json": b'{"mixed.gz": [11, 12]}',
        "one.json": b'{"mixed.gz": [11]}',
        "words.json": b'{"mixed.gz": ["soon"]}',
    }
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)

    def read_with(**changes):
        labels = {"traces": ["mixed.gz"], "incidents": [FAULT], "benign": []} | changes
        (tmp_path / "shop-1-labels.json").write_text(json.dumps(labels))
        [recording] = find_recordings(tmp_path)
        return recording, read_telemetry(recording)

    return read_with


def test_cause_ignores_case_but_reason_does_not(read):
    recording, _ = read()

    [fault] = recording.faults
    assert fault.cause.search("Bank")
    assert not fault.reason.search("gcc")


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, [("logs", 7), ("traces", 9)]),
        ({"arrivals": "two.json"}, [("traces", 11), ("logs", 12)]),
    ],
)
def test_exports_are_read_in_order_of_arrival(read, changes, expected):
    _, telemetry = read(**changes)

    assert [(each.signal, each.arrival_s) for each in telemetry.exports] == expected


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"traces": []}, "shop-1-labels.json: 'traces' is empty"),
        ({"traces": "a.gz"}, "'traces' is 'a.gz'; expected a list"),
        ({"traces": ["empty.gz"]}, "contain no spans"),
        ({"traces": ["broken.gz"]}, "broken.gz, line 2"),
        ({"traces": ["one.json"]}, "cannot decompress"),
        ({"logs": ["lost.gz"]}, "'logs' lists 'lost.gz', which is not a file"),
        ({"arrivals": "lost.json"}, "cannot read"),
        ({"arrivals": "one.json"}, "2 lines, but 1 arrival times"),
        ({"arrivals": "words.json"}, "must be a list of numbers"),
        ({"sample_ratio": 25}, "expected more than 0 and at most 1"),
        ({"benign": [1]}, "benign[0] is 1; expected an object"),
        ({"incidents": [FAULT, {}]}, "incidents[1]: 'start' is missing"),
        ({"incidents": [FAULT | {"end": "noon"}]}, "'noon'; expected a Unix time"),
        ({"incidents": [FAULT | {"end": 1}]}, "'end' (1.0) is before 'start'"),
        ({"incidents": [FAULT | {"end": 20_000}]}, "the spans range from 5 to 5"),
        ({"incidents": [FAULT | {"failed": -1}]}, "expected a non-negative integer"),
        ({"incidents": [FAULT | {"cause": "("}]}, "expected a regular expression"),
        ({"incidents": [FAULT | {"true_reasons": "GC"}]}, "expected a list"),
        ({"incidents": [FAULT | {"true_reasons": ["", "("]}]}, "'true_reasons[1]' is"),
    ],
)
def test_invalid_recording_is_rejected_with_its_cause(read, changes, message):
    with pytest.raises(RecordingError, match=re.escape(message)):
        read(**changes)


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("labels.json", "{", "is not valid JSON"),
        ("labels.json", "[]", "must contain a JSON object"),
        ("notes.json", "{}", "has no file whose name ends in labels.json"),
    ],
)
def test_command_fails_without_valid_labels(tmp_path, name, content, message):
    (tmp_path / name).write_text(content)

    with pytest.raises(SystemExit, match=f"error: .* {message}"):
        main([str(tmp_path)])
