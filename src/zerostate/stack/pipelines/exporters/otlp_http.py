"""The ``otlp_http`` exporter, also named ``otlphttp``."""

import asyncio
import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Final, Literal, final
from urllib.parse import urlsplit

from zerostate._base.web_pages import WEB_PAGE_PROBLEM, is_web_page
from zerostate.stack.otlp import read_export_response, read_status
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.exporters.auth import Credentials
from zerostate.stack.pipelines.exporters.encoding import (
    COMPRESSORS,
    Compression,
    json_request,
)
from zerostate.stack.pipelines.exporters.http_client import HttpClient
from zerostate.stack.pipelines.exporters.sending import (
    PermanentError,
    QueueSettings,
    RetryableError,
    RetrySettings,
    TooLargeError,
    ineffective_retries,
)
from zerostate.stack.pipelines.exporters.tls import ClientTlsSettings
from zerostate.stack.pipelines.headers import validate_headers
from zerostate.stack.pipelines.receivers.otlp import AuthSettings
from zerostate.stack.pipelines.settings import Duration
from zerostate.units import NS_PER_S

_TIMEOUT: Final = Duration(30 * NS_PER_S)

_RETRYABLE_STATUSES: Final = frozenset({429, 502, 503, 504})
"""Retryable statuses (OTLP specification, "OTLP/HTTP Response")."""

_CONTENT_TYPES: Final = {
    "proto": "application/x-protobuf",
    "json": "application/json",
}

_REPLACED_BY_GZIP: Final = frozenset({"snappy", "x-snappy-framed", "lz4"})
"""Codecs that the stack lacks. Every OTLP server must accept gzip."""


@dataclass(frozen=True, slots=True)
class OtlpHttpSettings:
    endpoint: str = ""
    traces_endpoint: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    compression: Literal[Compression, "snappy", "x-snappy-framed", "lz4"] = "gzip"
    encoding: Literal["proto", "json"] = "proto"
    timeout: Duration = _TIMEOUT
    proxy_url: str = ""
    tls: ClientTlsSettings = field(default_factory=ClientTlsSettings)
    sending_queue: QueueSettings = field(default_factory=QueueSettings)
    retry_on_failure: RetrySettings = field(default_factory=RetrySettings)
    logs_endpoint: str = ""
    auth: AuthSettings | None = None
    metrics_endpoint: str = ""

    def __post_init__(self) -> None:
        validate_headers(self.headers)
        if not self.urls:
            raise ValueError("endpoint is missing")
        for address in self.urls.values():
            url = urlsplit(address)
            if url.scheme not in {"http", "https"} or not url.hostname:
                raise ValueError(
                    f"expected an address such as https://example.com:4318, got {address}"
                )
        self.tls.check_encryption(is_encrypted=self.is_encrypted)

    def ineffective(self) -> Iterator[tuple[str, str]]:
        if self.compression in _REPLACED_BY_GZIP:
            yield "compression", "gzip is used instead"
        yield from ineffective_retries(self.sending_queue, self.retry_on_failure)
        yield from self.tls.ineffective_for(is_encrypted=self.is_encrypted)

    def check_signal(self, signal: PipelineSignal) -> None:
        """Raise ValueError if `signal` has no destination."""
        if signal not in self.urls:
            raise ValueError(f"endpoint or {signal}_endpoint is required")

    @property
    def urls(self) -> dict[str, str]:
        """The destination URL of each configured signal."""
        explicit = {
            "traces": self.traces_endpoint,
            "logs": self.logs_endpoint,
            "metrics": self.metrics_endpoint,
        }
        return {
            signal: url or f"{self.endpoint.rstrip('/')}/v1/{signal}"
            for signal, url in explicit.items()
            if url or self.endpoint
        }

    @property
    def is_encrypted(self) -> bool:
        return any(urlsplit(url).scheme == "https" for url in self.urls.values())


@final
class HttpSender:
    def __init__(
        self, settings: OtlpHttpSettings, signal: PipelineSignal = "traces"
    ) -> None:
        self._settings = settings
        self._credentials = Credentials(settings.auth)
        self._signal: Final = signal
        compression = settings.compression
        if compression in _REPLACED_BY_GZIP:
            compression = "gzip"
        self._compress = COMPRESSORS.get(compression)
        headers = {
            "Content-Type": _CONTENT_TYPES[settings.encoding],
            **({"Content-Encoding": compression} if self._compress else {}),
            **validate_headers(settings.headers),
        }
        self._client = HttpClient(
            settings.urls[signal],
            headers=headers,
            tls=settings.tls,
            proxy_url=settings.proxy_url,
            timeout_s=settings.timeout / NS_PER_S,
        )

    async def send(self, request: bytes) -> tuple[int, str]:
        content = await asyncio.to_thread(self._encode, request)
        status, is_success, body, delay_s, content_type = await self._client.post(
            content, self._credentials.headers()
        )
        # Not every server responds in the request's encoding, or declares the one it uses.
        document = _json_object(body)
        problem = f"{self._client.origin} responded with {status}"
        if is_success:
            if is_web_page(content_type, body):
                # As after a redirect, the data stays queued for the corrected endpoint.
                raise RetryableError(f"{problem} and {WEB_PAGE_PROBLEM}")
            return (
                _partial_success(document) if document else read_export_response(body)
            )
        if detail := str(document.get("message") or read_status(body)).strip():
            problem += f": {detail}"
        if status in _RETRYABLE_STATUSES:
            raise RetryableError(problem, delay_s)
        if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            raise TooLargeError(problem)
        raise PermanentError(problem)

    async def aclose(self) -> None:
        await self._client.aclose()

    def _encode(self, request: bytes) -> bytes:
        if self._settings.encoding == "json":
            request = json_request(request, self._signal)
        return self._compress(request) if self._compress else request


def _json_object(body: bytes) -> dict[str, object]:
    """Return the JSON object in `body`, or an empty one."""
    with suppress(ValueError, RecursionError):
        if isinstance(document := json.loads(body), dict):
            return document
    return {}


def _partial_success(response: Mapping[str, object]) -> tuple[int, str]:
    """Return the rejected count and the message of an OTLP/JSON response of any signal."""
    # Protobuf's JSON mapping also allows the original field names.
    partial = response.get("partialSuccess") or response.get("partial_success")
    rejected, message = 0, ""
    for name, value in partial.items() if isinstance(partial, dict) else ():
        if name.startswith("rejected"):
            with suppress(TypeError, ValueError, OverflowError):
                rejected = int(value)
        elif name in {"errorMessage", "error_message"}:
            message = str(value or "")
    return rejected, message
