"""Text in columns, some of it written by strangers."""

import pytest

from zerostate.cli.text import columns, display_name, fill


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("", "(no name)"),
        ("  ", "␣␣"),
        ("GET ", "GET␣"),
        (" a  b ", "␣a  b␣"),
        ("a\nb", "a\\nb"),
        ("\x1b[2J", "\\x1b[2J"),
        ("\u202egnp", "\\u202egnp"),
        ("שלום", "שלום"),
        ("👩\u200d💻", "👩\u200d💻"),
        ("<b>", "<b>"),
        ("0123456789ab", "012345678…"),
        ("日本語日本語", "日本語日…"),
    ],
    ids=ascii,
)
def test_nothing_is_hidden_in_a_name(name, shown):
    assert display_name(name, 10) == shown


@pytest.mark.parametrize(
    ("text", "blanks"), [("ab", 4), ("日本", 2), ("e\u0301", 5)], ids=ascii
)
def test_columns_are_those_of_a_terminal(text, blanks):
    assert fill(text, 6) == text + " " * blanks


def test_columns_stand_below_each_other():
    assert list(columns([("日本", "x"), ("abcde", "y")])) == ["日本   x", "abcde  y"]
