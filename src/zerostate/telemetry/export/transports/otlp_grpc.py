"""OTLP/gRPC exporter. Requires the ``grpc`` extra."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, final
from urllib.parse import urlsplit

from typing_extensions import override

from zerostate.errors import ConfigError
from zerostate.telemetry.export.batch import (
    Outcome,
    PermanentFailure,
    RetryableFailure,
    Target,
    Transport,
)
from zerostate.telemetry.export.compression import Compression, load_optional
from zerostate.telemetry.export.endpoint import (
    is_grpc_name,
    parse_endpoint,
    parse_grpc_name,
)
from zerostate.telemetry.export.proxy import GRPC, find_proxy
from zerostate.telemetry.export.replies import (
    MAX_MESSAGE_CHARS,
    parse_export_response,
    parse_status,
)
from zerostate.telemetry.export.request_headers import check_metadata, user_agent
from zerostate.telemetry.export.tls import TlsConfig
from zerostate.telemetry.runtime import native

COMPONENT_TYPE: Final = "otlp_grpc_span_exporter"

MAX_RESPONSE_BYTES: Final = 64 * 1024
"""Maximum response size; OTLP responses are tiny."""

TRACES_METHOD: Final = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
LOGS_METHOD: Final = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"
METRICS_METHOD: Final = (
    "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export"
)
_PORTS: Final = {"http": 4317, "https": 443}
"""Default ports: the OTLP/gRPC standard port, and the HTTPS port."""

_EXAMPLE: Final = "http://localhost:4317"
_DETAILS: Final = "grpc-status-details-bin"
_RETRYABLE: Final = frozenset(
    {
        "CANCELLED",
        "DEADLINE_EXCEEDED",
        "ABORTED",
        "OUT_OF_RANGE",
        "UNAVAILABLE",
        "DATA_LOSS",
    }
)
"""Retryable status codes (OTLP specification, "Failures").

RESOURCE_EXHAUSTED is retryable only with ``RetryInfo``.
"""

_LAZY_GRPC_MODULES: Final = ("grpc.experimental", "grpc._channel")
"""Modules that grpc imports lazily when it creates a channel."""

_ABANDONED: Final[list[object]] = []
"""Channels inherited by a forked child. Closing or garbage-collecting them could hang."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GrpcTarget(Target):
    """Target for an OTLP/gRPC receiver.

    Prefer HTTP in processes that fork after their first export: gRPC's threads do not
    survive a fork, so the child's exports may time out.
    """

    url: str
    """``http://host:port`` without encryption, ``https://host:port`` with it, or a gRPC
    target such as ``dns:///host:port``."""

    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Sent as metadata. Excluded from the repr because it may contain API keys."""

    compression: Compression = Compression.NONE
    """gRPC supports only none and gzip."""

    tls: TlsConfig = field(default_factory=TlsConfig)
    """Ignored for unencrypted connections."""

    is_insecure: bool = False
    """Whether to connect to a gRPC target without encryption."""

    method: str = TRACES_METHOD
    """RPC method to call; `LOGS_METHOD` for log records."""

    def __post_init__(self) -> None:
        if is_grpc_name(self.url):
            parse_grpc_name(self.url)
        else:
            parse_endpoint(self.url, example=_EXAMPLE)
        if self.compression is Compression.ZSTD:
            raise ConfigError(
                "compression: gRPC does not support zstd; use gzip or none"
            )
        check_metadata(self.headers, setting="headers")

    @property
    @override
    def component_type(self) -> str:
        return COMPONENT_TYPE

    @property
    @override
    def server(self) -> tuple[str, int]:
        """The receiver's (host, port), or (path, 0) for a Unix socket."""
        if is_grpc_name(self.url):
            return parse_grpc_name(self.url)
        parts = urlsplit(self.url)
        return parts.hostname or "", parts.port or _PORTS[parts.scheme]

    @property
    def is_encrypted(self) -> bool:
        if is_grpc_name(self.url):
            return not self.is_insecure
        return urlsplit(self.url).scheme == "https"

    @override
    def open(self) -> Transport:
        """Create a transport that connects lazily."""
        return _GrpcTransport(self)


@final
class _GrpcTransport(Transport):
    def __init__(self, target: GrpcTarget) -> None:
        # Imported by name, because the import contracts allow `import grpc` only in the
        # stack.
        self._grpc = load_optional("grpc", extra="grpc", setting="protocol: grpc")
        # Preload modules that grpc would import on the export thread: a fork during an
        # import leaves the import lock held in the child.
        for module in _LAZY_GRPC_MODULES:
            load_optional(module, extra="grpc", setting="protocol: grpc")
        self._target = target
        self._files = target.tls.read() if target.is_encrypted else (None, None, None)
        self._metadata = tuple((k.lower(), v) for k, v in target.headers.items())
        self._channel: Any = None
        self._lock = native.new_lock()
        self._call: Any = None
        self._is_aborted = False

    @override
    def prepare(self, payload: bytes) -> bytes:
        return payload

    @override
    def send(self, body: bytes, timeout_s: float) -> Outcome:
        grpc = self._grpc
        is_gzip = self._target.compression is Compression.GZIP
        compression = (
            grpc.Compression.Gzip if is_gzip else grpc.Compression.NoCompression
        )
        with self._lock:
            if self._is_aborted:
                return RetryableFailure("CANCELLED", "shut down")
            call = self._method().future(
                body,
                timeout=timeout_s,
                metadata=self._metadata,
                compression=compression,
                wait_for_ready=False,
            )
            self._call = call
        try:
            return parse_export_response(call.result())
        except (grpc.RpcError, grpc.FutureCancelledError) as error:
            return _failure(call, error)
        finally:
            self._call = None

    def _method(self) -> Any:  # noqa: ANN401  # grpc ships no types
        if self._channel is None:
            self._channel = self._open_channel()
        # No serialisers: both sides of the call are bytes.
        return self._channel.unary_unary(self._target.method)

    def _open_channel(self) -> Any:  # noqa: ANN401  # grpc ships no types
        grpc = self._grpc
        host, port = self._target.server
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        if is_grpc_name(self._target.url):
            address = self._target.url
        proxy = find_proxy(GRPC, host, port) if port else None
        options = (
            ("grpc.max_receive_message_length", MAX_RESPONSE_BYTES),
            ("grpc.enable_retries", 0),
            ("grpc.enable_http_proxy", int(proxy is not None)),
            ("grpc.http_proxy", proxy.url if proxy is not None else ""),
            ("grpc.primary_user_agent", user_agent()),
        )
        if not self._target.is_encrypted:
            return grpc.insecure_channel(address, options)
        ca, key, certificate = self._files
        credentials = grpc.ssl_channel_credentials(ca, key, certificate)
        return grpc.secure_channel(address, credentials, options)

    @override
    def abort(self) -> None:
        with self._lock:
            self._is_aborted = True
            call = self._call
        if call is not None:
            call.cancel()

    @override
    def close(self) -> None:
        with self._lock:
            channel, self._channel = self._channel, None
        if channel is not None:
            channel.close()

    @override
    def detach_after_fork(self) -> None:
        _ABANDONED.append((self._channel, self._call))


def _failure(call: Any, error: Exception) -> Outcome:  # noqa: ANN401  # untyped
    status = call.code()
    name = status.name if status is not None else type(error).__name__
    text = str(call.details() or "")[:MAX_MESSAGE_CHARS]
    wait_s = None
    for key, value in call.trailing_metadata() or ():
        if key == _DETAILS:
            wait_s = parse_status(value)[1]
    message = f"gRPC {name}: {text}" if text else f"gRPC {name}"
    if name in _RETRYABLE or (name == "RESOURCE_EXHAUSTED" and wait_s is not None):
        return RetryableFailure(name, message, wait_s)
    return PermanentFailure(name, message)
