"""``zerostate logs``."""

from zerostate.cli.stack.logs import lines_of


def test_records_are_aligned_escaped_and_oldest_first():
    newest = {
        "service": "shop",
        "timeUnixNano": "1500000000",
        "severityNumber": 18,
        "traceId": "0a" * 16,
        "body": {"stringValue": "declined\x1b[2J\nat x()"},
    }
    oldest = {
        "service": "web",
        "timeUnixNano": "1000000000",
        "severityNumber": 0,
        "severityText": "notice",
        "body": {"intValue": "5"},
    }

    first, second = lines_of([newest, oldest])

    assert first == (
        "1970-01-01 00:00:01.000 UTC  notice  web             5",
        False,
    )
    text, is_error = second
    assert text.startswith(
        "1970-01-01 00:00:01.500 UTC  ERROR   shop  0a0a0a0a  declined"
    )
    assert text.isprintable()
    assert is_error
