"""All routes of Tempo's API."""

from typing import Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Mount, Route

from zerostate.clock import Clock, SystemClock
from zerostate.stack.api.responses import NOT_FOUND, answer
from zerostate.stack.api.tempo.attributes import AttributesApi
from zerostate.stack.api.tempo.errors import text_answer
from zerostate.stack.api.tempo.metrics import MetricsApi
from zerostate.stack.api.tempo.search import SearchApi
from zerostate.stack.api.tempo.traces import TracesApi
from zerostate.stack.store import Reader

_TEMPO_VERSION: Final = "2.1.0"
"""What we say to be: the last one without streams over gRPC, which Grafana may ask for."""


def tempo_routes(reader: Reader, clock: Clock | None = None) -> list[BaseRoute]:
    """Return the routes below ``/tempo``.

    Args:
        reader: Where the answers come from.
        clock: Tells what "the last hour" means; the machine's unless given.
    """
    routes = [
        Route("/ready", _ready),
        Route("/api/echo", _echo),
        Route("/api/status/buildinfo", _build),
        *TracesApi(reader).routes(),
        *SearchApi(reader).routes(),
        *AttributesApi(reader).routes(),
        *MetricsApi(reader, clock or SystemClock()).routes(),
        Route("/{rest:path}", _unknown),
    ]
    return [Mount("/tempo", routes=routes)]


async def _ready(_request: Request) -> Response:
    return text_answer("ready\n")


async def _echo(_request: Request) -> Response:
    return text_answer("echo")


async def _build(_request: Request) -> Response:
    return answer({"version": _TEMPO_VERSION, "branch": "zerostate"})


async def _unknown(request: Request) -> Response:
    return text_answer(f"no such endpoint: {request.url.path}\n", NOT_FOUND)
