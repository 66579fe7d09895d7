"""Parsers for the OTLP export response and ``google.rpc.Status``."""

from typing import Final

from zerostate.telemetry.export import protobuf
from zerostate.telemetry.export.batch import ExportSuccess
from zerostate.telemetry.export.retry import MAX_RETRY_AFTER_S

MAX_MESSAGE_CHARS: Final = 200
"""Maximum length of a receiver's message in the log."""

_RETRY_INFO: Final = b"google.rpc.RetryInfo"
_NS_PER_S: Final = 1_000_000_000


def parse_export_response(message: bytes) -> ExportSuccess:
    """Parse an ``ExportTraceServiceResponse``.

    A malformed body counts as success, because the status indicated success.
    """
    rejected, text = 0, ""
    try:
        for number, value in protobuf.fields(message):
            if number != 1:
                continue
            for inner, part in protobuf.fields(protobuf.raw(value)):
                if inner == 1:
                    rejected = max(protobuf.signed(part), 0)
                elif inner == 2:  # noqa: PLR2004  # error_message
                    text = clip(protobuf.raw(part))
    except ValueError:
        return ExportSuccess()
    return ExportSuccess(rejected, text)


def parse_status(message: bytes) -> tuple[str, float | None]:
    """Parse a ``google.rpc.Status``.

    Returns:
        The message and the ``RetryInfo`` delay in seconds; "" and None respectively if
        missing or malformed.
    """
    text, wait_s = "", None
    try:
        for number, value in protobuf.fields(message):
            if number == 2:  # noqa: PLR2004  # message
                text = clip(protobuf.raw(value))
            elif number == 3:  # noqa: PLR2004  # details
                delay_s = _retry_delay_s(protobuf.raw(value))
                wait_s = wait_s if delay_s is None else delay_s
    except ValueError:
        return text, wait_s
    return text, wait_s


def _retry_delay_s(detail: bytes) -> float | None:
    any_ = dict(protobuf.fields(detail))
    kind, value = any_.get(1, b""), any_.get(2, b"")
    if not protobuf.raw(kind).endswith(_RETRY_INFO):
        return None
    duration = protobuf.raw(dict(protobuf.fields(protobuf.raw(value))).get(1, b""))
    parts = dict(protobuf.fields(duration))
    seconds = protobuf.signed(parts.get(1, 0))
    nanoseconds = protobuf.signed(parts.get(2, 0))
    return min(max(seconds + nanoseconds / _NS_PER_S, 0.0), MAX_RETRY_AFTER_S)


def clip(text: bytes) -> str:
    """Return a receiver's message truncated and stripped of control characters."""
    decoded = text[: 4 * MAX_MESSAGE_CHARS].decode("utf-8", "replace")
    printable = "".join(c if c.isprintable() else " " for c in decoded)
    return printable[:MAX_MESSAGE_CHARS]
