"""The division of a stack trace into messages, application frames and library frames."""

import re
from collections import deque
from collections.abc import Iterator
from typing import Final, Literal, NamedTuple

from zerostate.trace_analysis.error_groups.fingerprint import (
    INSTALLATION,
    NO_SOURCE,
    is_library,
)
from zerostate.trace_analysis.error_groups.stack_traces import (
    GO_LOCATION,
    MAX_LINE_CHARS,
    PYTHON_LOCATION,
    Frame,
    frame_in,
)

PartKind = Literal["message", "application", "library"]

_MARGIN: Final = " |"
"""Python draws a border beside the members of an exception group."""


class StackPart(NamedTuple):
    """A line of a message, or the lines of a frame with a shortened form of its `path`."""

    kind: PartKind
    text: str
    path: str = ""


def stack_parts(text: str) -> Iterator[StackPart]:
    """Yield the parts in the order of the text, without blank lines."""
    lines = deque(text.splitlines())
    while lines:
        line = lines.popleft()
        # The limit bounds the time that the patterns take.
        if len(line) <= MAX_LINE_CHARS and (part := _take_frame(line, lines)):
            yield part
        elif message := line.lstrip(_MARGIN):
            yield StackPart("message", message.removeprefix("+ "))


def _take_frame(line: str, following: deque[str]) -> StackPart | None:
    """Return the frame that starts in `line`, and remove its other lines from `following`."""
    if following and (location := GO_LOCATION.match(following[0][:MAX_LINE_CHARS])):
        following.popleft()
        # Arguments and offsets are addresses.
        call = re.sub(r"\([^()]*\)$", "", line)
        function = call.removeprefix("created by ")
        function = "runtime.panic" if function == "panic" else function
        return _frame_part(Frame(location[1], function), [call, location[0]])
    if (frame := frame_in(line)) is None:
        return None
    if (location := PYTHON_LOCATION.match(line)) is None:
        return _frame_part(frame, [line])
    own = [f"{location[1]}:{location[2]}{line[location.end() :]}"]
    # Python follows a frame with its source, and with markers of the failing expression.
    while following and _indent(following[0]) > _indent(line):
        if (source := following.popleft()).strip(f"{_MARGIN}~^"):
            own.append(source)
    return _frame_part(frame, own)


def _indent(line: str) -> int:
    return len(line) - len(line.lstrip(_MARGIN))


def _frame_part(frame: Frame, lines: list[str]) -> StackPart:
    text = "\n".join(line.lstrip(f"{_MARGIN}\t") for line in lines)
    kind: PartKind = (
        "library" if is_library(frame) or frame.path in NO_SOURCE else "application"
    )
    return StackPart(
        kind, text.replace(frame.path, _short_path(frame.path), 1), frame.path
    )


def _short_path(path: str) -> str:
    path = path.replace("\\", "/")
    if installation := re.match(f".*{INSTALLATION}", path):
        return path[installation.end() :]
    *directories, name = path.split("/")
    # The last directory is kept, unless it has a digit, as that of a release does.
    if directories and re.fullmatch(r"\D+", directories[-1]):
        return f"{directories[-1]}/{name}"
    return name
