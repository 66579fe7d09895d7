"""What an operator says about a stack, and what they get."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Final

from zerostate.errors import ConfigError
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.server.cors import origin_problems
from zerostate.stack.server.port_info import Port

ALERTS_VARIABLE: Final = "ZEROSTATE_ALERTS"
"""The environment variable for the file with alerting rules."""

CONFIG_VARIABLE: Final = "ZEROSTATE_CONFIG"
"""The environment variable for the file with pipelines."""

MAX_PORT: Final = 65_535
"""Highest TCP port."""

DEFAULT_HOST: Final = "127.0.0.1"
"""Loopback: nobody else can connect unless the operator says so."""

PORT_OPTIONS: Final = {
    "otlp_http_port": "--otlp-http",
    "otlp_grpc_port": "--otlp-grpc",
    "ui_port": "--ui",
}
"""The command line's name of each port, for messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StackConfig:
    """How a stack is run.

    Raises:
        ConfigError: Something in it cannot work; carries every problem.
    """

    data_dir: Path
    """Where spans are kept. Created when missing; used by one process at a time."""

    host: str = DEFAULT_HOST
    """Address that all ports listen on. Those that other machines can reach need a token."""

    otlp_http_port: int = 4318
    """Port for OTLP/HTTP; 0 for any that is free."""

    otlp_grpc_port: int = 4317
    """Port for OTLP/gRPC; 0 for any that is free."""

    ui_port: int = 16686
    """Port for the page and the query API; 0 for any that is free."""

    cors_origins: tuple[str, ...] = ()
    """Origins of web pages that may send spans over OTLP/HTTP, such as
    ``http://localhost:3000``; ``*`` stands for any characters. None by default."""

    bounds: StoreBounds = field(default_factory=StoreBounds)
    """How much the store holds."""

    retention: Mapping[str, str] | None = None
    """The retention options given, as arguments of `store_bounds`. Unless None, they
    override those saved in `data_dir`, are saved in turn, and the result replaces `bounds`."""

    read_only: bool = False
    """Serve queries only, and change no file in `data_dir`."""

    store: StoreAddress | None = None
    """The server that keeps the spans instead of `data_dir`. `bounds` are up to it."""

    alerts: Path | None = None
    """The file with alerting rules; None for no alerts."""

    pipelines: Path | None = None
    """What happens to spans: a configuration file of the OpenTelemetry Collector; None for
    storing them as they are."""

    tls: TlsFiles | None = None
    """How all ports are encrypted; None for not at all. Only receivers ask for the client's
    certificate."""

    requires_tokens: bool = False
    """Ask for tokens on loopback, too: behind a proxy, or if others use the machine."""

    open_otlp: bool = False
    """Take spans without a token even from other machines."""

    chosen: frozenset[str] = frozenset()
    """Fields that the operator gave, although they may have their defaults. The file of
    `pipelines` must not say otherwise."""

    def __post_init__(self) -> None:
        """Refuse what cannot work, every problem at once."""
        problems = [f"bounds.{one}" for one in self.bounds.problems()]
        if not self.host.strip():
            problems.append("host: is empty; give an address such as 127.0.0.1")
        for name, option in PORT_OPTIONS.items():
            port = getattr(self, name)
            if not 0 <= port <= MAX_PORT:
                problems.append(
                    f"{name}: must be 0 to {MAX_PORT}, is {port}; change {option}"
                )
        problems += self._shared_ports()
        if self.requires_tokens and self.open_otlp:
            problems.append("open_otlp: --open-otlp contradicts --require-tokens")
        if self.read_only and (self.store or self.alerts or self.pipelines):
            problems.append(
                "read_only: --read-only cannot be used with --store, --alerts or "
                "--config, which write; remove them and their variables"
            )
        problems += [
            f"cors_origins: {one}" for one in origin_problems(self.cors_origins)
        ]
        if problems:
            raise ConfigError(*problems)

    def is_chosen(self, name: str) -> bool:
        """Return whether the operator gave the field `name`, as far as can be told."""
        return name in self.chosen or getattr(self, name) != _DEFAULTS[name]

    def _shared_ports(self) -> list[str]:
        option_of: dict[int, str] = {}
        problems = []
        for name, option in PORT_OPTIONS.items():
            port = getattr(self, name)
            if port and port in option_of:
                problems.append(
                    f"{name}: port {port} is given to {option_of[port]} and {option}; "
                    "change one of them"
                )
            option_of[port] = option
        return problems


_DEFAULTS: Final = {one.name: one.default for one in fields(StackConfig)}


@dataclass(frozen=True, slots=True, kw_only=True)
class StackUrls:
    """Where a running stack is reached, and how far back it goes."""

    otlp_http: str
    """Base URL for OTLP/HTTP exporters, without ``/v1/traces``; empty if none is served."""

    otlp_grpc: str
    """``host:port`` for OTLP/gRPC exporters, after ``https://`` if it is encrypted; empty if
    none is served."""

    ui: str
    """Base URL of page and query API, without the token."""

    token: str | None
    """A token for everything, which ends with the stack; None if none is needed."""

    oldest_ns: int = 0
    """The earliest start of a span that was stored before; 0 if there is none."""

    retention: str = ""
    """The retention options in effect, as on the command line; empty if unknown."""

    has_lasting_tokens: bool = False
    """Whether there are tokens that outlive the stack."""

    ports: tuple[Port, ...] = ()
    """All ports, with their numbers."""

    @property
    def page(self) -> str:
        """The URL that signs a browser in, by `token`.

        It stays in the browser's history; `ui` and the token apart do not.
        """
        return self.ui if self.token is None else f"{self.ui}/?token={self.token}"


def given_retention(**options: str) -> dict[str, str]:
    """Return `StackConfig.retention` for the options as typed.

    Empty ones are omitted, and ``default`` becomes empty, which resets the saved value.
    """
    return {
        name: "" if text.strip().lower() == "default" else text
        for name, text in options.items()
        if text
    }


def default_data_dir(environ: Mapping[str, str] = os.environ) -> Path:
    """Return where traces are kept unless told otherwise.

    ``$XDG_DATA_HOME/zerostate``; a relative XDG_DATA_HOME is ignored (XDG Base
    Directory Specification 0.8, "Basics").

    Raises:
        ConfigError: The user has no home directory to find it in.
    """
    configured = environ.get("XDG_DATA_HOME", "")
    if configured and Path(configured).is_absolute():
        return Path(configured) / "zerostate"
    home = environ.get("HOME", "")
    if not Path(home).is_absolute():
        raise ConfigError("--data: HOME is not set; name a directory with --data")
    return Path(home) / ".local" / "share" / "zerostate"
