"""Resolution of port settings from command-line options and the pipeline configuration."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, Literal
from urllib.parse import urlsplit

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.collector.otlp_http import PREFLIGHT_MAX_AGE_S
from zerostate.stack.config.settings import PORT_OPTIONS, StackConfig, default_data_dir
from zerostate.stack.pipelines import Configuration, read_configuration, refuse_loops
from zerostate.stack.pipelines.components import Component
from zerostate.stack.pipelines.extensions.basic_auth import BasicAuthSettings
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenSettings
from zerostate.stack.pipelines.extensions.health_check import HealthCheckSettings
from zerostate.stack.pipelines.extensions.htpasswd import HtpasswdSettings
from zerostate.stack.pipelines.extensions.remote_sampling import RemoteSamplingSettings
from zerostate.stack.pipelines.receivers.otlp import (
    CorsSettings,
    GrpcSettings,
    HttpServerSettings,
    HttpSettings,
    OtlpSettings,
    Protocols,
)
from zerostate.stack.pipelines.receivers.zipkin import ZipkinSettings
from zerostate.stack.server.port_info import Port, Protection
from zerostate.stack.server.sockets import wildcard_address

Protocol = Literal["http", "grpc"]

_PURPOSES: Final[Mapping[Protocol, str]] = {
    "http": "OTLP over HTTP",
    "grpc": "OTLP over gRPC",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ReceiverPort(Port):
    protocol: Protocol

    receiver: str = "otlp"
    """The receiver's name in the pipeline configuration."""

    max_bytes: int | None = None
    """Maximum request size; None for the receiver's default."""

    cors: CorsSettings = field(default_factory=CorsSettings)

    authenticator: BearerTokenSettings | HtpasswdSettings | None = None

    includes_metadata: bool = False
    """Whether processors may read the request headers."""

    http: HttpServerSettings | None = field(default=None, compare=False)
    """The settings of an HTTP port, which are `ZipkinSettings` if it serves only Zipkin."""

    @property
    def serves_otlp(self) -> bool:
        return not isinstance(self.http, ZipkinSettings)


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthPort(Port):
    settings: HealthCheckSettings


def check_configuration(path: Path) -> Configuration:
    """Read a configuration and check its ports against the default options, without binding.

    Raises:
        ConfigError: The configuration is invalid.
    """
    file = read_configuration(path)
    ports = receiver_ports(
        StackConfig(data_dir=default_data_dir(), pipelines=path), file
    )
    refuse_loops(file.all_pipelines, [port.number for port in ports])
    return file


def ui_port_settings(config: StackConfig, receivers: tuple[ReceiverPort, ...]) -> Port:
    """Return the port of the web UI and query API.

    The port uses TLS if any other port does, with a receiver's certificate if
    necessary.
    """
    public_host = urlsplit(config.public_url).hostname
    needs_token = (
        config.requires_tokens
        or bool(config.user_header)
        or not (config.open_all or is_loopback(config.host))
        or not (public_host is None or is_loopback(public_host))
    )
    tls = config.tls or next((port.tls for port in receivers if port.tls), None)
    return Port(
        purpose="Web UI and APIs",
        option=PORT_OPTIONS["ui_port"],
        host=config.host,
        number=config.ui_port,
        tls=tls and replace(tls, client_ca_file=None),
        protection="token" if needs_token else "none",
    )


def receiver_ports(
    config: StackConfig, file: Configuration
) -> tuple[ReceiverPort, ...]:
    """Return the ports of all receivers.

    Raises:
        ConfigError: The options conflict with the file, or two receivers share a port.
    """
    receivers = {
        component.id: component.settings
        for pipeline in file.all_pipelines
        for component in pipeline.receivers
        if isinstance(component.settings, OtlpSettings | ZipkinSettings)
    }
    extensions = {component.id: component for component in file.extensions}
    ports = [
        port
        for name, settings in receivers.items()
        for port in _ports(config, name, settings, extensions)
    ]
    # If one port uses TLS, all of them do.
    shared = next((port.tls for port in ports if port.tls), None)
    if shared is not None:
        shared = replace(
            shared,
            client_ca_file=None,
            min_version="1.2",
            max_version="1.3",
            ciphers="",
        )
        ports = [replace(port, tls=port.tls or shared) for port in ports]
    _check_duplicates(ports)
    return tuple(ports)


def sampling_port(config: StackConfig, file: Configuration, page: Port) -> Port | None:
    """Return the remote sampling port, if configured, with the TLS settings of the UI port."""
    for extension in file.extensions:
        if isinstance(extension.settings, RemoteSamplingSettings):
            host, number = extension.settings.http.address
            host = host or wildcard_address()
            return Port(
                purpose="Sampling strategies",
                option=f"extensions.{extension.id}.http.endpoint",
                host=host,
                number=number,
                tls=page.tls,
                protection=_protection(config, host, page.tls),
            )
    return None


def health_ports(file: Configuration) -> Iterator[HealthPort]:
    """Yield the port of each ``health_check`` extension. It uses only its own TLS settings."""
    for extension in file.extensions:
        if isinstance(settings := extension.settings, HealthCheckSettings):
            host, number = settings.address
            yield HealthPort(
                purpose="Health check",
                option=f"extensions.{extension.id}.endpoint",
                host=host or wildcard_address(),
                number=number,
                tls=settings.tls.files() if settings.tls else None,
                settings=settings,
            )


def _ports(
    config: StackConfig,
    name: str,
    settings: OtlpSettings | ZipkinSettings,
    extensions: Mapping[str, Component],
) -> Iterator[ReceiverPort]:
    if isinstance(settings, ZipkinSettings):
        port = _port(config, name, "http", settings, extensions)
        yield replace(port, purpose="Zipkin", max_bytes=settings.max_bytes)
        return
    protocols = settings.protocols or Protocols(GrpcSettings(), HttpSettings())
    served: Mapping[Protocol, HttpSettings | GrpcSettings | None] = {
        "http": protocols.http,
        "grpc": protocols.grpc,
    }
    for protocol, server in served.items():
        if server is None:
            continue
        port = _port(config, name, protocol, server, extensions)
        if settings.protocols is not None:
            port = replace(port, max_bytes=server.max_bytes)
        yield port


def _port(
    config: StackConfig,
    name: str,
    protocol: Protocol,
    server: HttpServerSettings | GrpcSettings,
    extensions: Mapping[str, Component],
) -> ReceiverPort:
    setting = f"otlp_{protocol}_port"
    option = PORT_OPTIONS[setting]
    is_otlp = not isinstance(server, ZipkinSettings)
    key = f"receivers.{name}.protocols.{protocol}" if is_otlp else f"receivers.{name}"
    host, number = config.host, getattr(config, setting)
    if server.address is not None:
        host, endpoint_port = server.address
        if is_otlp and endpoint_port != number and config.is_chosen(setting):
            raise ConfigError(
                f"{option} {number} conflicts with {key}.endpoint ({server.endpoint}) "
                f"in {config.pipelines}; remove one of them"
            )
        host, number, option = (
            host or wildcard_address(),
            endpoint_port,
            f"{key}.endpoint",
        )
    http = server if isinstance(server, HttpServerSettings) else None
    cors = http.cors if http else None
    if cors and config.cors_origins:
        raise ConfigError(
            f"--cors-origin conflicts with {key}.cors in {config.pipelines}; "
            "remove one of them"
        )
    cors = cors or CorsSettings(config.cors_origins, ("*",), PREFLIGHT_MAX_AGE_S)
    tls = server.tls.files() if server.tls else config.tls
    authenticator, protection = None, _protection(config, host, tls)
    if server.auth:
        authenticator = _authenticator(server.auth.authenticator, key, extensions)
        is_basic = isinstance(authenticator, HtpasswdSettings)
        protection = "basicauth" if is_basic else "bearertokenauth"
    return ReceiverPort(
        purpose=_PURPOSES[protocol],
        option=option,
        host=host,
        number=number,
        tls=tls,
        protection=protection,
        protocol=protocol,
        receiver=name,
        cors=cors,
        authenticator=authenticator,
        includes_metadata=server.include_metadata,
        http=http,
    )


def _protection(config: StackConfig, host: str, tls: TlsFiles | None) -> Protection:
    if config.requires_tokens:
        return "token"
    if tls and tls.client_ca_file:
        return "certificate"
    is_open = config.open_otlp or config.open_all
    return "none" if is_open or is_loopback(host) else "token"


def _authenticator(
    name: str, key: str, extensions: Mapping[str, Component]
) -> BearerTokenSettings | HtpasswdSettings:
    settings = extensions[name].settings if name in extensions else None
    if isinstance(settings, BasicAuthSettings):
        settings = settings.htpasswd
    if not isinstance(settings, BearerTokenSettings | HtpasswdSettings):
        raise ConfigError(
            f"{key}.auth: {name} is not an authenticator in service.extensions; "
            "supported: bearertokenauth, basicauth with htpasswd"
        )
    return settings


def _check_duplicates(ports: list[ReceiverPort]) -> None:
    option_of: dict[int, str] = {}
    for port in ports:
        if port.number and port.number in option_of:
            raise ConfigError(
                f"port {port.number} is assigned to both {option_of[port.number]} and {port.option}; "
                "change one of them"
            )
        option_of[port.number] = port.option
