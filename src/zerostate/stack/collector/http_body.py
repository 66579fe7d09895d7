"""Reading and decompression of OTLP/HTTP request bodies, with size and time limits."""

import asyncio
from dataclasses import dataclass
from typing import Final

from starlette.requests import Request

from zerostate.stack.collector.content_coding import (
    CODINGS,
    MalformedBodyError,
    TooLargeError,
)
from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.collector.ledger import RefusalReason
from zerostate.stack.collector.reservation import Reservation
from zerostate.stack.server.drain_body import IS_RECEIVED

MAX_BODY_BYTES: Final = 8 * 1024 * 1024
"""Maximum body size on the wire. A full SDK batch is below 1 MiB."""

MAX_DECODED_BYTES: Final = 16 * 1024 * 1024
"""Maximum body size after decompression: about 50,000 spans."""

# Status codes from google/rpc/code.proto.
INVALID_ARGUMENT: Final = 3
RESOURCE_EXHAUSTED: Final = 8
UNAVAILABLE: Final = 14


@dataclass(frozen=True, slots=True)
class BodyLimits:
    as_sent: int = MAX_BODY_BYTES
    decoded: int = MAX_DECODED_BYTES


DEFAULT_BODY_LIMITS: Final = BodyLimits()


class RequestRejectedError(Exception):
    """A request rejection with its ledger reason and response status. Internal to the collector.

    OTLP repeats the HTTP status in the response body as the gRPC code `rpc_code`.
    """

    def __init__(
        self, reason: RefusalReason, http_status: int, rpc_code: int, message: str
    ) -> None:
        super().__init__(message)
        self.reason: RefusalReason = reason
        self.http_status = http_status
        self.rpc_code = rpc_code


def content_coding(request: Request) -> str:
    """Return the request's content coding, or raise `RequestRejectedError`."""
    coding = request.headers.get("content-encoding", "identity").strip().lower()
    if coding not in CODINGS:
        raise RequestRejectedError(
            "unsupported_media_type",
            415,
            INVALID_ARGUMENT,
            f"Content-Encoding must be one of {', '.join(CODINGS)}",
        )
    return coding


async def read_body(
    request: Request, share: Reservation, timeout_s: float, max_bytes: int
) -> bytes:
    """Read the request body as it was sent, charging its size to `share`.

    Raises:
        BusyError: The memory budget is exhausted.
        RequestRejectedError: The body is too large, or not received within `timeout_s`.
    """
    try:
        if IS_RECEIVED in request.scope:
            return await _raw_body(request, share, max_bytes)
        async with asyncio.timeout(timeout_s):
            return await _raw_body(request, share, max_bytes)
    except TimeoutError as error:
        raise RequestRejectedError(
            "too_slow",
            # Clients do not retry after a 408.
            503,
            UNAVAILABLE,
            f"timed out reading the request body after {timeout_s:g} s",
        ) from error


async def decompress_body(
    raw: bytes, coding: str, ingest: Ingest, share: Reservation, bounds: BodyLimits
) -> bytes:
    """Decompress a request body, charging its size to `share`.

    Raises:
        BusyError: The memory budget is exhausted.
        RequestRejectedError: The body is too large or malformed.
    """
    if len(raw) > bounds.as_sent:
        raise _too_large(bounds.as_sent, "as sent")
    share.hold(len(raw))
    try:
        return await ingest.inflate(raw, coding, bounds.decoded, share)
    except TooLargeError as error:
        raise _too_large(bounds.decoded, "after decompression") from error
    except MalformedBodyError as error:
        raise RequestRejectedError(
            "malformed", 400, INVALID_ARGUMENT, str(error)
        ) from error


async def _raw_body(request: Request, share: Reservation, max_bytes: int) -> bytes:
    content_length = request.headers.get("content-length", "0")
    if content_length.isdecimal() and int(content_length) > max_bytes:
        raise _too_large(max_bytes, "as sent")
    parts: list[bytes] = []
    while True:
        message = await request.receive()
        if message["type"] == "http.disconnect":
            raise RequestRejectedError(
                "disconnected", 400, INVALID_ARGUMENT, "request body is truncated"
            )
        parts.append(message.get("body", b""))
        share.hold(share.count_bytes + len(parts[-1]))
        if share.count_bytes > max_bytes:
            raise _too_large(max_bytes, "as sent")
        if not message.get("more_body"):
            return b"".join(parts)


def _too_large(limit_bytes: int, stage: str) -> RequestRejectedError:
    return RequestRejectedError(
        "too_large",
        413,
        RESOURCE_EXHAUSTED,
        f"request body exceeds {limit_bytes} bytes {stage}; send smaller batches",
    )
