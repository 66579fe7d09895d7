"""Resolution of the configured endpoint into a full URL and a TLS decision."""

import re
from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit

from zerostate._base.url_credentials import mask_credentials
from zerostate.errors import ConfigError
from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.export.endpoint import (
    has_invalid_chars,
    is_grpc_name,
    is_local,
    parse_grpc_name,
)
from zerostate.telemetry.export.proxy import GRPC, parse_proxy, proxy_variable
from zerostate.telemetry.setting_values import (
    is_http_url,
    parse_boolean,
    quoted,
)
from zerostate.telemetry.variables import Settings

TRACES_PATH: Final = "/v1/traces"
"""Appended to a base URL (OTLP specification, "OTLP/HTTP Request")."""

DEFAULT_HTTP_ENDPOINT: Final = "http://localhost:4318"
"""Default endpoint (OTLP exporter specification, "Endpoint URLs for OTLP/HTTP")."""

DEFAULT_GRPC_ENDPOINT: Final = "http://localhost:4317"

# The trace-specific variable takes precedence over the generic one.
_ENDPOINT: Final = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
_INSECURE: Final = ("OTEL_EXPORTER_OTLP_TRACES_INSECURE", "OTEL_EXPORTER_OTLP_INSECURE")

_GRPC_ENDPOINT: Final = re.compile(r"(https?://)?[^/]+:4317/?")
"""Pattern of an endpoint with the standard OTLP/gRPC port and no path."""

_HTTPS_PORT: Final = 443
_NAME: Final = "otlp_endpoint"


def endpoint_setting(
    config: TelemetryConfig, settings: Settings, *, is_grpc: bool
) -> tuple[str, bool]:
    """Return the full endpoint URL and whether the connection is unencrypted."""
    complete = _grpc_target(settings) if is_grpc else _http_url
    default = DEFAULT_GRPC_ENDPOINT if is_grpc else DEFAULT_HTTP_ENDPOINT

    def check(text: str) -> str:
        complete(text)
        return text

    text = settings.pick(
        _NAME, config.otlp_endpoint, _ENDPOINT, check, default, is_url=True
    )
    try:
        url, is_plain = complete(text)
    except (ValueError, ConfigError) as exc:
        settings.problems.append(f"{_NAME}: {exc}")
        return default, True
    if is_grpc or settings.variable(_NAME) == _ENDPOINT[0]:
        return url, is_plain
    return _with_traces_path(url), is_plain


def _http_url(text: str) -> tuple[str, bool]:
    url = text
    if "://" not in text:
        url = f"http://{text}"
        if is_http_url(url) and urlsplit(url).port == _HTTPS_PORT:
            url = f"https://{text}"
    return _checked(url, text)


def _checked(url: str, text: str) -> tuple[str, bool]:
    if has_invalid_chars(url) or not is_http_url(url):
        shown = quoted(mask_credentials(text))
        raise ValueError(f"{shown} is neither host:port nor an http(s) URL")
    return url, urlsplit(url).scheme == "http"


def _with_traces_path(url: str) -> str:
    parts = urlsplit(url)
    path = parts.path.rstrip("/")
    if not path.endswith(TRACES_PATH):
        path += TRACES_PATH
    return parts._replace(path=path, fragment="").geturl()


def _grpc_target(settings: Settings) -> Callable[[str], tuple[str, bool]]:
    """Return a parser that expands a gRPC endpoint into (target, is_insecure).

    Headers often carry API keys, so an endpoint without a scheme is encrypted unless it
    is local or OTEL_EXPORTER_OTLP_INSECURE is true.
    """
    variables = tuple(v for v in _INSECURE if settings.text(v))
    insecure = None
    if variables:
        insecure = settings.pick("insecure", None, variables, parse_boolean, None)

    def complete(text: str) -> tuple[str, bool]:
        if is_grpc_name(text):
            host, port = parse_grpc_name(text)
            is_loopback = port == 0 or is_local(host)
            return text, is_loopback if insecure is None else insecure
        if "://" in text:
            return _checked(text, text)
        is_plain = insecure
        if is_plain is None:
            is_plain = is_local(urlsplit(f"//{text}").hostname or "")
        return _checked(f"{'http' if is_plain else 'https'}://{text}", text)

    return complete


def grpc_endpoint_source(config: TelemetryConfig, settings: Settings) -> str | None:
    """Return the name of the argument or variable that holds a gRPC endpoint, or None.

    The OpenTelemetry SDK for Python defaults to gRPC, so many configurations set port 4317
    without a protocol.
    """
    candidates = [(_NAME, config.otlp_endpoint or "")]
    candidates += [(variable, settings.text(variable)) for variable in _ENDPOINT]
    source, text = next((pair for pair in candidates if pair[1]), ("", ""))
    return source if is_grpc_name(text) or _GRPC_ENDPOINT.fullmatch(text) else None


def check_route(
    settings: Settings, url: str, *, is_grpc: bool, has_headers: bool
) -> None:
    """Warn about an invalid proxy, and about headers that are sent unencrypted.

    Valid proxies are looked up when a destination is opened.
    """
    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port or 0
    scheme = GRPC if is_grpc else parts.scheme
    if variable := proxy_variable(scheme, host, port, settings.environ):
        try:
            parse_proxy(settings.environ[variable])
        except ConfigError as exc:
            settings.ignore(variable, str(exc), "sending spans without a proxy")
    text = next(origin.value for origin in settings.origins if origin.name == _NAME)
    is_intended = "://" in text or parts.scheme != "http" or is_local(host)
    if has_headers and not is_intended:
        settings.ignore(
            settings.variable(_NAME) or _NAME,
            f"{text!r} has no scheme, so headers are sent unencrypted",
            "add https://, or http:// if that is intended",
        )
