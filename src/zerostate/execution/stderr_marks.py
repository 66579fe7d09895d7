"""Parsing of a module's standard error into phase markers and log lines, in the worker."""

import json
import re
from collections import deque
from typing import Final, Literal, NamedTuple, final

MAX_PHASES: Final = 200
"""Maximum number of phases per run. They must fit in the spans that an executor returns."""

MAX_DEPTH: Final = 16
"""Maximum nesting of phases. Every report of the running spans repeats the open ones."""

MAX_NAME_CHARS: Final = 100

MAX_LINES: Final = 300
"""Maximum number of log lines per run."""

MAX_PHASE_LINES: Final = 100
"""Maximum number of log lines directly in one phase. A span holds 128 events."""

MAX_LINE_BYTES: Final = 1024
"""Length at which a line is truncated."""

MAX_LOG_BYTES: Final = 24 << 10
"""Maximum total size of the log lines. A report of the running spans holds 64 KiB."""

MAX_WRITES: Final = 50_000
"""Number of writes after which the rest are ignored. Each costs about 10 microseconds."""

MAX_PARSED_LINES: Final = 200_000
"""Number of lines after which the rest are ignored, because parsing uses no fuel."""

MAX_MARKS: Final = 2 * MAX_PHASES + MAX_LINES + 1

_GROUP: Final = "::group::"
_END_GROUP: Final = ("::endgroup::", "::endgroup")
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*[mK]")

Kind = Literal["start", "end", "line", "stop"]
"""The start or end of a phase, a log line, or the point from which writes are ignored."""


class Mark(NamedTuple):
    kind: Kind
    text: str
    elapsed_ns: int
    """Time from the call of the entry point to the write that completed the line."""
    fuel: int
    """Fuel used up to that write."""


@final
class MarkParser:
    """The marks of one run. `take` may be called from another thread.

    Attributes:
        omitted: Number of phases and log lines that exceeded a limit.
    """

    def __init__(self) -> None:
        self.omitted = 0
        self._marks: Final = deque[Mark]()
        self._partial = b""
        self._at = 0, 0
        # The number of log lines outside all phases, and in each open phase.
        self._phase_lines: Final = [0]
        self._omitted_depth = 0
        self._writes = self._parsed = self._phases = self._lines = self._log_bytes = 0

    def feed(self, data: bytes | None, *, elapsed_ns: int, fuel: int) -> bool:
        """Parse one write, which is None if it is lost. Return whether to continue."""
        self._at = elapsed_ns, fuel
        self._writes += 1
        if data is None or self._writes > MAX_WRITES or self._parsed > MAX_PARSED_LINES:
            self._partial = b""
            self._marks.append(Mark("stop", "", *self._at))
            return False
        *lines, rest = (self._partial + data).split(b"\n")
        self._partial = _last_frame(rest)[: MAX_LINE_BYTES + 1]
        self._parsed += len(lines)
        for line in lines:
            self._parse(line)
        return True

    def finish(self) -> None:
        """Parse a last line that has no line terminator."""
        self._parse(self._partial)
        self._partial = b""

    def take(self) -> bytes:
        """Return the new marks for `decode_marks`, or empty bytes if there are none."""
        marks = [self._marks.popleft() for _ in range(len(self._marks))]
        return json.dumps(marks).encode() if marks else b""

    def _parse(self, line: bytes) -> None:
        line = _last_frame(line)
        text = _COLOUR.sub("", line[:MAX_LINE_BYTES].decode(errors="replace")).rstrip()
        command = text.lstrip()
        if command.startswith(_GROUP):
            self._start(command.removeprefix(_GROUP).strip())
        elif command in _END_GROUP:
            self._end()
        elif text:
            self._log(f"{text}…" if len(line) > MAX_LINE_BYTES else text)

    def _start(self, name: str) -> None:
        if self._phases >= MAX_PHASES or len(self._phase_lines) > MAX_DEPTH:
            self._omitted_depth += 1
            self.omitted += 1
            return
        self._phases += 1
        self._phase_lines.append(0)
        self._marks.append(Mark("start", name[:MAX_NAME_CHARS], *self._at))

    def _end(self) -> None:
        if self._omitted_depth:
            self._omitted_depth -= 1
        elif len(self._phase_lines) > 1:
            self._phase_lines.pop()
            self._marks.append(Mark("end", "", *self._at))

    def _log(self, text: str) -> None:
        log_bytes = self._log_bytes + len(text.encode())
        is_full = self._lines >= MAX_LINES or log_bytes > MAX_LOG_BYTES
        if is_full or self._phase_lines[-1] >= MAX_PHASE_LINES:
            self.omitted += 1
            return
        self._lines, self._log_bytes = self._lines + 1, log_bytes
        self._phase_lines[-1] += 1
        self._marks.append(Mark("line", text, *self._at))


def _last_frame(line: bytes) -> bytes:
    """Drop what a carriage return has overwritten, such as a progress bar."""
    return line[line.rstrip().rfind(b"\r") + 1 :]


def decode_marks(data: bytes) -> list[Mark]:
    """Decode the marks that an untrusted worker sent; invalid ones are skipped."""
    try:
        rows = json.loads(data)
    except (RecursionError, ValueError):
        return []
    marks = []
    for row in rows[:MAX_MARKS] if isinstance(rows, list) else ():
        match row:
            case ["start" | "end" | "line" | "stop", str(text), int(at_ns), int(fuel)]:
                marks.append(Mark(row[0], text[: MAX_LINE_BYTES + 1], at_ns, fuel))
    return marks
