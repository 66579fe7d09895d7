"""Phase markers among the control characters that programs write for terminals."""

import pytest

from zerostate.execution.stderr_marks import MarkParser, decode_marks
from zerostate.trace_analysis.error_groups.program_errors import message_lines


@pytest.mark.parametrize("write_bytes", [1, 4096])
@pytest.mark.parametrize(
    "stderr",
    [
        b"::group::load\r\nfailed\r\n::endgroup\r\n",
        b"\x1b[1m::group::load\x1b[0m\n\x1b[31mfailed\n\x1b[0m::endgroup::\n",
        b"50%\r" * 400 + b"::group::load\n1%\r\x1b[Kfailed\n::endgroup::\n",
    ],
    ids=["short end", "colours", "progress bar"],
)
def test_lines_are_read_as_a_terminal_shows_them(stderr, write_bytes):
    parser = MarkParser()
    for start in range(0, len(stderr), write_bytes):
        parser.feed(stderr[start : start + write_bytes], elapsed_ns=0, fuel=0)

    marks = [mark[:2] for mark in decode_marks(parser.take())]

    assert marks == [("start", "load"), ("line", "failed"), ("end", "")]
    assert message_lines(stderr.decode())[-1] == "failed"
