"""The values of ``zerostate alerts silence --start``."""

import datetime as dt
import time

import pytest

from zerostate.cli.stack.alerts import parse_start
from zerostate.errors import ConfigError

_NOW = dt.datetime(2030, 3, 30, 11, tzinfo=dt.UTC)
"""Noon in Central Europe, on the day before daylight saving time starts."""


@pytest.fixture
def central_europe():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("central_europe")
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("now", "03-30 11:00"),
        ("1h 30m", "03-30 12:30"),
        (" 22:00 ", "03-30 21:00"),
        ("11:30", "03-30 10:30"),
        ("9:00", "03-31 07:00"),
        ("22:00 utc", "03-30 22:00"),
        ("2030-04-02", "04-01 22:00"),
        ("2030-04-02  2:30", "04-02 00:30"),
        ("2030-04-02 22:00 UTC", "04-02 22:00"),
        ("2030-04-02 22:00 -05:00", "04-03 03:00"),
        ("2030-04-02T22:00:00Z", "04-02 22:00"),
    ],
)
def test_start_is_parsed_in_the_local_zone(text, expected):
    assert f"{parse_start(text, 3_600, _NOW):%m-%d %H:%M}" == expected


@pytest.mark.parametrize(
    "text", ["", "22", "25:00", "10:00 pm", "-1h", "2030-02-30", "99999999d", "soon"]
)
def test_invalid_start_is_rejected_with_examples(text):
    with pytest.raises(ConfigError, match=r"--start: invalid value .* such as 22:00"):
        parse_start(text, 3_600, _NOW)
