"""The OTLP/HTTP and OTLP/gRPC receivers of a stack."""

import asyncio
from collections.abc import Callable
from typing import Final, final

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Receive, Scope, Send

from zerostate.stack.access.certificates import Certificates
from zerostate.stack.access.client_info import set_client
from zerostate.stack.access.ingest_auth import Authenticator, TokenAuthenticator
from zerostate.stack.access.tokens import Tokens
from zerostate.stack.app.import_routes import import_routes
from zerostate.stack.app.ports import ReceiverPort
from zerostate.stack.collector import (
    GrpcReceiver,
    Ingest,
    OtherSignals,
    otlp_http_app,
)
from zerostate.stack.collector.http_body import BodyLimits
from zerostate.stack.collector.otlp_grpc import MAX_MESSAGE_BYTES
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenAuthenticator
from zerostate.stack.pipelines.extensions.htpasswd import (
    HtpasswdAuthenticator,
    HtpasswdSettings,
)
from zerostate.stack.pipelines.headers import validate_headers
from zerostate.stack.pipelines.receivers.otlp import HttpSettings
from zerostate.stack.pipelines.receivers.zipkin import ZipkinSettings
from zerostate.stack.running import RunningIntake
from zerostate.stack.server.http_options import with_http_options
from zerostate.stack.store import Reader, Writer


@final
class Receivers:
    """The OTLP receivers, each with the limits and authentication of its port."""

    def __init__(
        self,
        ingest: Ingest,
        entry: Callable[[str], Writer],
        tokens: Tokens,
        pipelines: Pipelines,
        *,
        reader: Reader,
        problem: Callable[[], str],
        max_connections: int | None = None,
    ) -> None:
        """Set up the state that all receivers share.

        Args:
            entry: Returns the pipeline input for a receiver name.
            problem: Returns the current storage error, or "" if the store is healthy.
            max_connections: Connection limit of each gRPC port.
        """
        self._ingest = ingest
        self._entry = entry
        self._others = OtherSignals(ingest)
        self._pipelines = pipelines
        pipelines.on_logs_stored = ingest.ledger.store_logs
        self._tokens = tokens
        self._reader = reader
        self._problem = problem
        self._max_connections = max_connections
        self._grpc_receivers: Final[list[GrpcReceiver]] = []

    def http_app(self, port: ReceiverPort, ui_url: str) -> ASGIApp:
        """Return the ASGI application for an OTLP/HTTP port.

        Raises:
            ConfigError: A token file cannot be read.
        """
        bounds = BodyLimits(port.max_bytes, port.max_bytes) if port.max_bytes else None
        http = port.http or HttpSettings()
        gate = self._gate(port)
        receiver = otlp_http_app(
            self._ingest_for(port),
            cors_origins=port.cors.allowed_origins,
            cors_headers=port.cors.allowed_headers,
            cors_max_age_s=port.cors.max_age,
            others=self._other_signals(port),
            problem=self._problem,
            gate=gate,
            bounds=bounds or BodyLimits(),
            serves_otlp=port.serves_otlp,
            parses_zipkin_tags=isinstance(http, ZipkinSettings)
            and http.parse_string_tags,
            # The middleware below must otherwise see every request.
            allows_shortcuts=not (port.includes_metadata or http.response_headers),
        )
        receiver.routes.extend(import_routes(self._reader, ui_url, gate))
        app = _with_client_info(receiver, includes_metadata=port.includes_metadata)
        aliases = http.aliases if isinstance(http, HttpSettings) else {}
        return with_http_options(app, aliases, validate_headers(http.response_headers))

    async def start_grpc(
        self,
        port: ReceiverPort,
        certificates: Certificates | None,
        *,
        ipv6_loopback: bool = False,
    ) -> None:
        """Start an OTLP/gRPC server, which runs until `aclose`.

        Raises:
            ConfigError: A token file cannot be read.
            PortInUseError: The port cannot be bound.
        """
        receiver = GrpcReceiver(
            self._ingest_for(port),
            others=self._other_signals(port),
            max_connections=self._max_connections,
            max_message_bytes=port.max_bytes or MAX_MESSAGE_BYTES,
            gate=self._gate(port),
            includes_metadata=port.includes_metadata,
            problem=self._problem,
        )
        self._grpc_receivers.append(receiver)
        await receiver.start(
            port.host, port.number, certificates, ipv6_loopback=ipv6_loopback
        )

    async def aclose(self, grace_s: float) -> None:
        """Stop the gRPC servers, giving in-flight calls `grace_s` to finish."""
        await asyncio.gather(
            *(receiver.aclose(grace_s) for receiver in self._grpc_receivers)
        )

    def _ingest_for(self, port: ReceiverPort) -> Ingest:
        # A body is held both compressed and decompressed.
        self._ingest.held.enlarge(2 * (port.max_bytes or 0))
        return self._ingest.leading_to(self._entry(port.receiver), port.receiver)

    def _other_signals(self, port: ReceiverPort) -> OtherSignals:
        logs = self._pipelines.log_entry(port.receiver)
        entry = self._entry(port.receiver)
        running = entry if isinstance(entry, RunningIntake) else None
        metrics = self._pipelines.metric_entry(port.receiver)
        return self._others.for_pipelines(
            logs, self._pipelines.redact_name, running, metrics
        )

    def _gate(self, port: ReceiverPort) -> Authenticator | None:
        if isinstance(port.authenticator, HtpasswdSettings):
            return HtpasswdAuthenticator(port.authenticator)
        if port.authenticator is not None:
            return BearerTokenAuthenticator(port.authenticator)
        return TokenAuthenticator(self._tokens) if port.protection == "token" else None


def _with_client_info(app: ASGIApp, *, includes_metadata: bool) -> ASGIApp:
    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        headers = Headers(scope=scope).items() if includes_metadata else []
        set_client((scope.get("client") or [""])[0], headers)
        await app(scope, receive, send)

    return serve
