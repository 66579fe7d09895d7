"""Tests for the messages and stack traces of the errors that structured loggers write."""

import json

import pytest

from zerostate.trace_analysis.reading.error_records import exception_of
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
