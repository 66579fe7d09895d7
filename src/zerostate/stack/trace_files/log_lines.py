"""Conversion of a file of JSON log lines to OTLP log records, each with its line as the body."""

import io
import json
import re
import time
from collections.abc import Generator, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from pathlib import PurePath
from typing import IO, Final, final

from zerostate.stack.otlp import logs_from_json
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.trace_files.documents import (
    JSON_DECODER,
    NO_SPANS,
    Portion,
    is_log_record,
)
from zerostate.stack.trace_files.log_times import LogTime, parse_time
from zerostate.trace_analysis.reading.log_fields import (
    encodable,
    parse_object,
    strings_at,
    value_at,
)
from zerostate.trace_analysis.reading.log_messages import message_field
from zerostate.trace_analysis.reading.tables import log_conventions as names
from zerostate.units import NS_PER_S

JSON_LOG_LINES: Final = "JSON log lines"

MAX_LINE_CHARS: Final = 750_000
"""Longer lines are skipped. In UTF-8, a line then fits a request of 4 MiB beside others."""

_EXAMINED_LINES: Final = 1_000
"""A program may print a banner or a stack trace before its first JSON line."""

_BATCH_CHARS: Final = 1 << 20

_OBJECT: Final = re.compile(r'\{\s*"')
_DOCUMENTS_START: Final = re.compile(r"\s*(?:\[\s*\{|\{\s*\n)")
"""The start of an array of records, or of records that are spread over several lines."""
_SEPARATORS: Final = re.compile(r"[\s,\[\]]*")
_LINE_BREAK: Final = re.compile(r"\n\s*")
_EXTENSIONS: Final = re.compile(r"(?<=.)\.(?:log|jsonl?|ndjson|txt|out|gz|zst)\b.*")

_LOCAL_TIMES: Final = (
    "times without a time zone were read as local time; set TZ to choose another"
)
_NO_TIMES: Final = "lines before the first timestamp have the time of the import"
_NOT_UTF_8: Final = (
    "bytes that are not UTF-8 were replaced with U+FFFD; convert the file to keep them"
)


def has_log_lines(head: bytes) -> bool:
    """Return whether the start of a file has a log record, or two objects with a time or a message."""
    candidates = 0
    for line in islice(_lines(_text_of(io.BytesIO(head)), len(head)), _EXAMINED_LINES):
        fields = _split(line)[2]
        candidates += bool(_time_of(fields)[0] or message_field(fields))
        if candidates > 1 or is_log_record(fields):
            return True
    return False


def read_log_lines(
    stream: IO[bytes], file_name: str, max_chars: int
) -> Iterator[Portion]:
    """Yield all lines as log records. `max_chars` limits records that are not one per line."""
    batch = _Batch(file_name)
    try:
        for line in _lines(_text_of(stream), max_chars):
            if len(line) > MAX_LINE_CHARS:
                reason = f"longer than {MAX_LINE_CHARS:,} characters"
                yield Portion(JSON_LOG_LINES, NO_SPANS, 1, reason, "line")
            elif line.strip():
                batch.add(line.rstrip("\n"))
            if batch.size_chars >= _BATCH_CHARS:
                yield batch.take()
    except EOFError:
        yield batch.take()
        raise
    yield batch.take()


@final
class _Batch:
    """The pending records of a file. A line without a time or a service continues the previous one."""

    def __init__(self, file_name: str) -> None:
        self._file_name = encodable(PurePath(file_name).name)
        self._service = _EXTENSIONS.sub("", self._file_name) or UNKNOWN_SERVICE
        self._time_ns = 0
        self._observed_ns = time.time_ns()
        self._records: dict[str, list[object]] = {}
        self._notes: dict[str, None] = {}
        self._has_unreadable_time = False
        self.size_chars = 0

    def add(self, line: str) -> None:
        if "\N{REPLACEMENT CHARACTER}" in line:
            self._notes[_NOT_UTF_8] = None
        prefix, body, fields = _split(line)
        self._read_time(fields, prefix)
        service = next(strings_at(fields, names.SERVICE_FIELDS), self._service)
        self._service = encodable(service)
        # Distinct times keep equal batches from being taken for retries.
        self._observed_ns += 1
        attributes = {"log.file.name": self._file_name, "log.prefix": prefix}
        self._records.setdefault(self._service, []).append(
            {
                "timeUnixNano": str(self._time_ns),
                "observedTimeUnixNano": str(self._observed_ns),
                "body": {"stringValue": body},
                "attributes": _attributes(attributes),
            }
        )
        self.size_chars += len(line)
        if not self._time_ns:
            self._notes[_NO_TIMES] = None

    def take(self) -> Portion:
        groups = [
            {
                "resource": {"attributes": _attributes({"service.name": service})},
                "scopeLogs": [{"logRecords": records}],
            }
            for service, records in self._records.items()
        ]
        self._records, self.size_chars = {}, 0
        if not groups:
            return Portion(JSON_LOG_LINES, NO_SPANS)
        logs = logs_from_json(
            json.dumps({"resourceLogs": groups}).encode(), observed_ns=0
        )
        notes = tuple(self._notes)
        reason = "logs, not spans"
        return Portion(
            JSON_LOG_LINES, NO_SPANS, 1, reason, "request", logs, notes=notes
        )

    def _read_time(self, fields: Mapping[str, object], prefix: str) -> None:
        found, unreadable = _time_of(fields)
        if found := found or parse_time(prefix.partition(" ")[0]):
            self._time_ns = found.time_ns
            if found.is_local:
                self._notes[_LOCAL_TIMES] = None
        elif unreadable and not self._has_unreadable_time:
            self._has_unreadable_time = True
            note = (
                f"cannot read the time {unreadable[:60]!r}, so such lines have the time of"
                " the previous one; expected ISO 8601 or a Unix time"
            )
            self._notes[note] = None


def _attributes(texts: Mapping[str, str]) -> list[object]:
    return [{"key": k, "value": {"stringValue": v}} for k, v in texts.items() if v]


def _time_of(fields: Mapping[str, object]) -> tuple[LogTime | None, str]:
    """Return the time of a record, or else the first value that should have been one."""
    unreadable = ""
    for field in names.TIME_FIELDS:
        if field.path[0] in fields and (value := value_at(fields, field)):
            if found := parse_time(value):
                time_ns = found.time_ns + _fraction_ns(fields, field)
                return LogTime(time_ns, found.is_local), ""
            unreadable = unreadable or str(value)
    return None, unreadable


def _fraction_ns(fields: Mapping[str, object], seconds: names.LogField) -> int:
    field = names.NANOSECOND_FIELDS.get(seconds)
    value = value_at(fields, field) if field else None
    return value if isinstance(value, int) and 0 <= value < NS_PER_S else 0


def _split(line: str) -> tuple[str, str, dict[str, object]]:
    """Separate a JSON object from the prefix that Docker Compose or kubectl gives it."""
    start = _OBJECT.search(line)
    if start and (fields := parse_object(body := line[start.start() :])):
        prefix = line[: start.start()].strip()
        # Otherwise the prefix is the message, and the object its argument.
        if not prefix or is_log_record(fields):
            return prefix, body, fields
    return "", line, {}


def _text_of(stream: IO[bytes]) -> IO[str]:
    buffered = io.BufferedReader(stream)  # type: ignore[type-var]  # it has `readinto`
    encoding = json.detect_encoding(buffered.peek(4)[:4])
    return io.TextIOWrapper(buffered, encoding, "replace")


def _lines(text: IO[str], max_chars: int) -> Iterator[str]:
    """Yield each line, truncated if it is too long, or each record of a JSON document."""
    head = text.readline(max_chars) + text.readline(max_chars)
    if _DOCUMENTS_START.match(head):
        content = head + text.read(max(0, max_chars - len(head)))
        position = yield from _documents(content)
        head = content[position:] + text.readline(max_chars)
    yield from io.StringIO(head)
    yield from _limited_lines(text)


def _documents(content: str) -> Generator[str, None, int]:
    """Yield the leading objects, each on one line, and return the end of the last."""
    end = 0
    with suppress(ValueError, RecursionError):
        while (start := _SEPARATORS.match(content, end).end()) < len(content):  # type: ignore[union-attr]  # it may be empty
            _, end = JSON_DECODER.raw_decode(content, start)
            yield _LINE_BREAK.sub("", content[start:end])
        return len(content)
    return end


def _limited_lines(text: IO[str]) -> Iterable[str]:
    while line := text.readline(MAX_LINE_CHARS + 1):
        rest = line
        while len(line) > MAX_LINE_CHARS and rest and not rest.endswith("\n"):
            rest = text.readline(MAX_LINE_CHARS)
        yield line
