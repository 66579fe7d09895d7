"""Formatting of log records for the terminal."""

import pytest

from zerostate.cli.stack.logs import lines_of

ITEMS = [{"intValue": "1"}, {"boolValue": True}, {"bytesValue": "yv4="}, {}]
MAP = {"values": [{"key": "items", "value": {"arrayValue": {"values": ITEMS}}}]}


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"kvlistValue": MAP}, '{"items": [1, true, "cafe", null]}'),
        ({"stringValue": ""}, "app.click"),
        ({}, "app.click"),
    ],
)
def test_log_line_shows_the_message_that_search_matches(body, message):
    [(line, _)] = lines_of([{"service": "a", "body": body, "eventName": "app.click"}])

    assert line.endswith(message)
