"""Resolution of span export settings: protocol, endpoint, headers and TLS."""

from collections.abc import Mapping
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from zerostate._base.platform.installation import install_command
from zerostate.errors import ConfigError
from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.export.request_headers import usable_headers
from zerostate.telemetry.export.tls import TlsConfig
from zerostate.telemetry.setting_values import (
    one_of,
    quoted,
)
from zerostate.telemetry.settings.endpoint_settings import (
    check_route,
    endpoint_setting,
    grpc_endpoint_source,
)
from zerostate.telemetry.variables import Settings, SettingSource

PROTOCOLS: Final = ("http/protobuf", "http/json", "grpc")
COMPRESSIONS: Final = ("none", "gzip", "zstd")

EXPORTERS: Final = ("otlp", "console", "otlp/stdout")
"""Valid values of OTEL_TRACES_EXPORTER, besides "none"."""

# The variable for traces overrides the one for all signals.
_PROTOCOL: Final = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")
_HEADERS: Final = ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS")
_COMPRESSION: Final = (
    "OTEL_EXPORTER_OTLP_TRACES_COMPRESSION",
    "OTEL_EXPORTER_OTLP_COMPRESSION",
)
_CERTIFICATE: Final = (
    "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CERTIFICATE",
)
_BUNDLE: Final = ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")
"""CA bundle variables read by requests, the OpenTelemetry SDK's HTTP client.

They are common behind TLS-intercepting proxies.
"""

_NO_CERTIFICATE: Final = "connecting without a client certificate"
_CLIENT_CERTIFICATE: Final = (
    "OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE",
)
_CLIENT_KEY: Final = (
    "OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY",
    "OTEL_EXPORTER_OTLP_CLIENT_KEY",
)

_EXPORTER: Final = "OTEL_TRACES_EXPORTER"
_PYTHON_EXPORTERS: Final = {
    "otlp_proto_http": "http/protobuf",
    "otlp_proto_grpc": "grpc",
}
"""Additional exporter names of the OpenTelemetry SDK for Python, with their protocols."""

TlsFiles = tuple[Path | None, Path | None, Path | None]
"""CA file, client certificate and client key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExportSettings:
    """Export settings that apply unless `TelemetryConfig.destinations` is set."""

    exporters: tuple[str, ...]
    """A subset of `EXPORTERS`."""
    protocol: str
    traces_url: str
    """A URL, or a gRPC target such as ``dns:///host:port``."""
    is_insecure: bool
    headers: Mapping[str, str]
    compression: str
    tls_files: TlsFiles


def export_settings(config: TelemetryConfig, settings: Settings) -> ExportSettings:
    exporters = _exporters(config, settings)
    protocol = _protocol(config, settings)
    is_grpc = protocol == "grpc"
    url, is_insecure = endpoint_setting(config, settings, is_grpc=is_grpc)
    headers = _headers(config, settings, is_grpc=is_grpc)
    check_route(settings, url, is_grpc=is_grpc, has_headers=bool(headers))
    return ExportSettings(
        exporters=exporters,
        protocol=protocol,
        traces_url=url,
        is_insecure=is_insecure,
        headers=headers,
        compression=_compression(config, settings, is_grpc=is_grpc),
        tls_files=_tls(config, settings, is_grpc=is_grpc, is_used=not is_insecure),
    )


def _exporter_names(settings: Settings) -> list[str]:
    names = settings.text(_EXPORTER).lower().split(",")
    return [name.strip() for name in names if name.strip()]


def _exporters(config: TelemetryConfig, settings: Settings) -> tuple[str, ...]:
    names = _exporter_names(settings)
    if config.destinations is not None or not names:
        return ("otlp",)
    names = ["otlp" if name in _PYTHON_EXPORTERS else name for name in names]
    known = tuple(dict.fromkeys(name for name in names if name in EXPORTERS))
    exporters = known if known or names == ["none"] else ("otlp",)
    for name in names:
        if name not in EXPORTERS and name != "none":
            reason = f"{quoted(name)} is not one of {', '.join((*EXPORTERS, 'none'))}"
            used = f"using {', '.join(exporters)} instead"
            settings.ignore(_EXPORTER, reason, used)
    shown = ", ".join(exporters) or "none"
    settings.origins.append(SettingSource("exporters", shown, _EXPORTER))
    return exporters


def _protocol(config: TelemetryConfig, settings: Settings) -> str:
    default, source = PROTOCOLS[0], None
    if config.protocol is None and not any(map(settings.text, _PROTOCOL)):
        default, source = _implied_protocol(config, settings)
    return settings.pick(
        "protocol",
        config.protocol,
        _PROTOCOL,
        _parse_protocol,
        default,
        default_source=source or "default",
    )


def _implied_protocol(
    config: TelemetryConfig, settings: Settings
) -> tuple[str, str | None]:
    """Return the protocol implied by another setting, and that setting's name."""
    implied = [
        (protocol, _EXPORTER)
        for name, protocol in _PYTHON_EXPORTERS.items()
        if name in _exporter_names(settings)
    ]
    if source := grpc_endpoint_source(config, settings):
        implied.append(("grpc", source))
    for protocol, source in implied:
        try:
            return _parse_protocol(protocol), source
        except ValueError as exc:
            settings.ignore(source, str(exc), f"using {PROTOCOLS[0]} instead")
    return PROTOCOLS[0], None


def _parse_protocol(text: str) -> str:
    protocol = one_of(PROTOCOLS)(text)
    if protocol == "grpc":
        _require_package("grpc", of="grpc", extra="grpc")
    return protocol


def _require_package(module: str, *, of: str, extra: str) -> None:
    if find_spec(module) is None:
        raise ValueError(
            f"{of!r} requires the package {module!r} ({install_command(extra)})"
        )


def _headers(
    config: TelemetryConfig, settings: Settings, *, is_grpc: bool
) -> Mapping[str, str]:
    problems: list[str] = []

    def parse(text: str) -> Mapping[str, str]:
        headers, invalid = usable_headers(text, is_grpc=is_grpc)
        problems.extend(invalid)
        return headers

    headers = settings.pick(
        "headers", config.headers, _HEADERS, parse, {}, is_secret=True
    )
    for problem in problems:
        variable = settings.variable("headers") or ""
        settings.ignore(variable, problem, "skipping it")
    return headers


def _compression(config: TelemetryConfig, settings: Settings, *, is_grpc: bool) -> str:
    def parse(text: str) -> str:
        compression = one_of(COMPRESSIONS)(text)
        if compression == "zstd" and is_grpc:
            raise ValueError("gRPC does not support 'zstd'")
        if compression == "zstd":
            _require_package("zstandard", of="zstd", extra="zstd")
        return compression

    given: str | None = config.compression
    return settings.pick("compression", given, _COMPRESSION, parse, "none")


def _tls(
    config: TelemetryConfig, settings: Settings, *, is_grpc: bool, is_used: bool
) -> TlsFiles:
    """Return the TLS file paths. If TLS is in use, validate those set by variables."""

    def parse(text: str) -> Path:
        if is_used and (error := _tls_error(TlsConfig(ca_file=text))):
            raise ValueError(error)
        return Path(text)

    ca_file = settings.pick(
        "ca_file",
        config.ca_file,
        _CERTIFICATE if is_grpc else (*_CERTIFICATE, *_BUNDLE),
        parse,
        None,
        show=lambda path: str(path or "the system's CA certificates"),
    )
    return ca_file, *_client_certificate(config, settings, is_used=is_used)


def _client_certificate(
    config: TelemetryConfig, settings: Settings, *, is_used: bool
) -> tuple[Path | None, Path | None]:
    certificate = settings.pick(
        "client_certificate_file",
        config.client_certificate_file,
        _CLIENT_CERTIFICATE,
        Path,
        None,
    )
    key = settings.pick(
        "client_key_file", config.client_key_file, _CLIENT_KEY, Path, None
    )
    key_variable = settings.variable("client_key_file")
    variable = settings.variable("client_certificate_file")
    if key_variable and certificate is None:
        settings.ignore(
            key_variable, "set without a client certificate", _NO_CERTIFICATE
        )
        return None, None
    if variable and key is None:
        key = certificate  # a single file may contain both
    if is_used and variable and config.client_key_file is None:
        error = _tls_error(
            TlsConfig(
                client_certificate_file=str(certificate), client_key_file=str(key)
            )
        )
        if error:
            settings.ignore(variable, error, _NO_CERTIFICATE)
            return None, None
    return certificate, key


def _tls_error(files: TlsConfig) -> str:
    try:
        files.context()
    except ConfigError as exc:
        return str(exc).partition(": ")[2]
    return ""
