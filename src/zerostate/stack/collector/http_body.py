"""The body of an export request over HTTP: read, undone of its coding, within bounds."""

import asyncio
from dataclasses import dataclass
from typing import Final

from starlette.requests import ClientDisconnect, Request

from zerostate.stack.collector.content_coding import (
    CODINGS,
    MalformedBodyError,
    TooLargeError,
)
from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.collector.ledger import RefusalReason
from zerostate.stack.collector.memory_budget import BodyShare

MAX_BODY_BYTES: Final = 8 * 1024 * 1024
"""Longest body as received; a full batch of the SDK is below 1 MiB."""

MAX_DECODED_BYTES: Final = 16 * 1024 * 1024
"""Longest body without its content coding: about 50,000 spans."""

# Codes of google/rpc/code.proto.
INVALID_ARGUMENT: Final = 3
RESOURCE_EXHAUSTED: Final = 8
UNAVAILABLE: Final = 14


@dataclass(frozen=True, slots=True)
class BodyBounds:
    """How long a body may be, in bytes."""

    as_sent: int = MAX_BODY_BYTES
    decoded: int = MAX_DECODED_BYTES


USUAL_BOUNDS: Final = BodyBounds()


class RefusedError(Exception):
    """Ends a request with an answer. Stays within the collector."""

    def __init__(
        self, reason: RefusalReason, http_status: int, rpc_code: int, message: str
    ) -> None:
        """Refuse a request.

        Args:
            reason: For the ledger.
            http_status: The answer's status.
            rpc_code: The same in gRPC's codes, which OTLP has in the answer's body.
            message: What the sender is told.
        """
        super().__init__(message)
        self.reason: RefusalReason = reason
        self.http_status = http_status
        self.rpc_code = rpc_code


async def read_body(
    request: Request,
    ingest: Ingest,
    share: BodyShare,
    timeout_s: float,
    bounds: BodyBounds = USUAL_BOUNDS,
) -> bytes:
    """Return the whole body without its content coding, which `share` then holds.

    Args:
        request: The request; its body is unread.
        ingest: Where content codings are undone.
        share: The request's share of the room for bodies.
        timeout_s: How long the body may take to arrive, in seconds.
        bounds: How long it may be.

    Raises:
        BusyError: There is no room.
        RefusedError: The body cannot be taken.
    """
    coding = request.headers.get("content-encoding", "identity").strip().lower()
    if coding not in CODINGS:
        raise RefusedError(
            "unsupported_media_type",
            415,
            INVALID_ARGUMENT,
            f"Content-Encoding must be one of {', '.join(CODINGS)}",
        )
    try:
        async with asyncio.timeout(timeout_s):
            raw = await _raw_body(request, share, bounds.as_sent)
    except TimeoutError as error:
        raise RefusedError(
            "too_slow",
            # Not 408, after which senders do not try again.
            503,
            UNAVAILABLE,
            f"the body did not arrive within {timeout_s:g} s",
        ) from error
    try:
        return await ingest.inflate(raw, coding, bounds.decoded, share)
    except TooLargeError as error:
        raise _too_large(bounds.decoded, "decoded") from error
    except MalformedBodyError as error:
        raise RefusedError("malformed", 400, INVALID_ARGUMENT, str(error)) from error


async def _raw_body(request: Request, share: BodyShare, max_bytes: int) -> bytes:
    announced = request.headers.get("content-length", "0")
    if announced.isdecimal() and int(announced) > max_bytes:
        raise _too_large(max_bytes, "as sent")
    parts: list[bytes] = []
    try:
        async for part in request.stream():
            parts.append(part)
            share.hold(share.count_bytes + len(part))
            if share.count_bytes > max_bytes:
                raise _too_large(max_bytes, "as sent")
    except ClientDisconnect as error:
        raise RefusedError(
            "disconnected", 400, INVALID_ARGUMENT, "the body was cut off"
        ) from error
    return b"".join(parts)


def _too_large(limit_bytes: int, how: str) -> RefusedError:
    return RefusedError(
        "too_large",
        413,
        RESOURCE_EXHAUSTED,
        f"the body is longer than {limit_bytes} bytes ({how}); send smaller batches",
    )
