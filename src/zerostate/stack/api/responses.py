"""JSON responses, and the error envelopes of Jaeger's v1 and v3 APIs."""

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
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.queries.backend import TooManySpansError

Endpoint = Callable[[Request], Awaitable[Response]]

BAD_REQUEST: Final = 400
NOT_FOUND: Final = 404
UNAVAILABLE: Final = 503

_INDENT: Final = 4
"""Indent width for ``prettyPrint``, as in Jaeger."""

_CHUNK_DEPTH: Final = 4
"""Nesting depth from the response root to a list of spans."""

_encode: Final = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":")
).encode

HEADERS: Final = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
"""Headers of every response: disable caching and MIME sniffing."""


def json_response(content: object, status: int = 200) -> Response:
    return _encoded_response(_encode_chunked(content, _CHUNK_DEPTH), status)


def columnar_response(content: Mapping[str, object]) -> Response:
    """Return a JSON response whose members are long lists of numbers or strings.

    Numeric columns may be Arrow arrays without nulls.
    """
    # Encoding element by element would take ten times as long.
    return _encoded_response(_encode_chunked(content, 1), 200)


def _encode_chunked(content: object, levels: int) -> str:
    """Encode `content` as JSON, with separate encoder calls down to depth `levels`.

    The encoder holds the GIL, so encoding a page of large traces in one call would
    stall ingestion for most of a second.
    """
    if isinstance(content, pa.Array):
        as_list = pa.ListArray.from_arrays([0, len(content)], content.cast(pa.string()))
        return f"[{pc.binary_join(as_list, ',')[0]}]"
    if levels and isinstance(content, list):
        return (
            "["
            + ",".join([_encode_chunked(item, levels - 1) for item in content])
            + "]"
        )
    if levels and isinstance(content, dict):
        members = [
            f"{_encode(name)}:{_encode_chunked(item, levels - 1)}"
            for name, item in content.items()
        ]
        return "{" + ",".join(members) + "}"
    return _encode(content)


def v1_response(
    data: object,
    total: int = 0,
    *,
    errors: Sequence[Mapping[str, object]] = (),
    status: int = 200,
) -> Response:
    """Return `data` in the v1 envelope.

    Args:
        total: The result count, which Jaeger sets for services and operations but not
            for traces.
        errors: Errors, each with a ``msg``. They may accompany partial data.
    """
    envelope = {"data": data, "total": total, "limit": 0, "offset": 0}
    return json_response(envelope | {"errors": list(errors) or None}, status)


def v1_error(status: int, message: str, **fields: object) -> Response:
    errors = [{"code": status, "msg": message, **fields}]
    return v1_response(None, errors=errors, status=status)


async def build_in_thread(build: Callable[[], Response]) -> Response:
    """Run `build` in a worker thread and return its response.

    Use it for large responses, whose encoding would block the receivers. `build` may
    only access immutable data, such as query results.
    """

    def work() -> Response:
        with CPU_LIMITER:
            return build()

    return await asyncio.to_thread(work)


def v1_errors(endpoint: Endpoint) -> Endpoint:
    """Wrap `endpoint` to return errors in the v1 envelope and to honour ``prettyPrint``."""

    async def wrapper(request: Request) -> Response:
        try:
            response = await endpoint(request)
        except (QueryError, StoreUnavailableError) as error:
            response = v1_error(error_status(error), str(error), **_error_fields(error))
        return await _apply_pretty_print(request, response)

    return wrapper


def v3_errors(endpoint: Endpoint) -> Endpoint:
    """Wrap `endpoint` to return errors in the v3 envelope and to honour ``prettyPrint``."""

    async def wrapper(request: Request) -> Response:
        try:
            response = await endpoint(request)
        except (QueryError, StoreUnavailableError) as error:
            status = error_status(error)
            details = {
                "httpCode": status,
                "message": str(error),
                **_error_fields(error),
            }
            response = json_response({"error": details}, status)
        return await _apply_pretty_print(request, response)

    return wrapper


def _error_fields(error: Exception) -> dict[str, object]:
    """Return the structured details of an error, so that clients need not parse its message."""
    if isinstance(error, QuerySyntaxError):
        return {"position": error.start}
    if isinstance(error, InvalidQueryError) and error.candidates:
        return {"candidates": list(error.candidates)}
    return {}


async def _apply_pretty_print(request: Request, response: Response) -> Response:
    if request.query_params.get("prettyPrint", "") in ("", "false"):
        return response
    # Encoding twice is acceptable: this option is only for interactive use.
    return await asyncio.to_thread(
        lambda: _encoded_response(
            json.dumps(
                json.loads(bytes(response.body)), ensure_ascii=False, indent=_INDENT
            ),
            response.status_code,
        )
    )


def _encoded_response(text: str, status: int) -> Response:
    return Response(text.encode(), status, HEADERS, "application/json")


def error_status(error: QueryError | StoreUnavailableError) -> int:
    match error:
        case TraceNotFoundError():
            return NOT_FOUND
        # Retrying does not help if the query is too large.
        case StoreUnavailableError() if not isinstance(error, TooManySpansError):
            return UNAVAILABLE
        case _:
            return BAD_REQUEST
