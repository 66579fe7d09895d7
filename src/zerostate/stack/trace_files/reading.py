"""Files with traces, read piece by piece.

Memory is for one JSON document or protobuf message at a time. Files of the Collector
and those that we write consist of many; a document that others write may be all of a
file.
"""

import io
import json
import re
import zlib
from collections.abc import Iterator
from typing import IO, Final

from zstandard import ZstdError

from zerostate.errors import OtlpDecodeError, TraceFileError
from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.trace_files.compression import ZSTD_MAGIC, looked_into, unpacked
from zerostate.stack.trace_files.documents import (
    NO_SPANS,
    OTLP_JSON,
    OTLP_PROTOBUF,
    Portion,
    read_document,
)

MAX_PIECE_BYTES: Final = 256 << 20
"""Longest JSON document or protobuf message, in bytes or characters: some 400,000
spans. Python needs seven times as much memory for it."""

_HEAD_BYTES: Final = 4096
_LENGTH_BYTES: Final = 4
_RESOURCE_SPANS: Final = b"\x0a"
"""Tag of ``ExportTraceServiceRequest.resource_spans``."""
_TOGETHER_BYTES: Final = 1 << 20
"""Bytes of protobuf that are decoded together, at least, where pieces are small."""

_JSON_BEGINS: Final = re.compile(r"\s*[\[{]")
_WIDE_JSON_BEGINS: Final = re.compile(r"\s*(\[\s*[\[{\]]|\{\s*[\"}])")
_CONTROL: Final = re.compile(r"[\x00-\x08\x0e-\x1f]")
# Line breaks in texts are no valid JSON, but scripts write them and nothing else is meant.
_DECODER: Final = json.JSONDecoder(strict=False)
_BLANKS: Final = re.compile(r"\s*")

_OTHER_FILES: Final = {
    b"PK\x03\x04": "a zip archive: unpack it first",
    b"BZh": "packed with bzip2: unpack it first",
    b"\xfd7zXZ": "packed with xz: unpack it first",
    b"PAR1": "a Parquet file, which DuckDB reads",
    b"<": "a web page or XML, perhaps an error that was saved",
}


def read_trace_file(stream: IO[bytes]) -> Iterator[Portion]:
    """Yield the spans in `stream`, whatever format they are in.

    OTLP as JSON or protobuf, one request or many; what the Collector's file exporter
    writes; Jaeger's JSON; Zipkin's, version 2. Packed with gzip, zstd or not. Text may
    be UTF-8, UTF-16 or UTF-32, with or without a byte-order mark.

    Raises:
        TraceFileError: It is something else, breaks off, or has a piece longer than
            `MAX_PIECE_BYTES`. What came before has been yielded.
    """
    try:
        head, stream = looked_into(unpacked(stream), _HEAD_BYTES)
        if (encoding := _text_encoding(head)) is not None:
            yield from _read_text(io.TextIOWrapper(stream, encoding, "replace", "\n"))
        elif _has_lengths(head):
            yield from _read_prefixed(stream)
        elif head.startswith(_RESOURCE_SPANS):
            yield from _read_protobuf(stream)
        else:
            raise _unknown(head)
    except OtlpDecodeError as error:
        raise TraceFileError(str(error)) from error
    except EOFError as error:
        raise TraceFileError("the file breaks off") from error
    except (OSError, ZstdError, zlib.error) as error:
        raise TraceFileError(f"cannot be read: {error}") from error


def _text_encoding(head: bytes) -> str | None:
    """Return the encoding of JSON that begins with `head`; None if it is no JSON."""
    encoding = json.detect_encoding(head)
    text = head.decode(encoding, errors="replace")
    # The length of a protobuf message looks like a bracket in UTF-16 or UTF-32, too.
    begins = _JSON_BEGINS if encoding.startswith("utf-8") else _WIDE_JSON_BEGINS
    is_json = begins.match(text) is not None
    # Protobuf may begin with a line break and a brace, but not without control characters.
    return encoding if is_json and not _CONTROL.search(text) else None


def _read_text(text: IO[str]) -> Iterator[Portion]:
    """Yield the spans of the documents in `text`: one a line, or spread over lines.

    If the first line is fine by itself, others are left out where they are not.
    """
    is_first = True
    for number, line in enumerate(_lines(text), start=1):
        if not line.strip():
            continue
        try:
            yield from read_document(_DECODER.decode(line))
        except (OtlpDecodeError, TraceFileError) as error:
            if is_first:
                raise
            yield _unread_line(number, str(error))
        except (ValueError, RecursionError):
            if is_first:
                whole = line + text.read(MAX_PIECE_BYTES + 1 - len(line))
                _check_length(len(whole))
                yield from _read_in_a_row(whole)
                return
            yield _unread_line(number, "not JSON")
        is_first = False


def _lines(text: IO[str]) -> Iterator[str]:
    while line := text.readline(MAX_PIECE_BYTES + 1):
        _check_length(len(line))
        yield line


def _unread_line(number: int, because: str) -> Portion:
    return Portion(OTLP_JSON, NO_SPANS, 1, f"line {number}: {because}", "line")


def _read_in_a_row(text: str) -> Iterator[Portion]:
    position = _after_blanks(text, 0)
    while position < len(text):
        try:
            document, position = _DECODER.raw_decode(text, position)
        # ValueError: not JSON, or an integer of thousands of digits.
        except (ValueError, RecursionError) as error:
            raise TraceFileError(f"not JSON: {error}") from error
        yield from read_document(document)
        position = _after_blanks(text, position)


def _after_blanks(text: str, position: int) -> int:
    blanks = _BLANKS.match(text, position)
    return position if blanks is None else blanks.end()


def _has_lengths(head: bytes) -> bool:
    """Return whether `head` is a message's length and the message's beginning.

    A length that itself looks like protobuf would be one of 160 MiB.
    """
    length = int.from_bytes(head[:_LENGTH_BYTES], "big")
    message = head[_LENGTH_BYTES:]
    return (
        0 < length <= MAX_PIECE_BYTES
        and not head.startswith(_RESOURCE_SPANS)
        and message.startswith((_RESOURCE_SPANS, ZSTD_MAGIC, b"{"))
    )


def _read_prefixed(stream: IO[bytes]) -> Iterator[Portion]:
    """Yield the spans of messages that each have their length before them.

    The Collector's file exporter writes protobuf so, and packs each message by itself.
    """
    while prefix := stream.read(_LENGTH_BYTES):
        length = int.from_bytes(prefix, "big")
        _check_length(length)
        message = _read_exactly(stream, length)
        if message.startswith(ZSTD_MAGIC):
            with unpacked(io.BytesIO(message)) as content:
                message = content.read(MAX_PIECE_BYTES + 1)
            _check_length(len(message))
        if message.startswith(b"{"):
            yield from _read_in_a_row(message.decode(errors="replace"))
        elif message:
            yield _protobuf(message)


def _read_protobuf(stream: IO[bytes]) -> Iterator[Portion]:
    """Yield the spans of one request, or several in a row, which mean the same."""
    waiting = bytearray()
    try:
        for field in _fields(stream):
            waiting += field
            if len(waiting) >= _TOGETHER_BYTES:
                yield _protobuf(bytes(waiting))
                waiting.clear()
    except (EOFError, TraceFileError):
        if waiting:
            yield _protobuf(bytes(waiting))
        raise
    if waiting:
        yield _protobuf(bytes(waiting))


def _fields(stream: IO[bytes]) -> Iterator[bytes]:
    """Yield the fields of a request, each of which is a request of its own."""
    while tag := stream.read(1):
        if tag != _RESOURCE_SPANS:
            raise TraceFileError("not OTLP protobuf, or damaged")
        length_bytes, length = _read_length(stream)
        _check_length(length)
        yield tag + length_bytes + _read_exactly(stream, length)


def _read_length(stream: IO[bytes]) -> tuple[bytes, int]:
    """Return a varint as it stands there, and its value."""
    read = b""
    value = 0
    while not read or read[-1] & 0x80:
        read += _read_exactly(stream, 1)
        value |= (read[-1] & 0x7F) << 7 * (len(read) - 1)
        _check_length(value)
    return read, value


def _protobuf(message: bytes) -> Portion:
    decoded = decode_protobuf(message)
    return Portion(
        OTLP_PROTOBUF, decoded.batch, decoded.rejected_spans, decoded.rejected_because
    )


def _read_exactly(stream: IO[bytes], length: int) -> bytes:
    data = stream.read(length)
    if len(data) < length:
        raise EOFError
    return data


def _check_length(length: int) -> None:
    if length > MAX_PIECE_BYTES:
        limit = f"{MAX_PIECE_BYTES >> 20} MiB"
        raise TraceFileError(
            f"a JSON document or message in it is longer than {limit}; save fewer traces"
            " at a time, or one request a line"
        )


def _unknown(head: bytes) -> TraceFileError:
    if not head.strip():
        return TraceFileError("the file is empty")
    for magic, what in _OTHER_FILES.items():
        if head.startswith(magic):
            return TraceFileError(f"not a file with traces, but {what}")
    return TraceFileError(
        f"not OTLP, Jaeger's or Zipkin's: it begins with {head[:20]!r}"
    )
