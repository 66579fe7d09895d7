"""Framing of the messages between a node and its workers.

A frame is the header length and the body length (little-endian u32 each), a JSON header
and a raw body. Pickle is avoided so that neither side executes what the other sends.
"""

import json
import struct
from typing import Any, Final

MAX_STDERR_BYTES: Final = 64 << 10
"""Size of the retained tail of a module's standard error, enough for a stack trace."""

RUNNING: Final = "running"
"""Outcome of a frame that precedes the reply to ``execute``.

It carries the tail of standard error, and new `zerostate.execution.stderr_marks` as its body.
"""

MAX_HEADER_BYTES: Final = 128 << 10
"""Maximum header size, enough for base64 standard error or escaped manifest arguments."""

MAX_MODULE_BYTES: Final = 32 << 20
"""Maximum module size. Interpreters and programs with many libraries are 20 to 30 MiB."""

MAX_INPUT_BYTES: Final = 64 << 20
"""Maximum input size, including files."""

MAX_BODY_BYTES: Final = 160 << 20
"""Maximum body size.

Native code is 2 to 5 times the size of its module; a 64 MiB output bundle is smaller.
"""

PREFIX_BYTES: Final = 8
"""Size of the two length fields."""

_LONG_BODY_BYTES: Final = 32 << 10
_PREFIX: Final = struct.Struct("<II")


class FrameError(Exception):
    """A frame is malformed or too large."""


def encode_frame(header: dict[str, Any], body: bytes = b"") -> tuple[bytes, ...]:
    """Encode a frame as chunks, without copying a large body; raise `FrameError` if too large."""
    encoded = json.dumps(header, separators=(",", ":")).encode()
    _check(len(encoded), len(body))
    start = _PREFIX.pack(len(encoded), len(body)) + encoded
    return (start, body) if len(body) > _LONG_BODY_BYTES else (start + body,)


def decode_prefix(prefix: bytes) -> tuple[int, int]:
    """Return the header and body lengths; raise `FrameError` if either is too large."""
    header_bytes, body_bytes = _PREFIX.unpack(prefix)
    _check(header_bytes, body_bytes)
    return header_bytes, body_bytes


def decode_header(data: bytes) -> dict[str, Any]:
    try:
        header = json.loads(data)
    except (RecursionError, ValueError) as exc:
        raise FrameError("the header is not JSON") from exc
    if not isinstance(header, dict):
        raise FrameError("the header is not a JSON object")
    return header


def _check(header_bytes: int, body_bytes: int) -> None:
    if header_bytes > MAX_HEADER_BYTES or body_bytes > MAX_BODY_BYTES:
        raise FrameError(f"frame of {header_bytes} + {body_bytes} bytes is too large")
