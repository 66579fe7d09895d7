"""The ``otlp_grpc`` exporter, also named ``otlp``."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from importlib.metadata import version
from typing import Any, Final, Literal, final

import grpc  # type: ignore[import-untyped]  # no py.typed
from google.rpc.error_details_pb2 import (  # type: ignore[import-untyped]  # no py.typed
    RetryInfo,
)
from google.rpc.status_pb2 import (  # type: ignore[import-untyped]  # likewise
    Status,
)

from zerostate.stack.otlp import read_export_response
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.exporters.auth import Credentials
from zerostate.stack.pipelines.exporters.sending import (
    PermanentError,
    QueueSettings,
    RetryableError,
    RetrySettings,
    TooLargeError,
    ineffective_retries,
)
from zerostate.stack.pipelines.exporters.tls import ClientTlsSettings, read_file
from zerostate.stack.pipelines.headers import validate_headers
from zerostate.stack.pipelines.receivers.otlp import AuthSettings
from zerostate.stack.pipelines.settings import Duration
from zerostate.units import NS_PER_S

_TIMEOUT: Final = Duration(5 * NS_PER_S)

_METHODS: Final = {
    "traces": "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    "logs": "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
    "metrics": "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
}

_RETRYABLE_CODES: Final = frozenset(
    {
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.ABORTED,
        grpc.StatusCode.OUT_OF_RANGE,
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.DATA_LOSS,
    }
)
"""Retryable status codes (OTLP specification, "OTLP/gRPC Response").

RESOURCE_EXHAUSTED is retryable only with a ``RetryInfo``.
"""

_TOO_LARGE: Final = re.compile("larger than|too large|exceeds (the )?maximum")
"""How servers reject a message's size. The status code also stands for exhausted quotas."""

_SCHEMES: Final = ("https://", "http://")


@dataclass(frozen=True, slots=True)
class OtlpGrpcSettings:
    endpoint: str
    headers: Mapping[str, str] = field(default_factory=dict)
    compression: Literal["gzip", "snappy", "zstd", "none", ""] = "gzip"
    timeout: Duration = _TIMEOUT
    tls: ClientTlsSettings = field(default_factory=ClientTlsSettings)
    sending_queue: QueueSettings = field(default_factory=QueueSettings)
    retry_on_failure: RetrySettings = field(default_factory=RetrySettings)
    auth: AuthSettings | None = None
    authority: str = ""
    user_agent: str = ""

    def __post_init__(self) -> None:
        validate_headers(self.headers)
        if not self.target:
            raise ValueError("endpoint: expected an address such as example.com:4317")
        if self.is_encrypted and (problems := list(self._unenforceable())):
            raise ValueError(*problems)
        self.tls.check_encryption(is_encrypted=self.is_encrypted)

    def _unenforceable(self) -> Iterator[str]:
        reason = "cannot be enforced over gRPC; remove it, or use otlp_http"
        if self.tls.insecure_skip_verify:
            yield (
                "tls.insecure_skip_verify: not supported over gRPC; set ca_file to the "
                "server's certificate instead"
            )
        if self.tls.max_version != "1.3":
            yield f"tls.max_version: {reason}"
        if self.tls.cipher_suites:
            yield f"tls.cipher_suites: {reason}"
        if self.tls.min_version == "1.3":
            yield f"tls.min_version: 1.3 {reason}"

    def ineffective(self) -> Iterator[tuple[str, str]]:
        if self.compression in {"snappy", "zstd"}:
            yield "compression", "gzip is used instead"
        yield from ineffective_retries(self.sending_queue, self.retry_on_failure)
        yield from self.tls.ineffective_for(is_encrypted=self.is_encrypted)

    @property
    def target(self) -> str:
        """The endpoint as ``host:port``."""
        for scheme in _SCHEMES:
            if self.endpoint.startswith(scheme):
                return self.endpoint.removeprefix(scheme).rstrip("/")
        return self.endpoint

    @property
    def is_encrypted(self) -> bool:
        """Whether TLS is used. The endpoint's scheme takes precedence over `tls`."""
        if self.endpoint.startswith(_SCHEMES):
            return self.endpoint.startswith(_SCHEMES[0])
        return not self.tls.insecure


@final
class GrpcSender:
    def __init__(
        self, settings: OtlpGrpcSettings, signal: PipelineSignal = "traces"
    ) -> None:
        tls = settings.tls
        options: list[tuple[str, Any]] = [
            (
                "grpc.primary_user_agent",
                settings.user_agent or f"zerostate/{version('zerostate')}",
            )
        ]
        if settings.authority:
            options.append(("grpc.default_authority", settings.authority))
        if tls.server_name_override:
            options.append(("grpc.ssl_target_name_override", tls.server_name_override))
        self._settings = settings
        self._credentials = Credentials(settings.auth)
        self._target = settings.target
        if settings.is_encrypted:
            credentials = grpc.ssl_channel_credentials(
                tls.root_certificates(),
                read_file(tls.key_file)
                if tls.key_file
                else tls.key_pem.encode() or None,
                read_file(tls.cert_file)
                if tls.cert_file
                else tls.cert_pem.encode() or None,
            )
            self._channel = grpc.aio.secure_channel(self._target, credentials, options)
        else:
            self._channel = grpc.aio.insecure_channel(self._target, options)
        self._export = self._channel.unary_unary(_METHODS[signal])
        self._headers = validate_headers(settings.headers)

    async def send(self, request: bytes) -> tuple[int, str]:
        is_compressed = self._settings.compression not in {"none", ""}
        headers = (*self._headers.items(), *self._credentials.headers().items())
        metadata = {name.lower(): text for name, text in headers}
        try:
            response = await self._export(
                request,
                timeout=self._settings.timeout / NS_PER_S or None,
                metadata=tuple(metadata.items()),
                compression=grpc.Compression.Gzip if is_compressed else None,
            )
        except grpc.aio.AioRpcError as error:
            code = error.code()
            problem = f"{self._target} responded with {code.name}: {error.details()}"
            delay_s = _retry_delay_s(error)
            if code.name in {"RESOURCE_EXHAUSTED", "OUT_OF_RANGE"} and (
                delay_s is None and _TOO_LARGE.search(error.details() or "")
            ):
                raise TooLargeError(problem) from error
            if code in _RETRYABLE_CODES or (
                code is grpc.StatusCode.RESOURCE_EXHAUSTED and delay_s is not None
            ):
                raise RetryableError(problem, delay_s or 0) from error
            raise PermanentError(problem) from error
        return read_export_response(response)

    async def aclose(self) -> None:
        await self._channel.close()


def _retry_delay_s(error: grpc.aio.AioRpcError) -> float | None:
    """Return the retry delay from the server's ``RetryInfo``, or None if there is none."""
    trailing = dict(error.trailing_metadata() or ())
    status = trailing.get("grpc-status-details-bin")
    if not isinstance(status, bytes):
        return None
    for detail in Status.FromString(status).details:
        info = RetryInfo()
        if detail.Unpack(info):
            return float(info.retry_delay.ToTimedelta().total_seconds())
    return None
