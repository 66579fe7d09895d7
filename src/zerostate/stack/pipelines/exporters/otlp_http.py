"""The ``otlp_http`` exporter, also named ``otlphttp``."""

import asyncio
import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from importlib.metadata import version
from typing import TYPE_CHECKING, Final, Literal, final
from urllib.parse import urlsplit

from zerostate._base.retry_after import parse_retry_after
from zerostate.stack.otlp import read_export_response, read_status
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.pipelines.exporters.auth import Credentials
from zerostate.stack.pipelines.exporters.encoding import (
    COMPRESSORS,
    Compression,
    json_request,
)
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

if TYPE_CHECKING:
    import httpx

_TIMEOUT: Final = Duration(30 * NS_PER_S)

_RETRYABLE_STATUSES: Final = frozenset({429, 502, 503, 504})
"""Retryable statuses (OTLP specification, "OTLP/HTTP Response")."""

_CONTENT_TYPES: Final = {
    "proto": "application/x-protobuf",
    "json": "application/json",
}

_REPLACED_BY_GZIP: Final = frozenset({"snappy", "x-snappy-framed", "lz4"})
"""Codecs that the stack lacks. Every OTLP server must accept gzip."""

_MAX_RESPONSE_BYTES: Final = 65_536

_MAX_HOPS: Final = 5
"""Maximum number of requests in a chain of redirects, which ends a loop."""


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
        import httpx  # noqa: PLC0415  # lazy: the import takes 250 ms

        self._settings = settings
        self._credentials = Credentials(settings.auth)
        self._signal: Final = signal
        self._url = settings.urls[signal]
        compression = settings.compression
        if compression in _REPLACED_BY_GZIP:
            compression = "gzip"
        self._compress = COMPRESSORS.get(compression)
        headers = {
            "Content-Type": _CONTENT_TYPES[settings.encoding],
            "User-Agent": f"zerostate/{version('zerostate')}",
            **({"Content-Encoding": compression} if self._compress else {}),
            **validate_headers(settings.headers),
        }
        url = urlsplit(self._url)
        self._origin = _origin(self._url)
        self._client = httpx.AsyncClient(
            headers=headers,
            timeout=None,  # noqa: S113  # `send` applies an overall timeout
            verify=settings.tls.context() if url.scheme == "https" else False,
            proxy=settings.proxy_url or None,
        )
        self._http_error = httpx.HTTPError

    async def send(self, request: bytes) -> tuple[int, str]:
        content = await asyncio.to_thread(self._encode, request)
        try:
            async with asyncio.timeout(self._settings.timeout / NS_PER_S or None):
                response, body = await self._post(content)
        except TimeoutError as error:
            raise RetryableError(f"request to {self._origin} timed out") from error
        except self._http_error as error:
            cause = str(error) or type(error).__name__
            if "CERTIFICATE_VERIFY_FAILED" in cause:
                cause += "; set tls.ca_file to the CA certificate that signed it"
            raise RetryableError(f"cannot reach {self._origin}: {cause}") from error
        # Not every server responds in the request's encoding, or declares the one it uses.
        document = _json_object(body)
        if response.is_success:
            return (
                _partial_success(document) if document else read_export_response(body)
            )
        problem = f"{self._origin} responded with {response.status_code}"
        if redirect := response.next_request:
            # The data stays queued, so that it is sent once the endpoint is corrected.
            raise RetryableError(
                f"{problem}, a redirect to {_origin(redirect.url)} that is not followed; "
                "check the endpoint and the credentials"
            )
        if detail := str(document.get("message") or read_status(body)).strip():
            problem += f": {detail}"
        if response.status_code in _RETRYABLE_STATUSES:
            delay_s = parse_retry_after(response.headers.get("Retry-After", ""))
            raise RetryableError(problem, delay_s or 0)
        if response.status_code == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            raise TooLargeError(problem)
        raise PermanentError(problem)

    async def _post(self, content: bytes) -> tuple["httpx.Response", bytes]:
        """Return the response and the start of its body, after any safe redirects."""
        name = self._settings.tls.server_name_override
        url: httpx.URL | str = self._url
        hops = 0
        while True:
            hops += 1
            async with self._client.stream(
                "POST",
                url,
                content=content,
                headers=self._credentials.headers(),
                extensions={"sni_hostname": name} if name else {},
            ) as response:
                body = b""
                async for part in response.aiter_bytes():
                    body += part
                    if len(body) > _MAX_RESPONSE_BYTES:
                        break
            # A GET would lose the data, and another origin would see the credentials.
            target = response.next_request
            if not target or target.method != "POST" or hops == _MAX_HOPS:
                return response, body
            if _origin(target.url) != _origin(response.url):
                return response, body
            url = response.url.copy_with(raw_path=target.url.raw_path)

    async def aclose(self) -> None:
        await self._client.aclose()

    def _encode(self, request: bytes) -> bytes:
        if self._settings.encoding == "json":
            request = json_request(request, self._signal)
        return self._compress(request) if self._compress else request


def _origin(address: "httpx.URL | str") -> str:
    """Return `address` without the user, path and query, which can contain secrets."""
    url = urlsplit(str(address))
    return f"{url.scheme}://{url.netloc.rpartition('@')[2]}"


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
