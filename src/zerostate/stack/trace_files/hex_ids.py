"""Parsing of Jaeger and Zipkin hex ids, with or without leading zeros."""

import re
from typing import Final

from zerostate.stack.otlp.json_codec.json_fields import JsonObject, as_text
from zerostate.stack.otlp.model import SPAN_ID_BYTES, TRACE_ID_BYTES

_HEX: Final = re.compile(r"[0-9a-fA-F]+")


def trace_id(owner: JsonObject, key: str) -> bytes:
    """Return a trace id left-padded to 128 bits, or empty bytes if it is absent or zero.

    An invalid id yields a single zero byte, which makes validation reject the span.
    """
    return _id(as_text(owner, key), TRACE_ID_BYTES)


def span_id(owner: JsonObject, key: str) -> bytes:
    """Return a span id left-padded to 64 bits; see `trace_id` for absent and invalid ids."""
    return _id(as_text(owner, key), SPAN_ID_BYTES)


def _id(text: str, length_bytes: int) -> bytes:
    if not text.strip("0"):
        return b""
    if not _HEX.fullmatch(text) or len(text) > 2 * length_bytes:
        return b"\0"
    return bytes.fromhex(text.rjust(2 * length_bytes, "0"))
