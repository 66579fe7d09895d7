"""Route table of the Tempo API."""

from typing import Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Mount, Route

from zerostate.clock import Clock, SystemClock
from zerostate.stack.api.responses import NOT_FOUND, json_response
from zerostate.stack.api.tempo.attributes import AttributesApi
from zerostate.stack.api.tempo.errors import text_response
from zerostate.stack.api.tempo.metrics import MetricsApi
from zerostate.stack.api.tempo.search import SearchApi
from zerostate.stack.api.tempo.traces import TracesApi
from zerostate.stack.store import Reader

_TEMPO_VERSION: Final = "2.1.0"
"""Advertised version: the last without gRPC streaming, which Grafana might otherwise use."""


def tempo_routes(reader: Reader, clock: Clock | None = None) -> list[BaseRoute]:
    """Return the routes under ``/tempo``.

    `clock` resolves relative time ranges and defaults to the system clock.
    """
    routes = [
        Route("/ready", _ready),
        Route("/api/echo", _echo),
        Route("/api/status/buildinfo", _build_info),
        *TracesApi(reader).routes(),
        *SearchApi(reader).routes(),
        *AttributesApi(reader).routes(),
        *MetricsApi(reader, clock or SystemClock()).routes(),
        Route("/{rest:path}", _unknown),
    ]
    return [Mount("/tempo", routes=routes)]


async def _ready(_request: Request) -> Response:
    return text_response("ready\n")


async def _echo(_request: Request) -> Response:
    return text_response("echo")


async def _build_info(_request: Request) -> Response:
    return json_response({"version": _TEMPO_VERSION, "branch": "zerostate"})


async def _unknown(request: Request) -> Response:
    return text_response(f"no such endpoint: {request.url.path}\n", NOT_FOUND)
