"""The parts of an error that stay the same between its occurrences."""

import re
from typing import Final

MAX_MESSAGE_CHARS: Final = 200
MAX_FRAMES: Final = 5
"""Innermost application frames that identify an error, whichever route led to them."""

_MAX_STACK_LINES: Final = 2_000
MAX_LINE_CHARS: Final = 1_000
_MAX_VARIABLES: Final = 8

VARIABLE: Final = r"""'[^']*'|"[^"]*"|[^ /]*[0-9@][^ /]*"""
"""Quoted text, and words with a digit or ``@``. The syntax is common to `re` and RE2."""

FRAME_LINE: Final = (
    r'File "[^"\n]+", line [0-9]+, in [^\n]*|\n[ \t]+at [^\n]*'
    r"|[^ \t\n]+\.(?:rb:[0-9]+:in [^ \n]*|go:[0-9]+)"
)
"""The frames of a stack trace, without its messages, for `re` and RE2."""

_PYTHON_FRAME: Final = re.compile(
    r'[ |]*File "(?P<file>[^"]+)", line (?P<line>\d+), in (?P<function>.+)'
)
_FRAMES: Final = (
    # JVM
    re.compile(r"\s*at (?P<function>[^\s(]+)\((?P<file>[^():]+):(?P<line>\d+)\)"),
    # V8
    re.compile(
        r"\s*at (?:async )?(?:(?P<function>[^(]+) \()?(?P<file>[^()\s]+):(?P<line>\d+):\d+"
    ),
    # .NET
    re.compile(r"\s*at (?P<function>[^(]+)\(.*\) in (?P<file>.+):line (?P<line>\d+)"),
    # Ruby
    re.compile(
        r"\s*(?:from )?(?P<file>\S+\.rb):(?P<line>\d+):in [`'](?P<function>[^']+)'"
    ),
    # Go, whose function is on the preceding line
    re.compile(r"\t(?P<file>\S+\.go):(?P<line>\d+)(?P<function>)"),
)
_LIBRARY_FILE: Final = re.compile(
    r"/(?:site-packages|dist-packages|node_modules|gems|vendor|pkg/mod|go/src"
    r"|lib(?:64)?/(?:python|ruby)[\d.t]*|Python\d*/Lib)/|^(?:node:|<)"
)
_LIBRARY_FUNCTION: Final = re.compile(
    r"(?:java|javax|jakarta|jdk|sun|com\.sun|kotlinx?|scala|reactor|okhttp3|System|Microsoft"
    r"|io\.(?:opentelemetry|netty|grpc|micrometer|undertow|vertx)|com\.(?:zaxxer|fasterxml|mysql)"
    r"|org\.(?:springframework|apache|eclipse|hibernate|postgresql|glassfish|jboss))\."
)


def normalise_message(message: str) -> str:
    """Return the first line of a message with ``*`` in place of ids, numbers and quoted text."""
    return "*".join(_constant_parts(message)[0])


def message_pattern(message: str) -> str:
    """Return an RE2 pattern that fully matches the messages that normalise like `message`."""
    parts, is_truncated = _constant_parts(message)
    escaped = (re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", part) for part in parts)
    rest = "(?s:.*)" if is_truncated else r"(?:\n(?s:.*))?"
    return f"(?:{VARIABLE})".join(escaped) + rest


def _constant_parts(message: str) -> tuple[list[str], bool]:
    """Return the text around the variable parts, and whether it is truncated."""
    line = message.partition("\n")[0]
    parts = re.split(VARIABLE, line[:MAX_LINE_CHARS])
    # Counted without the variable parts, so that their length does not move the cut.
    remaining = MAX_MESSAGE_CHARS
    for index, part in enumerate(parts):
        if len(part) >= remaining or index == _MAX_VARIABLES:
            return [*parts[:index], part[:remaining]], True
        remaining -= len(part)
    return parts, len(line) > MAX_LINE_CHARS


def application_frames(stacktrace: str) -> list[tuple[str, str, int]]:
    """Return the file name, function and line of the innermost frames outside libraries.

    Of chained exceptions, the one that was raised last comes first.
    """
    lines = [line[:MAX_LINE_CHARS] for line in stacktrace.splitlines()]
    # Python prints the innermost frame last, and the other runtimes first.
    matches = list(filter(None, map(_PYTHON_FRAME.match, lines[-_MAX_STACK_LINES:])))[
        ::-1
    ] or [
        match
        for line in lines[:_MAX_STACK_LINES]
        if (match := next(filter(None, (form.match(line) for form in _FRAMES)), None))
    ]
    frames = []
    for match in matches:
        path, function = match["file"].replace("\\", "/"), match["function"] or ""
        if not (_LIBRARY_FILE.search(path) or _LIBRARY_FUNCTION.match(function)):
            frames.append((path.rpartition("/")[2], function, int(match["line"][:9])))
    return frames[:MAX_FRAMES]
