"""The settings of a stack, and the addresses that it reports once it is running."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Final

from zerostate._base.data_home import data_home
from zerostate.errors import ConfigError
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.server.cors import origin_problems
from zerostate.stack.server.port_info import Port
from zerostate.stack.server.public_url import (
    LOOPBACK_PROXIES,
    proxy_problems,
    user_header_problems,
)

ALERTS_VARIABLE: Final = "ZEROSTATE_ALERTS"

CONFIG_VARIABLE: Final = "ZEROSTATE_CONFIG"

MAX_PORT: Final = 65_535

DEFAULT_HOST: Final = "127.0.0.1"
"""Loopback, so that remote access is opt-in."""

AUTO_HOST: Final = "auto"
"""The value of ``--host`` that means all interfaces in a container with its own network,
and `DEFAULT_HOST` elsewhere."""

PORT_OPTIONS: Final = {
    "otlp_http_port": "--otlp-http",
    "otlp_grpc_port": "--otlp-grpc",
    "ui_port": "--ui",
}
"""The command-line option for each port, for error messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StackConfig:
    """The settings of a stack.

    Raises:
        ConfigError: The settings are invalid; lists every error.
    """

    data_dir: Path
    """The data directory. Created if missing; used by one process at a time."""

    host: str = DEFAULT_HOST
    """The bind address of all ports. Ports on a non-loopback address require a token.
    Unless it is set explicitly, the ports are also bound on ``::1``."""

    otlp_http_port: int = 4318
    """Port for OTLP/HTTP; 0 picks a free port."""

    otlp_grpc_port: int = 4317
    """Port for OTLP/gRPC; 0 picks a free port."""

    ui_port: int = 16686
    """Port for the web UI and the query API; 0 picks a free port."""

    cors_origins: tuple[str, ...] = ()
    """Origins allowed to send spans over OTLP/HTTP, such as ``http://localhost:3000``.
    ``*`` is a wildcard. Empty by default."""

    bounds: StoreBounds = field(default_factory=StoreBounds)
    """The retention limits."""

    retention: Mapping[str, str] | None = None
    """Explicit retention options, as keyword arguments of `store_bounds`. If not None,
    they are merged over the options saved in `data_dir`; the result is saved and
    replaces `bounds`."""

    memory_limit_bytes: int | None = None
    """The memory that the process may use. None means 600 MB, or the container's lower limit."""

    read_only: bool = False
    """Serve queries only, and change no file in `data_dir`."""

    receive_only: bool = False
    """Only write to `store`, and leave queries, evaluation and maintenance to another stack."""

    store: StoreAddress | None = None
    """A database server that stores spans instead of `data_dir`, with its own limits."""

    alerts: Path | None = None
    """The alerting rules file. Destinations that are saved in `data_dir` apply without it too."""

    pipelines: Path | None = None
    """An OpenTelemetry Collector configuration file; None stores spans unprocessed."""

    tls: TlsFiles | None = None
    """TLS settings for all ports; None disables TLS. Only receivers request client certificates."""

    requires_tokens: bool = False
    """Require tokens on loopback too, for example behind a proxy or on a shared host."""

    open_otlp: bool = False
    """Accept spans from remote hosts without a token."""

    open_all: bool = False
    """Require no more tokens than on loopback, whatever the address of a port.
    `requires_tokens` takes precedence."""

    in_container: bool = False
    """Whether ``--host auto`` found a container, so that advice refers to its engine."""

    health_socket: bool = False
    """Answer the container image's health check on a Unix socket."""

    public_url: str = ""
    """The URL of the web UI at a reverse proxy, such as ``https://example.com/traces``.
    Unless its host is loopback, the UI port requires a token."""

    trusted_proxies: tuple[str, ...] = LOOPBACK_PROXIES
    """IP addresses and networks whose ``X-Forwarded-*`` headers are honoured."""

    user_header: str = ""
    """The header in which a trusted proxy names the signed-in user, who may then read
    without a token. Requires `public_url` and explicit `trusted_proxies`."""

    triage_users: tuple[str, ...] = ()
    """The values of `user_header` whose users may also triage; ``*`` stands for all."""

    notify_users: tuple[str, ...] = ()
    """Like `triage_users`, for testing, saving and removing destinations of notifications."""

    audit_log: Path | None = None
    """The directory of the audit log, outside `data_dir`; None disables it."""

    chosen: frozenset[str] = frozenset()
    """Fields that were set explicitly, even if to their defaults. The `pipelines` file must
    not contradict them."""

    def __post_init__(self) -> None:
        problems = [f"bounds.{problem}" for problem in self.bounds.problems()]
        if not self.host.strip():
            problems.append("host: is empty; specify an address such as 127.0.0.1")
        for name, option in PORT_OPTIONS.items():
            port = getattr(self, name)
            if not 0 <= port <= MAX_PORT:
                problems.append(
                    f"{name}: must be 0 to {MAX_PORT}, is {port}; change {option}"
                )
        problems += self._duplicate_port_problems()
        if self.requires_tokens and self.open_otlp:
            problems.append("open_otlp: --open-otlp contradicts --require-tokens")
        if self.read_only and (self.store or self.alerts or self.pipelines):
            problems.append(
                "read_only: --read-only cannot be used with --store, --alerts or "
                "--config, which write; remove them and their variables"
            )
        problems += self._receive_only_problems()
        problems += [
            f"cors_origins: {problem}" for problem in origin_problems(self.cors_origins)
        ]
        problems += proxy_problems(self.public_url, self.trusted_proxies)
        problems += user_header_problems(
            self.user_header,
            self.public_url,
            self.trusted_proxies if self.is_chosen("trusted_proxies") else (),
        )
        if self.triage_users and not self.user_header:
            problems.append("triage_users: --triage-user requires --user-header")
        if self.notify_users and not self.user_header:
            problems.append("notify_users: --notify-user requires --user-header")
        if self.audit_log and _real(self.audit_log).is_relative_to(
            _real(self.data_dir)
        ):
            problems.append(
                "audit_log: --audit-log must be outside the data directory, because "
                "recorded queries can name deleted data; use one such as /var/log/zerostate"
            )
        if problems:
            raise ConfigError(*problems)

    def is_chosen(self, name: str) -> bool:
        """Return whether the field `name` was set explicitly or differs from its default."""
        return name in self.chosen or getattr(self, name) != _DEFAULTS[name]

    def _receive_only_problems(self) -> list[str]:
        problems = []
        if self.receive_only and not self.store:
            problems.append(
                "receive_only: --receive-only requires --store, because no other stack "
                "can read the local store; specify a ClickHouse database"
            )
        if self.receive_only and self.alerts:
            problems.append(
                "receive_only: --receive-only cannot be used with --alerts, because it "
                "evaluates no rules; give the file to the evaluating stack"
            )
        return problems

    def _duplicate_port_problems(self) -> list[str]:
        option_of: dict[int, str] = {}
        problems = []
        for name, option in PORT_OPTIONS.items():
            port = getattr(self, name)
            if port and port in option_of:
                problems.append(
                    f"{name}: port {port} is assigned to both {option_of[port]} and {option}; "
                    "change one of them"
                )
            option_of[port] = option
        return problems


def _real(path: Path) -> Path:
    # Unlike `Path.resolve`, this does not raise for a symlink loop.
    return Path(os.path.realpath(path))


_DEFAULTS: Final = {setting.name: setting.default for setting in fields(StackConfig)}


@dataclass(frozen=True, slots=True, kw_only=True)
class StackUrls:
    """The addresses and startup status of a running stack."""

    otlp_http: str
    """Base URL for OTLP/HTTP exporters, without ``/v1/traces``; empty if disabled."""

    otlp_grpc: str
    """``host:port`` for OTLP/gRPC exporters, prefixed with ``https://`` if TLS is enabled;
    empty if disabled."""

    ui: str
    """Base URL of the web UI and query API, without the token."""

    token: str | None
    """A temporary token that may read, write and triage; None if no token is required."""

    oldest_ns: int = 0
    """The earliest start time of a span stored before startup; 0 if there is none."""

    retention: str = ""
    """The retention options in effect, as on the command line; empty if unknown."""

    has_lasting_tokens: bool = False
    """Whether the data directory has persistent tokens."""

    ports: tuple[Port, ...] = ()
    """All bound ports."""

    @property
    def page(self) -> str:
        """The web UI's URL, including `token` to sign the browser in.

        Unlike a token that is entered separately, it is saved in the browser's history.
        """
        return self.ui if self.token is None else f"{self.ui}/?token={self.token}"


def explicit_retention(**options: str) -> dict[str, str]:
    """Convert command-line retention options to a `StackConfig.retention` mapping.

    Empty options are omitted. ``default`` maps to "", which resets the saved value.
    """
    return {
        name: "" if text.strip().lower() == "default" else text
        for name, text in options.items()
        if text
    }


def default_data_dir(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the default data directory.

    ``$XDG_DATA_HOME/zerostate`` if that is absolute. Otherwise it is ``zerostate`` in
    ``~/.local/share`` on Linux, ``~/Library/Application Support`` on macOS, and
    ``%LOCALAPPDATA%`` on Windows.

    Raises:
        ConfigError: Neither XDG_DATA_HOME nor HOME is an absolute path.
    """
    if (home := data_home(environ)) is None:
        raise ConfigError("--data: HOME is not set; specify a directory with --data")
    return home / "zerostate"
