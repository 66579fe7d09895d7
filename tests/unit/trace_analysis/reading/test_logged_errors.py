"""Tests for the messages and stack traces of the errors that structured loggers write."""

import json

import pytest

from zerostate.trace_analysis.reading.error_records import (
    exception_in,
    exception_of,
    is_error_event,
)
from zerostate.trace_analysis.reading.log_messages import message_of


@pytest.mark.parametrize(
    "fields",
    [
        {"message": "not saved", "exception": {"exception_message": "disk full"}},
        {"message": "not saved", "thrown": {"message": "disk full"}},
        {"message": "not saved", "throwable": {"message": "disk full"}},
        {"message": "not saved", "context": {"exception": {"message": "disk full"}}},
        {"event": "not saved", "exception": [{"exc_value": "disk full"}]},
        {"record": {"message": "not saved", "exception": {"value": "disk full"}}},
        {"L": "ERROR", "M": "not saved", "error": "disk full"},
        {"short_message": "not saved: disk full"},
        {"MESSAGE": "not saved: disk full"},
    ],
)
def test_message_includes_the_error(fields):
    assert message_of(json.dumps(fields)).text == "not saved: disk full"


@pytest.mark.parametrize(
    "fields",
    [
        {"L": "ERROR", "M": "not saved", "S": "save:7"},
        {"message": "not saved", "_exception": {"stackTrace": "save:7"}},
    ],
    ids=["zap", "Log4j"],
)
def test_exception_has_the_stack_trace_of_the_body(fields):
    assert ("exception.stacktrace", "save:7") in exception_of(json.dumps(fields), {})


TYPE, MESSAGE, STACK = "exception.type", "exception.message", "exception.stacktrace"
REASON = "celery.retry.reason"


@pytest.mark.parametrize(
    ("attributes", "expected"),
    [
        ({REASON: "Retry in 5s: a.Boom('x\ny')"}, {TYPE: "a.Boom", MESSAGE: "x\ny"}),
        ({REASON: "Retry in 5s: Boom(1, 2)"}, {TYPE: "Boom", MESSAGE: "1, 2"}),
        ({STACK: "s", TYPE: "Boom", MESSAGE: "m"}, {TYPE: "Boom", MESSAGE: "m", STACK: "s"}),
        ({"error.stack": "s", "error.type": "Boom", "error.message": "m"},
         {TYPE: "Boom", MESSAGE: "m", STACK: "s"}),
        ({TYPE: "Boom", MESSAGE: "m"}, {}),
    ],
)  # fmt: skip
def test_span_attributes_describe_an_exception(attributes, expected):
    assert dict(exception_in(attributes)) == expected


@pytest.mark.parametrize(
    ("body", "attributes", "expected"),
    [
        ("not saved", {}, {MESSAGE: "not saved"}),
        ("not saved", {"error": "full"}, {MESSAGE: "not saved: full"}),
        ("not saved", {MESSAGE: "full", "error": "x"}, {MESSAGE: "not saved: full"}),
        ("disk full", {"error": "full"}, {MESSAGE: "disk full"}),
        ("", {"error": "full"}, {MESSAGE: "full"}),
        ("", {"message": "lost"}, {MESSAGE: "lost"}),
        ("lost", {"code.lineno": 7, "other": 1}, {MESSAGE: "lost", "code.lineno": "7"}),
    ],
)
def test_record_is_read_as_an_exception(body, attributes, expected):
    assert dict(exception_of(body, attributes)) == expected


def test_event_is_an_error_from_level_error():
    levels = ("WARN", "ERROR", "FATAL")

    assert [is_error_event({"level": each}) for each in levels] == [False, True, True]
