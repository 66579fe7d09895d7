"""Errors as Tempo tells them: a status and a line of text."""

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response

from zerostate.errors import QueryError, QuerySyntaxError, StoreUnavailableError
from zerostate.stack.api.responses import HEADERS, Endpoint, error_status


def text_errors(endpoint: Endpoint) -> Endpoint:
    """Return `endpoint` with its errors as text, which Grafana shows as it is."""

    async def guarded(request: Request) -> Response:
        try:
            return await endpoint(request)
        except (QueryError, StoreUnavailableError) as error:
            response = text_answer(str(error), error_status(error))
            if isinstance(error, QuerySyntaxError):
                # Tempo's errors are plain text, which has no room for fields.
                response.headers["ZeroState-Error-Position"] = str(error.start)
            return response

    return guarded


def text_answer(text: str, status: int = 200) -> Response:
    """Return a text, which no browser takes for a page even if it looks like one."""
    return PlainTextResponse(text, status, HEADERS)
