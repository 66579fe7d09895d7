"""OTLP/HTTP exporter, with protobuf or JSON encoding."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, final
from urllib.parse import urlsplit

from typing_extensions import override

from zerostate._base.web_pages import WEB_PAGE_PROBLEM, is_web_page
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    Outcome,
    PermanentFailure,
    RetryableFailure,
    Target,
    Transport,
)
from zerostate.telemetry.export.compression import Compression, compressor
from zerostate.telemetry.export.endpoint import parse_endpoint
from zerostate.telemetry.export.proxy import find_proxy
from zerostate.telemetry.export.replies import parse_export_response, parse_status
from zerostate.telemetry.export.request_headers import check_headers, user_agent
from zerostate.telemetry.export.retry import parse_retry_after
from zerostate.telemetry.export.tls import TlsConfig
from zerostate.telemetry.export.transports.http_connection import (
    HttpConnection,
    HttpResponse,
)

COMPONENT_TYPE: Final = "otlp_http_span_exporter"

_EXAMPLE: Final = "http://localhost:4318/v1/traces"
_PORTS: Final = {"http": 80, "https": 443}
_SUCCESS: Final = range(200, 300)
_NO_TLS: Final = "WRONG_VERSION_NUMBER"
"""OpenSSL's error for a response that is not TLS."""

_RETRYABLE: Final = frozenset({429, 502, 503, 504})
"""Retryable status codes (OTLP specification, "Retryable Response Codes")."""


@dataclass(frozen=True, slots=True)
class _Format:
    content_type: str
    write: Callable[[bytes], bytes]
    read_response: Callable[[bytes], ExportSuccess]
    read_status: Callable[[bytes], str]


_PROTOBUF: Final = _Format(
    "application/x-protobuf", bytes, parse_export_response, lambda m: parse_status(m)[0]
)


def _json() -> _Format:
    from zerostate.telemetry.export import (  # noqa: PLC0415  # imports json, which protobuf does not need
        otlp_json,
    )

    return _Format(
        "application/json",
        otlp_json.json_line,
        otlp_json.parse_response,
        otlp_json.parse_status,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpTarget(Target):
    """Target for an OTLP/HTTP receiver."""

    url: str
    """Full URL, including the path (usually ``/v1/traces``)."""

    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Added to each request. Excluded from the repr because it may contain API keys."""

    compression: Compression = Compression.NONE

    tls: TlsConfig = field(default_factory=TlsConfig)
    """Used with ``https`` only."""

    is_json: bool = False
    """Whether to send JSON instead of protobuf."""

    def __post_init__(self) -> None:
        parse_endpoint(self.url, example=_EXAMPLE)
        check_headers(self.headers, setting="headers")

    @property
    @override
    def component_type(self) -> str:
        return COMPONENT_TYPE

    @property
    @override
    def server(self) -> tuple[str, int]:
        parts = urlsplit(self.url)
        return parts.hostname or "", parts.port or _PORTS[parts.scheme]

    @override
    def open(self) -> Transport:
        """Create a transport that connects lazily."""
        return _HttpTransport(self)


@final
class _HttpTransport(Transport):
    def __init__(self, target: HttpTarget) -> None:
        parts = urlsplit(target.url)
        is_encrypted = parts.scheme == "https"
        tls = target.tls if is_encrypted else None
        proxy = find_proxy(parts.scheme, *target.server)
        self._connection = HttpConnection(*target.server, tls, proxy)
        self._compress = compressor(target.compression)
        self._format = _json() if target.is_json else _PROTOBUF
        lines = {"Host": parts.netloc}
        if not any(name.lower() == "user-agent" for name in target.headers):
            lines["User-Agent"] = user_agent()
        lines |= target.headers
        lines["Content-Type"] = self._format.content_type
        if target.compression is not Compression.NONE:
            lines["Content-Encoding"] = target.compression.value
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        if proxy is not None and not is_encrypted:
            lines |= proxy.headers
            path = f"http://{parts.netloc}{path}"
        head = [f"POST {path} HTTP/1.1", *(f"{k}: {v}" for k, v in lines.items())]
        self._head = "\r\n".join([*head, "Content-Length: "]).encode("latin-1")

    @override
    def prepare(self, payload: bytes) -> bytes:
        return self._compress(self._format.write(payload))

    @override
    def send(self, body: bytes, timeout_s: float) -> Outcome:
        head = b"%b%d" % (self._head, len(body))
        try:
            response = self._connection.post(head, body, timeout_s)
        except TimeoutError:
            return RetryableFailure("timeout", f"no response within {timeout_s:g} s")
        except (OSError, ValueError) as error:  # ValueError: invalid TLS host name
            return RetryableFailure("connection", _error_message(error))
        return _outcome(response, self._format)

    @override
    def abort(self) -> None:
        self._connection.abort()

    @override
    def close(self) -> None:
        self._connection.close()

    @override
    def detach_after_fork(self) -> None:
        self._connection.forget()


def _error_message(error: Exception) -> str:
    text = str(error) or type(error).__name__
    if _NO_TLS in text:
        return f"the port does not speak TLS; should the URL start with http://? {text}"
    return text


def _outcome(response: HttpResponse, expected: _Format) -> Outcome:
    content_type = response.headers.get("content-type", "")
    is_readable = content_type.startswith(expected.content_type)
    if response.status in _SUCCESS:
        if is_web_page(content_type, response.body):
            # Nothing was stored, and a portal or a maintenance page may go away.
            problem = f"HTTP {response.status} with {WEB_PAGE_PROBLEM}"
            return RetryableFailure("web_page", problem)
        return expected.read_response(response.body) if is_readable else ExportSuccess()
    text = expected.read_status(response.body) if is_readable else ""
    message = f"HTTP {response.status}" + (f": {text}" if text else "")
    if response.status in _RETRYABLE:
        wait_s = parse_retry_after(response.headers.get("retry-after", ""))
        return RetryableFailure(str(response.status), message, wait_s)
    return PermanentFailure(str(response.status), message)
