"""Jaeger's remote sampling protocol: services ask how much to sample."""

from collections.abc import Callable
from typing import final

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp

from zerostate.stack.access.tokens import Tokens
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.pipelines import Configuration
from zerostate.stack.pipelines.adaptive_sampling import AdaptiveSampling
from zerostate.stack.pipelines.extensions.remote_sampling import RemoteSamplingSettings
from zerostate.stack.pipelines.secret_checks import name_redactor
from zerostate.stack.server.port_info import Port
from zerostate.stack.store import Accepted, ProtobufWriter
from zerostate.stack.ui import AccessGuard


@final
class RemoteSampling:
    """Watches the spans that are written, and tells services what follows from it."""

    def __init__(
        self, settings: RemoteSamplingSettings, redact: Callable[[str], str] = str
    ) -> None:
        """Begin without knowledge of any service."""
        self._sampling = AdaptiveSampling(settings.adaptive, redact=redact)

    def watching(self, writer: ProtobufWriter) -> ProtobufWriter:
        """Return `writer`, watched."""
        return _Watched(writer, self._sampling)

    def app(self, port: Port, tokens: Tokens) -> ASGIApp:
        """Return what serves the strategies on `port`.

        Who may send spans may ask, for it is the same programs that do.
        """
        app = sampling_app(self._sampling)
        if port.protection == "token":
            return AccessGuard(app, host=port.host, tokens=tokens, permission="write")
        return app if port.is_exposed else AccessGuard(app, host=port.host)


@final
class _Watched:
    """A `ProtobufWriter` before another one."""

    def __init__(self, writer: ProtobufWriter, sampling: AdaptiveSampling) -> None:
        self._writer = writer
        self._sampling = sampling

    async def write(self, batch: TraceBatch) -> None:
        """See `Writer.write`."""
        await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        """See `ProtobufWriter.write_protobuf`."""
        accepted = await self._writer.write_protobuf(body)
        self._sampling.watch(body)
        return accepted


def remote_sampling(configuration: Configuration) -> RemoteSampling | None:
    """Return the extension if the file has it."""
    for one in configuration.extensions:
        if isinstance(one.settings, RemoteSamplingSettings):
            return RemoteSampling(one.settings, name_redactor(configuration.pipelines))
    return None


def sampling_app(sampling: AdaptiveSampling) -> Starlette:
    """Return ``GET /sampling?service=NAME``, which newer clients ask below ``/api``."""

    async def strategy(request: Request) -> Response:
        services = request.query_params.getlist("service")
        if len(services) != 1:
            return PlainTextResponse("'service' must be given once\n", 400)
        return JSONResponse(sampling.strategy(services[0]))

    return Starlette(
        routes=[Route(path, strategy) for path in ("/sampling", "/api/sampling")]
    )
