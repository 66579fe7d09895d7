"""The endpoint that divides a stack trace for display, whichever span or log record has it."""

import asyncio
from typing import Final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import read_body
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.error_groups.schemas import StackPart, StackParts
from zerostate.trace_analysis.error_groups.stack_parts import stack_parts

MAX_STACK_TRACE_CHARS: Final = 200_000
"""The web UI shows a longer stack trace unformatted, as one text node."""

_MAX_BODY_BYTES: Final = 7 * MAX_STACK_TRACE_CHARS
"""JSON takes up to six bytes for a character."""


class _StackTrace(msgspec.Struct):
    text: str


def stack_parts_route() -> Route:
    return Route("/api/zs/stack-parts", v3_errors(_respond), methods=["POST"])


async def _respond(request: Request) -> Response:
    body = await read_body(request, _MAX_BODY_BYTES)
    try:
        text = msgspec.json.decode(body, type=_StackTrace).text
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        raise InvalidQueryError(
            'expected a JSON body such as {"text": "Traceback ..."}'
        ) from None
    if len(text) > MAX_STACK_TRACE_CHARS:
        raise InvalidQueryError(
            f"the text has {len(text):,} characters; the limit is {MAX_STACK_TRACE_CHARS:,}"
        )
    return json_response(await asyncio.to_thread(_parts_json, text))


def _parts_json(text: str) -> StackParts:
    parts = [
        StackPart(kind=part.kind, text=part.text, path=part.path)
        for part in stack_parts(text)
    ]
    return StackParts(parts=parts)
