"""The stack's listeners: bound sockets with their port settings and certificates."""

import logging
import os
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from typing import Final, Generic, TypeVar

from starlette.types import ASGIApp

from zerostate.errors import PortInUseError
from zerostate.stack.access.certificates import Certificates
from zerostate.stack.app.health_socket import open_health_socket
from zerostate.stack.app.ports import (
    HealthPort,
    ReceiverPort,
    health_ports,
    receiver_ports,
    sampling_port,
    ui_port_settings,
)
from zerostate.stack.config.settings import PORT_OPTIONS, StackConfig, StackUrls
from zerostate.stack.pipelines import Configuration
from zerostate.stack.pipelines.extensions.health_check import (
    HealthCheckSettings,
    health_check_app,
)
from zerostate.stack.server.descriptors import DescriptorBudget
from zerostate.stack.server.http_server import WebServer
from zerostate.stack.server.port_info import Port
from zerostate.stack.server.sockets import (
    handing_over,
    listen_on_ipv6_loopback,
    listen_on_ports,
    port_of,
    url_host,
)
from zerostate.stack.store.writing.directory import lock_holder_pid

_log: Final = logging.getLogger(__name__)

_Port = TypeVar("_Port", bound=Port)


@dataclass(frozen=True, slots=True)
class Listener(Generic[_Port]):
    port: _Port
    """The port settings, with the number that was actually bound."""

    listening: socket.socket
    certificates: Certificates | None

    ipv6: socket.socket | None = None
    """The same port on ``::1``, if the port is on the default host."""

    @property
    def address(self) -> str:
        """The ``host:port`` for local clients."""
        return f"{url_host(self.port.host)}:{self.port.number}"

    @property
    def url(self) -> str:
        """The base URL for local clients."""
        return f"{'https' if self.certificates else 'http'}://{self.address}"

    @property
    def local_hosts(self) -> list[str]:
        """The IP addresses at which local clients reach this listener and no other."""
        sockets = filter(None, (self.listening, self.ipv6))
        return [url_host(each.getsockname()[0]).strip("[]") for each in sockets]

    @contextmanager
    def handing_over(self) -> Iterator[None]:
        """Close the sockets, so that a library can bind their port within this context."""
        with ExitStack() as held:
            for each in filter(None, (self.listening, self.ipv6)):
                held.enter_context(handing_over(each))
            yield

    def web_server(
        self, app: ASGIApp, drain_s: float, descriptors: DescriptorBudget
    ) -> WebServer:
        return WebServer(
            app,
            self.listening,
            drain_s,
            descriptors,
            certificates=self.certificates,
            ipv6=self.ipv6,
        )


@dataclass(frozen=True, slots=True)
class Listeners:
    page: Listener[Port]
    receivers: Sequence[Listener[ReceiverPort]]
    sampling: Listener[Port] | None
    health: Sequence[Listener[HealthPort]] = ()
    health_socket: socket.socket | None = None

    @property
    def ports(self) -> tuple[Port, ...]:
        sampling = [self.sampling.port] if self.sampling else []
        return (
            self.page.port,
            *(receiver.port for receiver in self.receivers),
            *sampling,
            *(probe.port for probe in self.health),
        )

    def health_servers(
        self, problem: Callable[[], str], drain_s: float, descriptors: DescriptorBudget
    ) -> Iterator[WebServer]:
        for probe in self.health:
            app = health_check_app(probe.port.settings, problem)
            yield probe.web_server(app, drain_s, descriptors)
        if self.health_socket:
            app = health_check_app(HealthCheckSettings(), problem)
            yield WebServer(app, self.health_socket, drain_s, descriptors)

    def urls(self) -> StackUrls:
        """Return a `StackUrls` with only the addresses filled in."""
        first = {
            receiver.port.protocol: receiver
            for receiver in reversed(self.receivers)
            if receiver.port.serves_otlp
        }
        http, grpc = first.get("http"), first.get("grpc")
        return StackUrls(
            otlp_http=http.url if http else "",
            otlp_grpc=(grpc.url if grpc.certificates else grpc.address) if grpc else "",
            ui=self.page.url,
            token=None,
            ports=self.ports,
        )


@contextmanager
def open_listeners(
    config: StackConfig, pipelines: Configuration
) -> Iterator[Listeners]:
    """Bind all ports; if any bind fails, no socket is left open.

    Raises:
        PortInUseError: A port is in use; reports the port and its option.
        ConfigError: An address, port or certificate is invalid, or the options conflict
            with the configuration file.
    """
    receivers = receiver_ports(config, pipelines)
    page = ui_port_settings(config, receivers)
    _warn_of_other_hosts(config, receivers)
    sampling = sampling_port(config, pipelines, page)
    health = list(health_ports(pipelines))
    others = [page, *filter(None, [sampling]), *health]
    certificates = {
        port: Certificates(port.tls) for port in (*others, *receivers) if port.tls
    }
    with ExitStack() as opened:
        try:
            sockets = listen_on_ports([*others, *receivers])
        except PortInUseError as error:
            if not (pid := lock_holder_pid(config.data_dir)):
                raise
            # The other stack may be running unnoticed, after its terminal was closed.
            kill = "taskkill /F /PID" if os.name == "nt" else "kill"
            raise PortInUseError(
                f"{error}. A stack with the same data directory is running as process "
                f"{pid}; stop it with: {kill} {pid}"
            ) from error
        for sock in sockets:
            opened.enter_context(sock)
        socket_of = dict(zip((*others, *receivers), sockets, strict=True))

        def listener(port: _Port) -> Listener[_Port]:
            listening = socket_of[port]
            bound = replace(port, number=port_of(listening))
            ipv6 = None
            # Some runtimes resolve localhost to ::1 only.
            if _is_on_default_host(config, port) and (
                ipv6 := listen_on_ipv6_loopback(bound.number, port.option)
            ):
                opened.enter_context(ipv6)
            return Listener(bound, listening, certificates.get(port), ipv6)

        yield Listeners(
            listener(page),
            [listener(port) for port in receivers],
            listener(sampling) if sampling else None,
            [listener(port) for port in health],
            opened.enter_context(open_health_socket())
            if config.health_socket
            else None,
        )


def _is_on_default_host(config: StackConfig, port: Port) -> bool:
    is_from_options = port.option in PORT_OPTIONS.values() and port.host == config.host
    return is_from_options and not config.is_chosen("host")


def _warn_of_other_hosts(
    config: StackConfig, receivers: Sequence[ReceiverPort]
) -> None:
    others = [
        f"{port.option}: {port.host}" for port in receivers if port.host != config.host
    ]
    if others and config.is_chosen("host"):
        _log.warning(
            "--host %s does not apply to receivers with an explicit endpoint in %s (%s)",
            config.host,
            config.pipelines,
            ", ".join(others),
        )
