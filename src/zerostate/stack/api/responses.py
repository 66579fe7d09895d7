"""HTTP answers: JSON, and errors in the two envelopes of Jaeger's APIs."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
from starlette.requests import Request
from starlette.responses import Response

from zerostate.errors import (
    InvalidQueryError,
    QueryError,
    QuerySyntaxError,
    StoreUnavailableError,
    TraceNotFoundError,
)
from zerostate.stack.server.cpu_limiter import LONG_WORK

Endpoint = Callable[[Request], Awaitable[Response]]
"""What Starlette calls for a route."""

BAD_REQUEST: Final = 400
NOT_FOUND: Final = 404
NOT_IMPLEMENTED: Final = 501
UNAVAILABLE: Final = 503

_INDENT: Final = 4
"""Blanks a level of an answer with ``prettyPrint``, as in Jaeger."""

_LEVELS_IN_PIECES: Final = 4
"""From an answer down to a list of spans."""

_encode: Final = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":")
).encode

HEADERS: Final = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
"""Of every answer: it is not to be kept, nor to be taken for anything else."""


def answer(content: object, status: int = 200) -> Response:
    """Return `content` as JSON."""
    return _json_response(_text(content, _LEVELS_IN_PIECES), status)


def answer_columns(content: Mapping[str, object]) -> Response:
    """Return `content`, whose members are long lists of numbers or texts, as JSON.

    Numbers may be in arrays, without nulls.
    """
    # Number by number, it would take ten times as long.
    return _json_response(_text(content, 1), 200)


def _text(content: object, levels: int) -> str:
    """Return `content` as JSON, written in pieces down to that many levels.

    While one piece is written, no other thread runs: a page of large traces at once
    would keep senders waiting for most of a second.
    """
    if isinstance(content, pa.Array):
        whole = pa.ListArray.from_arrays([0, len(content)], content.cast(pa.string()))
        return f"[{pc.binary_join(whole, ',')[0]}]"
    if levels and isinstance(content, list):
        return "[" + ",".join([_text(one, levels - 1) for one in content]) + "]"
    if levels and isinstance(content, dict):
        members = [
            f"{_encode(name)}:{_text(one, levels - 1)}" for name, one in content.items()
        ]
        return "{" + ",".join(members) + "}"
    return _encode(content)


def legacy_answer(
    data: object,
    total: int = 0,
    *,
    errors: Sequence[Mapping[str, object]] = (),
    status: int = 200,
) -> Response:
    """Return `data` in the legacy API's envelope.

    Args:
        data: The answer proper.
        total: Its length, where Jaeger gives one: services and operations, not traces.
        errors: What went wrong, each with a ``msg``; there may be data all the same.
        status: The HTTP status.
    """
    envelope = {"data": data, "total": total, "limit": 0, "offset": 0}
    return answer(envelope | {"errors": list(errors) or None}, status)


def legacy_error(status: int, message: str, **fields: object) -> Response:
    """Return an error in the legacy API's envelope."""
    errors = [{"code": status, "msg": message, **fields}]
    return legacy_answer(None, errors=errors, status=status)


async def build_aside(build: Callable[[], Response]) -> Response:
    """Return what `build` makes, made in a thread.

    For answers that hold whole traces: many megabytes of JSON must not keep the
    receivers waiting. `build` may only use what never changes, as a reader's answers.
    """

    def work() -> Response:
        with LONG_WORK:
            return build()

    return await asyncio.to_thread(work)


def legacy_errors(endpoint: Endpoint) -> Endpoint:
    """Return `endpoint` with its errors in the legacy API's envelope.

    An answer is indented when the request asks for ``prettyPrint``.
    """

    async def guarded(request: Request) -> Response:
        try:
            response = await endpoint(request)
        except (QueryError, StoreUnavailableError) as error:
            response = legacy_error(
                error_status(error), str(error), **_error_fields(error)
            )
        return await _indented_if_asked(request, response)

    return guarded


def v3_errors(endpoint: Endpoint) -> Endpoint:
    """Return `endpoint` with its errors in the v3 API's envelope.

    An answer is indented when the request asks for ``prettyPrint``.
    """

    async def guarded(request: Request) -> Response:
        try:
            response = await endpoint(request)
        except (QueryError, StoreUnavailableError) as error:
            status = error_status(error)
            details = {
                "httpCode": status,
                "message": str(error),
                **_error_fields(error),
            }
            response = answer({"error": details}, status)
        return await _indented_if_asked(request, response)

    return guarded


def _error_fields(error: Exception) -> dict[str, object]:
    """Return the details that clients would otherwise parse out of the message."""
    if isinstance(error, QuerySyntaxError):
        return {"position": error.start}
    if isinstance(error, InvalidQueryError) and error.candidates:
        return {"candidates": list(error.candidates)}
    return {}


async def _indented_if_asked(request: Request, response: Response) -> Response:
    if request.query_params.get("prettyPrint", "") in ("", "false"):
        return response
    # Written twice, but only for people who read it.
    return await asyncio.to_thread(
        lambda: _json_response(
            json.dumps(
                json.loads(bytes(response.body)), ensure_ascii=False, indent=_INDENT
            ),
            response.status_code,
        )
    )


def _json_response(text: str, status: int) -> Response:
    return Response(text.encode(), status, HEADERS, "application/json")


def error_status(error: QueryError | StoreUnavailableError) -> int:
    """Return the HTTP status for an error."""
    match error:
        case TraceNotFoundError():
            return NOT_FOUND
        case StoreUnavailableError():
            return UNAVAILABLE
        case _:
            return BAD_REQUEST
