"""The messages of ``zerostate run``, which must never end up in the program's data.

They are written only to the standard error that the user gave to ``zerostate run``, and
not to a pipe or file with which the program captures a child or itself.
"""

import os
from collections import deque
from contextlib import suppress
from typing import Final

_VARIABLE: Final = "_ZEROSTATE_RUN_STDERR"
_STDERR: Final = 2

MAX_WITHHELD: Final = 32
"""Messages that wait while standard error is redirected, as it is during a test."""

_withheld: Final[deque[list[str]]] = deque(maxlen=MAX_WITHHELD)


def claim_stderr() -> None:
    """Record the current standard error as the user's, for all descendants."""
    os.environ[_VARIABLE] = _identity()


def _identity() -> str:
    try:
        file = os.fstat(_STDERR)
    except OSError:
        return "closed"
    return f"{file.st_dev}:{file.st_ino}"


def note(text: str) -> None:
    from zerostate._base.control_characters import escape  # noqa: PLC0415  # slow to import

    write_lines([f"zerostate: {escape(text)}"])


def write_lines(lines: list[str]) -> None:
    """Write `lines`, after any that were withheld."""
    _withheld.append(lines)
    identity = _identity()
    if os.environ.get(_VARIABLE, identity) != identity:
        return
    # Not `sys.stderr`, which programs such as Celery redirect to their logs.
    with (
        suppress(OSError, IndexError),
        open(
            _STDERR, "w", errors="backslashreplace", closefd=False
        ) as stream,  # the terminal's encoding
    ):
        while _withheld:
            stream.write("".join(f"{line}\n" for line in _withheld.popleft()))
