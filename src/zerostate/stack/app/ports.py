"""Which ports a stack opens, as its options and the file with pipelines say."""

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
from zerostate.stack.server.sockets import every_address

Protocol = Literal["http", "grpc"]

_PURPOSES: Final[Mapping[Protocol, str]] = {
    "http": "OTLP over HTTP",
    "grpc": "OTLP over gRPC",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ReceiverPort(Port):
    """A port that takes spans."""

    protocol: Protocol

    receiver: str = "otlp"
    """The receiver's name in the file with pipelines."""

    max_bytes: int | None = None
    """Longest request, in bytes; None for the receiver's own bounds."""

    cors: CorsSettings = field(default_factory=CorsSettings)
    """Which web pages may send."""

    authenticator: BearerTokenSettings | None = None
    """The extension that decides who may send."""


def page_port(config: StackConfig, receivers: tuple[ReceiverPort, ...]) -> Port:
    """Return the port of page and query API.

    When any port is encrypted, this one is, too: with its own certificate, or with theirs.
    """
    needs_token = config.requires_tokens or not is_loopback(config.host)
    tls = config.tls or next((one.tls for one in receivers if one.tls), None)
    return Port(
        purpose="Page and APIs",
        option=PORT_OPTIONS["ui_port"],
        host=config.host,
        number=config.ui_port,
        tls=tls and replace(tls, client_ca_file=None),
        protection="token" if needs_token else "none",
    )


def receiver_ports(
    config: StackConfig, file: Configuration
) -> tuple[ReceiverPort, ...]:
    """Return the ports that take spans.

    Raises:
        ConfigError: Options and file contradict each other, or two receivers have one port.
    """
    receivers = {
        one.id: one.settings
        for pipeline in file.all_pipelines
        for one in pipeline.receivers
        if isinstance(one.settings, OtlpSettings)
    }
    extensions = {one.id: one for one in file.extensions}
    ports = [
        port
        for name, settings in receivers.items()
        for port in _ports(config, name, settings, extensions)
    ]
    # With one port encrypted, none is left that is not.
    shared = next((one.tls for one in ports if one.tls), None)
    if shared is not None:
        shared = replace(shared, client_ca_file=None, min_version="1.2")
        ports = [replace(one, tls=one.tls or shared) for one in ports]
    _check_shared(ports)
    return tuple(ports)


def sampling_port(config: StackConfig, file: Configuration, page: Port) -> Port | None:
    """Return the port where services ask how much to sample, if the file has it.

    It is encrypted if the `page` is.
    """
    for one in file.extensions:
        if isinstance(one.settings, RemoteSamplingSettings):
            host, number = one.settings.http.address
            host = host or every_address()
            return Port(
                purpose="Sampling strategies",
                option=f"extensions.{one.id}.http.endpoint",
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
    for protocol, given in served.items():
        if given is None:
            continue
        port = _port(config, name, protocol, given, extensions)
        if settings.protocols is not None:
            port = replace(port, max_bytes=given.max_bytes)
        yield port


def _port(
    config: StackConfig,
    name: str,
    protocol: Protocol,
    given: HttpSettings | GrpcSettings,
    extensions: Mapping[str, Component],
) -> ReceiverPort:
    setting = f"otlp_{protocol}_port"
    option = PORT_OPTIONS[setting]
    place = f"receivers.{name}.protocols.{protocol}"
    host, number = config.host, getattr(config, setting)
    if given.address is not None:
        host, own = given.address
        if own != number and config.is_chosen(setting):
            raise ConfigError(
                f"{option} says port {number}, and {place}.endpoint in {config.pipelines} "
                f"says {given.endpoint}; leave one of them out"
            )
        host, number, option = host or every_address(), own, f"{place}.endpoint"
    cors = given.cors if isinstance(given, HttpSettings) else None
    if cors and config.cors_origins:
        raise ConfigError(
            f"--cors-origin and {place}.cors in {config.pipelines} both say which web pages "
            "may send; leave one of them out"
        )
    cors = cors or CorsSettings(config.cors_origins, ("*",), PREFLIGHT_MAX_AGE_S)
    tls = given.tls.files() if given.tls else config.tls
    authenticator = None
    if given.auth:
        authenticator = _authenticator(given.auth.authenticator, place, extensions)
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
    name: str, place: str, extensions: Mapping[str, Component]
) -> BearerTokenSettings:
    extension = extensions.get(name)
    if extension is None or not isinstance(extension.settings, BearerTokenSettings):
        raise ConfigError(
            f"{place}.auth: {name} is no authenticator among service.extensions; there may "
            "be bearertokenauth"
        )
    return extension.settings


def _check_shared(ports: list[ReceiverPort]) -> None:
    option_of: dict[int, str] = {}
    for port in ports:
        if port.number and port.number in option_of:
            raise ConfigError(
                f"port {port.number} is given to {option_of[port.number]} and {port.option}; "
                "change one of them"
            )
        option_of[port.number] = port.option
