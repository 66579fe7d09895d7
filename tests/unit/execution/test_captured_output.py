"""execution.printed: the end of what a module printed, as text."""

from zerostate.execution.captured_output import MAX_SHOWN_BYTES, tail_text


def test_little_is_shown_whole():
    assert tail_text("1 é\n2\n".encode()) == "1 é\n2\n"


def test_of_much_the_last_lines_are_shown_whole():
    line = "é" * 50 + "\n"

    shown = tail_text(line.encode() * 1000)

    assert set(shown.splitlines(keepends=True)) == {line}
    assert MAX_SHOWN_BYTES - 101 <= len(shown.encode()) <= MAX_SHOWN_BYTES


def test_what_is_no_text_is_shown_all_the_same():
    assert tail_text(b"\xff" * MAX_SHOWN_BYTES + b"end").endswith(
        "\N{REPLACEMENT CHARACTER}end"
    )
