"""Jaeger's remote sampling protocol, which serves sampling strategies to SDKs."""

from collections.abc import Callable
from typing import final

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp

from zerostate.stack.access.audit import AuditLog
from zerostate.stack.access.tokens import Tokens
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.pipelines import Configuration
from zerostate.stack.pipelines.adaptive_sampling import AdaptiveSampling
from zerostate.stack.pipelines.config.secret_checks import name_redactor
from zerostate.stack.pipelines.extensions.remote_sampling import RemoteSamplingSettings
from zerostate.stack.server.port_info import Port
from zerostate.stack.store import Accepted, ProtobufWriter
from zerostate.stack.store.capabilities.erasure import KeySet
from zerostate.stack.ui import AccessGuard


@final
class RemoteSampling:
    """Remote sampling service that derives adaptive strategies from the ingested spans."""

    def __init__(
        self,
        settings: RemoteSamplingSettings,
        redact: Callable[[str], str] = str,
        deleted: Callable[[], KeySet] = KeySet,
    ) -> None:
        self._sampling = AdaptiveSampling(
            settings.adaptive, redact=redact, deleted=deleted
        )

    def watching(self, writer: ProtobufWriter) -> ProtobufWriter:
        """Wrap `writer` so that the sampler observes every accepted request."""
        return _ObservingWriter(writer, self._sampling)

    def app(self, port: Port, tokens: Tokens, audit: AuditLog | None = None) -> ASGIApp:
        """Return the ASGI app that serves strategies on `port`.

        The endpoint requires the write permission, because its clients are the services
        that export spans.
        """
        app = sampling_app(self._sampling)
        if port.protection == "token":
            return AccessGuard(
                app, host=port.host, tokens=tokens, permission="write", audit=audit
            )
        return app if port.is_exposed else AccessGuard(app, host=port.host)


@final
class _ObservingWriter:
    def __init__(self, writer: ProtobufWriter, sampling: AdaptiveSampling) -> None:
        self._writer = writer
        self._sampling = sampling

    async def write(self, batch: TraceBatch) -> None:
        await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        accepted = await self._writer.write_protobuf(body)
        self._sampling.watch(body)
        return accepted


def remote_sampling(
    configuration: Configuration, deleted: Callable[[], KeySet] = KeySet
) -> RemoteSampling | None:
    for extension in configuration.extensions:
        if isinstance(extension.settings, RemoteSamplingSettings):
            return RemoteSampling(
                extension.settings, name_redactor(configuration.pipelines), deleted
            )
    return None


def sampling_app(sampling: AdaptiveSampling) -> Starlette:
    """Return an app for ``GET /sampling?service=NAME``; newer clients use ``/api/sampling``."""

    async def strategy(request: Request) -> Response:
        services = request.query_params.getlist("service")
        if len(services) != 1:
            return PlainTextResponse(
                "parameter 'service' must be specified exactly once\n", 400
            )
        return JSONResponse(sampling.strategy(services[0]))

    return Starlette(
        routes=[Route(path, strategy) for path in ("/sampling", "/api/sampling")]
    )
