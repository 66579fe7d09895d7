"""Stateless conversion of OTLP/JSON to Jaeger's v1 JSON."""

import asyncio
from functools import partial
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from zerostate.errors import OtlpDecodeError
from zerostate.stack.api.jaeger.json_model import trace_to_jaeger
from zerostate.stack.api.responses import BAD_REQUEST, v1_error, v1_response
from zerostate.stack.otlp import decode_json
from zerostate.stack.store import traces_of

MAX_TRANSFORM_BYTES: Final = 16 * 1024 * 1024
"""Maximum body size, equal to the OTLP receiver's so that any valid export can be viewed."""

_TOO_LARGE: Final = 413


async def transform(request: Request) -> Response:
    """Handle ``POST /api/transform``.

    Traces are returned unadjusted, in order of first appearance. Rejected spans are
    reported in ``errors``.
    """
    body = bytearray()
    async for part in request.stream():
        body += part
        if len(body) > MAX_TRANSFORM_BYTES:
            message = f"request body exceeds {MAX_TRANSFORM_BYTES} bytes"
            return v1_error(_TOO_LARGE, message)
    try:
        return await asyncio.to_thread(partial(_transformed, bytes(body)))
    except OtlpDecodeError as error:
        return v1_error(BAD_REQUEST, str(error))


def _transformed(body: bytes) -> Response:
    request = decode_json(body)
    traces = traces_of(request.batch)
    reason = request.rejected_because
    return v1_response(
        [trace_to_jaeger(trace) for trace in traces],
        errors=[{"msg": reason}] if reason else (),
    )
