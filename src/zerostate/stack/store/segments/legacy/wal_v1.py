"""Reader for the write-ahead log files of format 1.

A file is a header (magic and version, 8 bytes; the file's marker, 8 random bytes) and
records; a record is

    marker (8 bytes) | payload length (u32) | CRC-32 of length and payload (u32) | payload

little-endian. The payload is a non-empty protobuf ``ExportTraceServiceRequest``. The
marker lets a reader resynchronise after a corrupt record. It is random, so that a
client cannot forge records inside a payload.
"""

import struct
import zlib
from dataclasses import dataclass, field
from typing import Final

from zerostate.errors import StoreCorruptError

MAGIC: Final = b"ZSWAL\x00\x00\x01"
"""Format name (5 bytes), two zero bytes, and the format version."""

MARKER_BYTES: Final = 8

HEADER_BYTES: Final = len(MAGIC) + MARKER_BYTES

MAX_PAYLOAD_BYTES: Final = 256 * 1024 * 1024
"""Upper limit for a plausible length field; real payloads were far smaller."""

_PREFIX: Final = struct.Struct(f"<{MARKER_BYTES}sII")
_LENGTH: Final = struct.Struct("<I")

RECORD_OVERHEAD_BYTES: Final = _PREFIX.size


@dataclass(slots=True)
class LogContents:
    """The result of parsing one WAL file.

    Attributes:
        payloads: The payloads of the intact records, in order.
        end: The offset just past the last intact record.
        torn_bytes: Bytes after `end`, left by an incomplete write.
        corrupt_regions: Corrupt regions that are followed by an intact record.
        corrupt_bytes: The total size of those regions.
    """

    payloads: list[bytes] = field(default_factory=list)
    end: int = 0
    torn_bytes: int = 0
    corrupt_regions: int = 0
    corrupt_bytes: int = 0


def read_log(contents: bytes, name: str) -> LogContents:
    """Parse a WAL file. `name` is used in error messages.

    Data after the last intact record counts as a torn write: it was either never
    acknowledged, or is corruption that is indistinguishable from one.

    Raises:
        StoreCorruptError: The file does not start with the format 1 header.
    """
    result = LogContents()
    if len(contents) < HEADER_BYTES and MAGIC.startswith(contents[: len(MAGIC)]):
        result.torn_bytes = len(contents)
        return result
    if not contents.startswith(MAGIC):
        raise StoreCorruptError(
            f"{name} is not a format 1 write-ahead log; move it elsewhere"
        )
    marker = contents[len(MAGIC) : HEADER_BYTES]
    result.end = HEADER_BYTES
    position = result.end
    while position < len(contents):
        payload = _payload_at(contents, position, marker)
        if payload is None:
            position = contents.find(marker, position + 1)
            if position < 0:
                break
            continue
        if position > result.end:
            result.corrupt_regions += 1
            result.corrupt_bytes += position - result.end
        result.payloads.append(payload)
        position += RECORD_OVERHEAD_BYTES + len(payload)
        result.end = position
    result.torn_bytes = len(contents) - result.end
    return result


def _payload_at(contents: bytes, position: int, marker: bytes) -> bytes | None:
    start = position + RECORD_OVERHEAD_BYTES
    if start > len(contents):
        return None
    record_marker, length, checksum = _PREFIX.unpack_from(contents, position)
    if record_marker != marker or not 0 < length <= min(
        MAX_PAYLOAD_BYTES, len(contents) - start
    ):
        return None
    payload = contents[start : start + length]
    return payload if _checksum(payload) == checksum else None


def _checksum(payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(_LENGTH.pack(len(payload))))
