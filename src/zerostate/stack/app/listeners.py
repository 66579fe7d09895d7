"""Ports that are open: sockets that listen, with what they need to be served."""

import logging
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from typing import Final, Generic, TypeVar

from starlette.types import ASGIApp

from zerostate.errors import PortInUseError
from zerostate.stack.access.certificates import Certificates
from zerostate.stack.app.ports import (
    ReceiverPort,
    page_port,
    receiver_ports,
    sampling_port,
)
from zerostate.stack.config.settings import StackConfig, StackUrls
from zerostate.stack.pipelines import Configuration
from zerostate.stack.server.descriptors import Descriptors
from zerostate.stack.server.http_server import WebServer
from zerostate.stack.server.port_info import Port
from zerostate.stack.server.sockets import listen_on_ports, port_of, url_host
from zerostate.stack.store.directory import user_of

_log: Final = logging.getLogger(__name__)

_Port = TypeVar("_Port", bound=Port)


@dataclass(frozen=True, slots=True)
class Door(Generic[_Port]):
    """One port that is taken."""

    port: _Port
    """With the number that it became."""

    listening: socket.socket
    certificates: Certificates | None

    @property
    def address(self) -> str:
        """What clients on this machine connect to, as ``host:port``."""
        return f"{url_host(self.port.host)}:{self.port.number}"

    @property
    def url(self) -> str:
        """The base URL for clients on this machine."""
        return f"{'https' if self.certificates else 'http'}://{self.address}"

    def web_server(
        self, app: ASGIApp, drain_s: float, descriptors: Descriptors
    ) -> WebServer:
        """Return a server of `app`; see `WebServer`."""
        return WebServer(
            app, self.listening, drain_s, descriptors, certificates=self.certificates
        )


@dataclass(frozen=True, slots=True)
class Doors:
    """All ports of a stack."""

    page: Door[Port]
    receivers: Sequence[Door[ReceiverPort]]
    sampling: Door[Port] | None
    """Where services ask how much to sample."""

    @property
    def ports(self) -> tuple[Port, ...]:
        """The ports, with their numbers."""
        sampling = [self.sampling.port] if self.sampling else []
        return self.page.port, *(one.port for one in self.receivers), *sampling

    def urls(self) -> StackUrls:
        """Return where the stack is reached, and nothing else."""
        first = {one.port.protocol: one for one in reversed(self.receivers)}
        http, grpc = first.get("http"), first.get("grpc")
        return StackUrls(
            otlp_http=http.url if http else "",
            otlp_grpc=(grpc.url if grpc.certificates else grpc.address) if grpc else "",
            ui=self.page.url,
            token=None,
            ports=self.ports,
        )


@contextmanager
def open_doors(config: StackConfig, pipelines: Configuration) -> Iterator[Doors]:
    """Take all ports, or none.

    Raises:
        PortInUseError: A port is taken; names it and its option.
        ConfigError: An address, port or certificate cannot be used, or options and file
            contradict each other.
    """
    receivers = receiver_ports(config, pipelines)
    page = page_port(config, receivers)
    _warn_of_other_hosts(config, receivers)
    sampling = sampling_port(config, pipelines, page)
    others = [page] if sampling is None else [page, sampling]
    certificates = {
        one: Certificates(one.tls) for one in (*others, *receivers) if one.tls
    }
    with ExitStack() as opened:
        try:
            sockets = listen_on_ports([*others, *receivers])
        except PortInUseError as error:
            if not (pid := user_of(config.data_dir)):
                raise
            # It may have outlived its terminal, so that nobody sees it.
            raise PortInUseError(
                f"{error}. A stack with the same data runs as process {pid}: "
                f"kill {pid} ends it"
            ) from error
        for each in sockets:
            opened.enter_context(each)
        socket_of = dict(zip((*others, *receivers), sockets, strict=True))

        def door(port: _Port) -> Door[_Port]:
            listening = socket_of[port]
            taken = replace(port, number=port_of(listening))
            return Door(taken, listening, certificates.get(port))

        yield Doors(
            door(page),
            [door(one) for one in receivers],
            door(sampling) if sampling else None,
        )


def _warn_of_other_hosts(
    config: StackConfig, receivers: Sequence[ReceiverPort]
) -> None:
    others = [
        f"{one.option}: {one.host}" for one in receivers if one.host != config.host
    ]
    if others and config.is_chosen("host"):
        _log.warning(
            "--host %s is not for receivers that have addresses of their own in %s (%s)",
            config.host,
            config.pipelines,
            ", ".join(others),
        )
