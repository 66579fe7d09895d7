"""Size-limited decompression of request bodies according to ``Content-Encoding``."""

import zlib
from typing import Final

from zstandard import ZstdDecompressor, ZstdError

CODINGS: Final = ("identity", "gzip", "deflate", "zstd")
"""Supported content codings (RFC 9110, section 8.4.1, and RFC 8878)."""

MAX_GZIP_MEMBERS: Final = 16
"""Maximum gzip members or zstd frames per body.

Clients write only one, and each additional member costs a decompressor and a copy.
"""

_MAX_EXPANSION: Final = {"identity": 1, "gzip": 1032, "deflate": 1032, "zstd": 32_768}
"""Maximum compression ratios: deflate encodes a run of 258 bytes in two bits, zstd a
run of 128 KiB in four bytes.
"""

_MAX_WINDOW_BYTES: Final = 16 * 1024 * 1024
"""Maximum zstd window size, twice the recommended minimum (RFC 8878, section 3.1.1.1.2)."""

_WINDOW_BITS: Final = {"gzip": 31, "deflate": 15}


class TooLargeError(Exception):
    """The decompressed body exceeds the size limit. Internal to the collector."""


class MalformedBodyError(Exception):
    """The body does not match its content coding. Internal to the collector."""


def max_decoded_bytes(body: bytes, coding: str, max_bytes: int) -> int:
    """Return an upper bound on the decompressed size without inspecting `body`."""
    return min(max_bytes, len(body) * _MAX_EXPANSION[coding])


def decode_body(body: bytes, coding: str, max_bytes: int) -> bytes:
    """Decompress `body`, buffering at most `max_bytes` of output.

    Raises:
        TooLargeError: The output exceeds `max_bytes`.
        MalformedBodyError: `body` is truncated or is not encoded with `coding`.
    """
    if coding == "identity":
        if len(body) > max_bytes:
            raise TooLargeError
        return body
    read_member = _zstd_frame if coding == "zstd" else _zlib_member
    parts: list[bytes] = []
    remaining_bytes = max_bytes
    for _ in range(MAX_GZIP_MEMBERS):
        try:
            part, is_complete, body = read_member(body, coding, remaining_bytes)
        except zlib.error as error:
            raise MalformedBodyError(f"body is not valid {coding}") from error
        except ZstdError as error:
            window = f"{_MAX_WINDOW_BYTES} bytes"
            raise MalformedBodyError(
                f"body is not valid zstd, or its window exceeds {window}"
            ) from error
        remaining_bytes -= len(part)
        if remaining_bytes < 0:
            raise TooLargeError
        parts.append(part)
        if not is_complete:
            raise MalformedBodyError(f"{coding} body is truncated")
        if not body:
            return b"".join(parts)
    raise MalformedBodyError(f"{coding} body has more than {MAX_GZIP_MEMBERS} members")


def _zlib_member(body: bytes, coding: str, max_bytes: int) -> tuple[bytes, bool, bytes]:
    """Return a member's content, whether the member is complete, and the remaining input.

    Content that exceeds `max_bytes` is truncated to ``max_bytes + 1`` bytes.
    """
    decompressor = zlib.decompressobj(_WINDOW_BITS[coding])
    part = decompressor.decompress(body, max_bytes + 1)
    return part, decompressor.eof, decompressor.unused_data


def _zstd_frame(body: bytes, _coding: str, max_bytes: int) -> tuple[bytes, bool, bytes]:
    """Decompress one zstd frame; the result has the same form as that of `_zlib_member`."""
    decompressor = ZstdDecompressor(max_window_size=_MAX_WINDOW_BYTES)
    # Decompress twice: the stream reader limits its output but cannot detect a
    # truncated frame, while the decompression object detects truncation but has no
    # output limit.
    with decompressor.stream_reader(body) as reader:
        part = reader.read(max_bytes + 1)
    if len(part) > max_bytes:
        return part, False, b""
    frame = decompressor.decompressobj()
    return frame.decompress(body), frame.eof, frame.unused_data
