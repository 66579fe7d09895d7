"""Truncation and decoding of captured output."""

from zerostate.execution.captured_output import MAX_SHOWN_BYTES, tail_text


def test_short_output_is_not_truncated():
    assert tail_text("1 é\n2\n".encode()) == "1 é\n2\n"


def test_long_output_is_truncated_at_line_boundary():
    line = "é" * 50 + "\n"

    shown = tail_text(line.encode() * 1000)

    assert set(shown.splitlines(keepends=True)) == {line}
    assert MAX_SHOWN_BYTES - 101 <= len(shown.encode()) <= MAX_SHOWN_BYTES


def test_invalid_utf8_is_replaced():
    assert tail_text(b"\xff" * MAX_SHOWN_BYTES + b"end").endswith(
        "\N{REPLACEMENT CHARACTER}end"
    )
