"""Parsing and formatting of numbers and durations."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.units import (
    GO_UNITS,
    NS_PER_S,
    OPTION_UNITS,
    format_duration,
    parse_duration,
    parse_integer,
    parse_number,
    parse_quantity,
)


@pytest.mark.parametrize(
    ("duration_ns", "text"),
    [
        (0, "0 ns"),
        (-1_500_000, "-1.5 ms"),
        (1_499, "1.5 µs"),
        (999_000, "999 µs"),
        (1_500_000, "1.5 ms"),
        (999_400_000, "999 ms"),
        (999_500_000, "1 s"),
        (2_340_000_000, "2.34 s"),
    ],
)
def test_format_duration_uses_three_digits_and_fitting_unit(duration_ns, text):
    assert format_duration(duration_ns) == text


@given(
    whole=st.integers(0, 10**12),
    cents=st.integers(0, 99),
    separators=st.sampled_from(
        [",.", ".,", " ,", "'.", "\u2019.", "_.", "\u00a0,", "\u202f,"]
    ),
)
def test_number_is_parsed_in_every_locale(whole, cents, separators):
    text = f"{whole:,}.{cents:02}".translate(str.maketrans(",.", separators))
    assert parse_number(text) == float(f"{whole}.{cents:02}")
    assert parse_quantity(f"{text} k", {"k": 1000}) == whole * 1000 + cents * 10


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("0,500", 0.5),
        ("1.000.000", 10**6),
        ("1,00,000", 10**5),
        ("1500.250", 1500.25),
        ("\u0661\u0662", 12),
        ("1e3", 1000),
    ],
)
def test_unambiguous_number_is_parsed(text, expected):
    assert parse_number(text) == expected


@pytest.mark.parametrize(
    ("text", "advice"),
    [("1,500", "1500 or 1.5"), ("10.000", "10000 or 10"), ("1.125", "1125 or 1.1250")],
)
def test_ambiguous_number_error_offers_both_readings(text, advice):
    with pytest.raises(ValueError, match=f"is ambiguous.*: write {advice}$"):
        parse_number(text)


@pytest.mark.parametrize(
    "text", ["", ".", "nan", "inf", "1e999", "-1", "1 5", "1,2,3", "0_5", "²", "9" * 99]
)
@pytest.mark.parametrize("parse", [parse_number, parse_integer])
def test_malformed_number_is_rejected(parse, text):
    with pytest.raises(ValueError, match="is not a"):
        parse(text)


def test_integer_allows_grouping_but_no_fraction():
    assert parse_integer("2,048") == parse_integer("2 048") == 2048
    with pytest.raises(ValueError, match="is ambiguous"):
        parse_integer("2.048")
    with pytest.raises(ValueError, match="not a whole number"):
        parse_integer("2,5")


@pytest.mark.parametrize("text", ["1h30m", "1,5 Hours", "1 h 30 min", "5 400s"])
def test_duration_option_is_parsed_leniently(text):
    assert parse_duration(text, OPTION_UNITS, strict=False) == 5400 * NS_PER_S


@pytest.mark.parametrize("text", ["6M", "1h30", "1 5s", "1.500s", "-1s", "1h-5m"])
def test_duration_option_is_never_guessed(text):
    with pytest.raises(ValueError, match=r"is not a duration|is ambiguous"):
        parse_duration(text, OPTION_UNITS, strict=False)


def test_strict_duration_follows_the_grammar_of_go():
    assert parse_duration("1.500s", GO_UNITS) == 1_500_000_000
    for text in ("1,5s", "1 s", "1S", "1d"):
        with pytest.raises(ValueError, match="is not a duration"):
            parse_duration(text, GO_UNITS)
