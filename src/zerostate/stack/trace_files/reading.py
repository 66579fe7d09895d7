"""Streaming reader for trace files.

Only one JSON document or protobuf message is in memory at a time. Files written by the
Collector or ZeroState contain many small ones; a large one is decoded in parts.
"""

import io
import json
import re
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import IO, Final

from zstandard import ZstdError

from zerostate.errors import OtlpDecodeError, TraceFileError
from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.otlp.span_selection import split_request
from zerostate.stack.trace_files.compression import (
    ZSTD_MAGIC,
    RewindableStream,
    peek,
    prepend,
    unpacked,
)
from zerostate.stack.trace_files.console import SPAN_START, with_json_whitespace
from zerostate.stack.trace_files.documents import (
    CONSOLE_JSON,
    JSON_DECODER,
    NO_SPANS,
    OTLP_JSON,
    OTLP_PROTOBUF,
    Portion,
    portion_of,
    read_document,
)
from zerostate.stack.trace_files.log_lines import has_log_lines, read_log_lines
from zerostate.stack.trace_files.splitting import PART_BYTES, large_document

MAX_DOCUMENT_BYTES: Final = 256 << 20
"""Maximum size of a JSON document or protobuf message, in characters or bytes: about 400,000 spans."""

_HEAD_BYTES: Final = 4096
_LENGTH_BYTES: Final = 4
_RESOURCE_SPANS: Final = b"\x0a"
_MIN_BATCH_BYTES: Final = 1 << 20
"""Small protobuf messages are batched up to this size before decoding."""

_MAX_FRAGMENT_BYTES: Final = 32 << 20
"""Maximum number of bytes to search for the first complete message in a binary file."""
_MAX_CANDIDATES: Final = 100
"""Maximum number of empty candidate messages to try during resynchronisation."""
_FRAME_START: Final = re.compile(rb'(?s)(?=\x00...(?:\x0a|\{"|\x28\xb5\x2f\xfd))')
"""The length prefix and first bytes of a protobuf, JSON or zstd message below 16 MiB."""
_HOLE: Final = bytes(8)
"""Prefix of a file that was truncated while open for writing, for example by logrotate."""

_REQUEST_START: Final = re.compile(r'\{\s*"resource(?:Spans|Logs|Metrics)"')
_JSON_START: Final = re.compile(r"\s*[\[{]")
_WIDE_JSON_START: Final = re.compile(r"\s*(\[\s*[\[{\]]|\{\s*[\"}])")
_CONTROL: Final = re.compile(r"[\x00-\x08\x0e-\x1f]")
_WHITESPACE: Final = re.compile(r"\s*")

_OTHER_FILES: Final = {
    b"PK\x03\x04": "a zip archive; extract it first",
    b"BZh": "bzip2 data; decompress it first",
    b"\xfd7zXZ": "xz data; decompress it first",
    b"PAR1": "a Parquet file; read it with DuckDB",
    b"<": "HTML or XML, possibly a saved error page",
}


def read_trace_file(stream: IO[bytes], file_name: str = "") -> Iterator[Portion]:
    """Detect the format of `stream` and yield its spans in batches.

    Supports one or more OTLP requests in JSON or protobuf, the output of the
    Collector's file exporter, Jaeger JSON, Zipkin v2 JSON and Python's console
    exporter, optionally compressed with gzip or zstd.
    Text may be UTF-8, UTF-16 or UTF-32, with or without a byte-order
    mark.

    JSON log lines that name no service get one from `file_name`.

    A file may start or end in the middle of a line or length-prefixed message; the
    fragment is reported as skipped.

    Raises:
        TraceFileError: The format is unknown, the only document is truncated, or a
            document is corrupt or exceeds `MAX_DOCUMENT_BYTES`. Preceding batches have
            already been yielded.
    """
    file_format = ""
    try:
        for portion in _read_or_recover(unpacked(stream), file_name):
            file_format = portion.format
            yield portion
    except OtlpDecodeError as error:
        raise TraceFileError(str(error)) from error
    except EOFError as error:
        if not file_format:
            raise TraceFileError("file is truncated") from error
        yield Portion(file_format, NO_SPANS, 1, "file is truncated", "fragment")
    except (OSError, ZstdError, zlib.error) as error:
        raise TraceFileError(f"cannot read file: {error}") from error


def _read_or_recover(stream: IO[bytes], file_name: str) -> Iterator[Portion]:
    """Yield the spans of a file, skipping a leading fragment if it is otherwise invalid."""
    source = RewindableStream(_after_hole(stream))
    portions = _read_content(io.BufferedReader(source))
    # A fragment can resemble any format, so hold back results until they contain data.
    leading = []
    try:
        for portion in islice(portions, _MAX_CANDIDATES):
            leading.append(portion)
            if _has_data(portion):
                break
    except (EOFError, OtlpDecodeError, TraceFileError):
        portions = _read_after_fragment(source.rewound(), file_name)
        if not (leading := list(islice(portions, 1))):
            raise
    source.release()
    yield from chain(leading, portions)


def _has_data(portion: Portion) -> bool:
    return bool(portion.batch.span_count or portion.logs or portion.metrics)


def _after_hole(stream: IO[bytes]) -> IO[bytes]:
    """Skip the zeros at the start of a file, without keeping them in memory."""
    head, stream = peek(stream, len(_HOLE))
    if head != _HOLE:
        return stream
    while (chunk := stream.read(_MIN_BATCH_BYTES)) and chunk.count(0) == len(chunk):
        pass
    return prepend(chunk.lstrip(b"\0"), stream)


def _read_content(stream: IO[bytes]) -> Iterator[Portion]:
    head, stream = peek(stream, _HEAD_BYTES)
    if not head:
        stream.read(1)  # Raises if a compressed file is truncated.
    if (encoding := _text_encoding(head)) is not None:
        yield from _read_text(io.TextIOWrapper(stream, encoding, "replace", "\n"))
    elif _is_length_prefixed(head):
        yield from _read_prefixed(stream)
    elif head.startswith(_RESOURCE_SPANS):
        yield from _read_protobuf(stream)
    else:
        raise _unknown_format_error(head)


def _read_after_fragment(stream: IO[bytes], file_name: str) -> Iterator[Portion]:
    """Yield the spans after an incomplete line or message, or else any JSON log lines."""
    window, stream = peek(stream, _MAX_FRAGMENT_BYTES)
    if (start := _first_frame(window)) is not None:
        stream.read(start)
        portions = _read_prefixed(stream)
        for first in islice(portions, 1):
            reason = "file starts in the middle of a message"
            yield Portion(first.format, NO_SPANS, 1, reason, "fragment")
            yield first
        yield from portions
        return
    encoding = json.detect_encoding(window)
    if SPAN_START.search(window.decode(encoding, "replace")):
        text = io.TextIOWrapper(stream, encoding, "replace").read(
            MAX_DOCUMENT_BYTES + 1
        )
        _check_length(len(text))
        yield from _read_concatenated(text)
        return
    if _is_json_lines(list(islice(_utf_8_lines(io.BytesIO(window)), 3))):
        yield from _read_lines(_utf_8_lines(stream))
    elif has_log_lines(window):
        yield from read_log_lines(stream, file_name, MAX_DOCUMENT_BYTES)


def _utf_8_lines(stream: IO[bytes]) -> Iterator[tuple[int, str]]:
    return _lines(io.TextIOWrapper(stream, "utf-8", "replace", "\n"))


def _first_frame(window: bytes) -> int | None:
    """Return the offset of the first length-prefixed message that contains data."""
    attempts = 0
    for match in _FRAME_START.finditer(window):
        start = match.start()
        end = (
            start
            + _LENGTH_BYTES
            + int.from_bytes(window[start : start + _LENGTH_BYTES], "big")
        )
        is_last = 0 <= len(window) - end < _LENGTH_BYTES + len(ZSTD_MAGIC)
        if not is_last and not _FRAME_START.match(window, end):
            continue
        with suppress(EOFError, OtlpDecodeError, TraceFileError, ZstdError):
            portions = _read_prefixed(io.BytesIO(window[start:end]))
            if any(map(_has_data, portions)):
                return start
        if (attempts := attempts + 1) == _MAX_CANDIDATES:
            break
    return None


def _text_encoding(head: bytes) -> str | None:
    """Return the text encoding if `head` starts a JSON document, or None."""
    encoding = json.detect_encoding(head)
    text = head.decode(encoding, errors="replace")
    # A protobuf length prefix can look like a bracket in UTF-16 or UTF-32.
    start_pattern = _JSON_START if encoding.startswith("utf-8") else _WIDE_JSON_START
    is_json = start_pattern.match(text) is not None
    # Protobuf can start with a newline and a brace, but always contains control
    # characters.
    return encoding if is_json and not _CONTROL.search(text) else None


def _read_text(text: IO[str]) -> Iterator[Portion]:
    """Yield the spans of JSON Lines or of concatenated multi-line documents."""
    lines = _lines(text)
    leading = list(islice(lines, 1))
    if not leading:
        return
    if (document := _parse(leading[0][1])) is None:
        leading += islice(lines, 2)
        if _is_json_lines(leading):
            yield from _read_lines(chain(leading, lines))
            return
        # Restore blank lines, so that errors have the right line number.
        content = ""
        for number, line in leading:
            content += "\n" * (number - 1 - content.count("\n")) + line
        _check_length(len(content))
        content += text.read(MAX_DOCUMENT_BYTES + 1 - len(content))
        _check_length(len(content))
        yield from _read_concatenated(content)
        return
    yield from read_document(document)
    yield from _read_lines(lines)


def _is_json_lines(leading: list[tuple[int, str]]) -> bool:
    """Detect JSON Lines by checking whether the second line is a complete trace document."""
    second, third, *_ = [line.lstrip() for _, line in leading[1:]] + ["", ""]
    if third.startswith((",", "]", "}")):
        return False
    try:
        return any(True for _ in read_document(_parse(second)))
    except (OtlpDecodeError, TraceFileError):
        return False


def _read_lines(lines: Iterable[tuple[int, str]]) -> Iterator[Portion]:
    """Yield the spans of JSON Lines, skipping invalid lines."""
    for number, line in lines:
        if (document := _parse(line)) is None:
            # A writer that restarts after a crash appends to the unfinished line.
            starts = [match.start() for match in _REQUEST_START.finditer(line)]
            document = _parse(line[starts[-1] :]) if starts else None
            if document is None:
                yield _skipped_line(number, "invalid JSON")
                continue
            reason = f"line {number}: starts with an incomplete request"
            yield Portion(OTLP_JSON, NO_SPANS, 1, reason, "fragment")
        try:
            yield from read_document(document)
        except (OtlpDecodeError, TraceFileError) as error:
            yield _skipped_line(number, str(error))


def _parse(line: str) -> object:
    """Return the JSON value in `line`, or None if it is invalid."""
    try:
        return large_document(line) or JSON_DECODER.decode(line)
    except (ValueError, RecursionError):
        return None


def _lines(text: IO[str]) -> Iterator[tuple[int, str]]:
    """Yield the lines that are not blank, with their numbers."""
    lines = iter(lambda: text.readline(MAX_DOCUMENT_BYTES + 1), "")
    for number, line in enumerate(lines, start=1):
        _check_length(len(line))
        if not line.isspace():
            yield number, line


def _skipped_line(number: int, reason: str) -> Portion:
    return Portion(OTLP_JSON, NO_SPANS, 1, f"line {number}: {reason}", "line")


def _read_concatenated(text: str) -> Iterator[Portion]:
    if document := large_document(text):
        yield from read_document(document)
        return
    if is_console := SPAN_START.search(text) is not None:
        text = with_json_whitespace(text)
    first = position = _skip_whitespace(text, 0)
    while position < len(text):
        # The console exporter shares its file with whatever the program prints.
        found = SPAN_START.search(text, position + 1) if is_console else None
        if is_console and (
            not SPAN_START.match(text, position)
            or (found and _is_cut_off(text[position : found.start()]))
        ):
            position = found.start() if found else len(text)
            yield Portion(CONSOLE_JSON, NO_SPANS, 1, "not a span", "fragment")
            continue
        try:
            document, position = JSON_DECODER.raw_decode(text, position)
        # ValueError also covers integers with thousands of digits.
        except (ValueError, RecursionError) as error:
            if (
                position > first
                and isinstance(error, json.JSONDecodeError)
                and "\n" not in text[error.pos :].rstrip()
            ):
                raise EOFError from error
            raise TraceFileError(f"invalid JSON: {error}") from error
        yield from read_document(document)
        position = _skip_whitespace(text, position)


def _is_cut_off(text: str) -> bool:
    with suppress(ValueError, RecursionError):
        JSON_DECODER.raw_decode(text)
        return False
    return True


def _skip_whitespace(text: str, position: int) -> int:
    match = _WHITESPACE.match(text, position)
    return position if match is None else match.end()


def _is_length_prefixed(head: bytes) -> bool:
    """Return whether `head` starts a length-prefixed message.

    A length prefix is ambiguous with a protobuf tag only for messages of 160 MiB.
    """
    length = int.from_bytes(head[:_LENGTH_BYTES], "big")
    message = head[_LENGTH_BYTES:]
    return (
        0 < length <= MAX_DOCUMENT_BYTES
        and not head.startswith(_RESOURCE_SPANS)
        and message.startswith((_RESOURCE_SPANS, ZSTD_MAGIC, b"{"))
    )


def _read_prefixed(stream: IO[bytes]) -> Iterator[Portion]:
    """Yield the spans of length-prefixed messages.

    The Collector's file exporter uses this framing and compresses each message separately.
    """
    while prefix := stream.read(_LENGTH_BYTES):
        if len(prefix) < _LENGTH_BYTES:
            raise EOFError
        length = int.from_bytes(prefix, "big")
        _check_length(length)
        message = _read_exactly(stream, length)
        if message.startswith(ZSTD_MAGIC):
            with unpacked(io.BytesIO(message)) as content:
                message = content.read(MAX_DOCUMENT_BYTES + 1)
            _check_length(len(message))
        if message.startswith(b"{"):
            yield from _read_concatenated(message.decode(errors="replace"))
        elif message:
            yield from _protobuf(message)


def _read_protobuf(stream: IO[bytes]) -> Iterator[Portion]:
    """Yield the spans of one or more concatenated protobuf requests."""
    buffer = bytearray()
    try:
        for field in _fields(stream):
            buffer += field
            if len(buffer) >= _MIN_BATCH_BYTES:
                yield from _protobuf(bytes(buffer))
                buffer.clear()
    except (EOFError, TraceFileError):
        if buffer:
            yield from _protobuf(bytes(buffer))
        raise
    if buffer:
        yield from _protobuf(bytes(buffer))


def _fields(stream: IO[bytes]) -> Iterator[bytes]:
    """Yield each top-level field of a request, which is itself a valid request."""
    while tag := stream.read(1):
        if tag != _RESOURCE_SPANS:
            raise TraceFileError("invalid or corrupt OTLP protobuf")
        length_bytes, length = _read_length(stream)
        _check_length(length)
        yield tag + length_bytes + _read_exactly(stream, length)


def _read_length(stream: IO[bytes]) -> tuple[bytes, int]:
    """Read a varint and return its raw bytes and its value."""
    read = b""
    value = 0
    while not read or read[-1] & 0x80:
        read += _read_exactly(stream, 1)
        value |= (read[-1] & 0x7F) << 7 * (len(read) - 1)
        _check_length(value)
    return read, value


def _protobuf(message: bytes) -> Iterator[Portion]:
    is_large = len(message) > 2 * PART_BYTES
    for part in split_request(message, PART_BYTES) if is_large else [message]:
        yield portion_of(OTLP_PROTOBUF, decode_protobuf(part))


def _read_exactly(stream: IO[bytes], length: int) -> bytes:
    data = stream.read(length)
    if len(data) < length:
        raise EOFError
    return data


def _check_length(length: int) -> None:
    if length > MAX_DOCUMENT_BYTES:
        limit = f"{MAX_DOCUMENT_BYTES >> 20} MiB"
        raise TraceFileError(
            f"JSON document or protobuf message exceeds {limit}; export fewer traces"
            " per file, or write one request per line"
        )


def _unknown_format_error(head: bytes) -> TraceFileError:
    if not head.strip():
        return TraceFileError("file is empty")
    for magic, description in _OTHER_FILES.items():
        if head.startswith(magic):
            return TraceFileError(f"expected a trace file, got {description}")
    return TraceFileError(
        f"expected OTLP, Jaeger or Zipkin data, but the file starts with {head[:20]!r}"
    )
