"""Errors in Tempo's format: an HTTP status and a plain-text message."""

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response

from zerostate.errors import QueryError, QuerySyntaxError, StoreUnavailableError
from zerostate.stack.api.responses import HEADERS, Endpoint, error_status


def text_errors(endpoint: Endpoint) -> Endpoint:
    """Wrap `endpoint` to return errors as plain text, which Grafana displays verbatim."""

    async def wrapper(request: Request) -> Response:
        try:
            return await endpoint(request)
        except (QueryError, StoreUnavailableError) as error:
            response = text_response(str(error), error_status(error))
            if isinstance(error, QuerySyntaxError):
                # A plain-text body cannot carry structured fields.
                response.headers["ZeroState-Error-Position"] = str(error.start)
            return response

    return wrapper


def text_response(text: str, status: int = 200) -> Response:
    return PlainTextResponse(text, status, HEADERS)
