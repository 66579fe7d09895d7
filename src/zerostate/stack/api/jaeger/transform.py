"""OTLP/JSON in, a trace in the legacy API's JSON out; nothing is stored."""

import asyncio
from functools import partial
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from zerostate.errors import OtlpDecodeError
from zerostate.stack.api.jaeger.json_model import trace_to_jaeger
from zerostate.stack.api.responses import BAD_REQUEST, legacy_answer, legacy_error
from zerostate.stack.otlp import decode_json
from zerostate.stack.store import traces_of

MAX_TRANSFORM_BYTES: Final = 16 * 1024 * 1024
"""Longest body, as long as the OTLP port's: whatever can be sent can be looked at."""

_TOO_LARGE: Final = 413


async def transform(request: Request) -> Response:
    """Answer ``POST /api/transform``.

    The traces come as they were sent, in the order in which they begin in the body.
    Spans that could not be taken are told in ``errors``.
    """
    body = bytearray()
    async for part in request.stream():
        body += part
        if len(body) > MAX_TRANSFORM_BYTES:
            message = f"the body is longer than {MAX_TRANSFORM_BYTES} bytes"
            return legacy_error(_TOO_LARGE, message)
    try:
        return await asyncio.to_thread(partial(_transformed, bytes(body)))
    except OtlpDecodeError as error:
        return legacy_error(BAD_REQUEST, str(error))


def _transformed(body: bytes) -> Response:
    request = decode_json(body)
    traces = traces_of(request.batch)
    because = request.rejected_because
    return legacy_answer(
        [trace_to_jaeger(trace) for trace in traces],
        errors=[{"msg": because}] if because else (),
    )
