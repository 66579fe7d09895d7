"""Resolution of port settings from command-line options and the pipeline configuration."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, Literal

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.collector.otlp_http import PREFLIGHT_MAX_AGE_S
from zerostate.stack.config.settings import PORT_OPTIONS, StackConfig
from zerostate.stack.pipelines import Configuration
from zerostate.stack.pipelines.components import Component
from zerostate.stack.pipelines.extensions.bearer_token import BearerTokenSettings
from zerostate.stack.pipelines.extensions.remote_sampling import RemoteSamplingSettings
from zerostate.stack.pipelines.receivers.otlp import (
    CorsSettings,
    GrpcSettings,
    HttpSettings,
    OtlpSettings,
    Protocols,
)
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

    authenticator: BearerTokenSettings | None = None


def ui_port_settings(config: StackConfig, receivers: tuple[ReceiverPort, ...]) -> Port:
    """Return the port of the web UI and query API.

    The port uses TLS if any other port does, with a receiver's certificate if
    necessary.
    """
    needs_token = config.requires_tokens or not is_loopback(config.host)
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
    """Return the ports of all OTLP receivers.

    Raises:
        ConfigError: The options conflict with the file, or two receivers share a port.
    """
    receivers = {
        component.id: component.settings
        for pipeline in file.all_pipelines
        for component in pipeline.receivers
        if isinstance(component.settings, OtlpSettings)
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
        shared = replace(shared, client_ca_file=None, min_version="1.2")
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


def _ports(
    config: StackConfig,
    name: str,
    settings: OtlpSettings,
    extensions: Mapping[str, Component],
) -> Iterator[ReceiverPort]:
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
    server: HttpSettings | GrpcSettings,
    extensions: Mapping[str, Component],
) -> ReceiverPort:
    setting = f"otlp_{protocol}_port"
    option = PORT_OPTIONS[setting]
    key = f"receivers.{name}.protocols.{protocol}"
    host, number = config.host, getattr(config, setting)
    if server.address is not None:
        host, endpoint_port = server.address
        if endpoint_port != number and config.is_chosen(setting):
            raise ConfigError(
                f"{option} {number} conflicts with {key}.endpoint ({server.endpoint}) "
                f"in {config.pipelines}; remove one of them"
            )
        host, number, option = (
            host or wildcard_address(),
            endpoint_port,
            f"{key}.endpoint",
        )
    cors = server.cors if isinstance(server, HttpSettings) else None
    if cors and config.cors_origins:
        raise ConfigError(
            f"--cors-origin conflicts with {key}.cors in {config.pipelines}; "
            "remove one of them"
        )
    cors = cors or CorsSettings(config.cors_origins, ("*",), PREFLIGHT_MAX_AGE_S)
    tls = server.tls.files() if server.tls else config.tls
    authenticator = None
    if server.auth:
        authenticator = _authenticator(server.auth.authenticator, key, extensions)
    return ReceiverPort(
        purpose=_PURPOSES[protocol],
        option=option,
        host=host,
        number=number,
        tls=tls,
        protection=(
            "bearertokenauth" if authenticator else _protection(config, host, tls)
        ),
        protocol=protocol,
        receiver=name,
        cors=cors,
        authenticator=authenticator,
    )


def _protection(config: StackConfig, host: str, tls: TlsFiles | None) -> Protection:
    if config.requires_tokens:
        return "token"
    if tls and tls.client_ca_file:
        return "certificate"
    return "none" if config.open_otlp or is_loopback(host) else "token"


def _authenticator(
    name: str, key: str, extensions: Mapping[str, Component]
) -> BearerTokenSettings:
    extension = extensions.get(name)
    if extension is None or not isinstance(extension.settings, BearerTokenSettings):
        raise ConfigError(
            f"{key}.auth: {name} is not an authenticator in service.extensions; "
            "supported: bearertokenauth"
        )
    return extension.settings


def _check_duplicates(ports: list[ReceiverPort]) -> None:
    option_of: dict[int, str] = {}
    for port in ports:
        if port.number and port.number in option_of:
            raise ConfigError(
                f"port {port.number} is assigned to both {option_of[port.number]} and {port.option}; "
                "change one of them"
            )
        option_of[port.number] = port.option
