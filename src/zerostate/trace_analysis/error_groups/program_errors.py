"""The cause of a task's failure, as its program reported it on standard error."""

import re
from typing import Final

from zerostate._base.control_characters import COLOUR_CODE
from zerostate.trace_analysis.error_groups.fingerprint import message_template

_MARKERS: Final = ("::group::", "::endgroup")
_ERROR_WORD: Final = re.compile(r"error|exception|panic|fatal", re.IGNORECASE)


def message_lines(stderr: str) -> list[str]:
    """Return the lines of `stderr` that are neither blank nor phase markers."""
    lines = (line.rstrip() for line in COLOUR_CODE.sub("", stderr).splitlines())
    return [line for line in lines if line and not line.lstrip().startswith(_MARKERS)]


def error_line(stderr: str) -> str:
    """Return the line that most likely states the error, or an empty string.

    Runtimes indent stack frames, and print them before or after the message.
    """
    lines = message_lines(stderr)
    unindented = [line for line in lines if not line[0].isspace()] or lines
    errors = [line for line in unindented if _ERROR_WORD.search(line)] or unindented
    return errors[-1].strip() if errors else ""


def failure_key(code: str, label: str, stderr: str) -> str:
    """Return a value that is equal for the inputs of a job that fail alike."""
    line = error_line(stderr)
    if label:
        line = re.sub(rf"(?<!\w){re.escape(label)}(?!\w)", "0", line)
    return f"{code} {message_template(line)}"
