"""The options of a stack as a user gives them, and their conversion to a `StackConfig`."""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.loopback import is_loopback
from zerostate.stack.access.tls_files import tls_files
from zerostate.stack.config.container import all_interfaces, has_own_network
from zerostate.stack.config.memory_limit import parse_memory_limit
from zerostate.stack.config.retention import store_bounds
from zerostate.stack.config.settings import (
    AUTO_HOST,
    DEFAULT_HOST,
    StackConfig,
    default_data_dir,
    explicit_retention,
)
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.server.cors import split_origins
from zerostate.stack.server.public_url import split_proxies

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class StackOptions:
    """The options of ``zerostate up``. Text is empty if its option was not given."""

    data: Path | None
    host: str
    otlp_http: int
    otlp_grpc: int
    ui: int
    cors_origin: Sequence[str] | None
    keep: str
    keep_incidents: str
    max_disk: str
    max_log_disk: str
    max_metric_disk: str
    max_spans: str
    read_only: bool
    store: str
    alerts: Path | None
    config: Path | None
    tls_cert: Path | None
    tls_key: Path | None
    tls_client_ca: Path | None
    require_tokens: bool
    open_otlp: bool
    open_all: bool
    health_socket: bool
    public_url: str
    trusted_proxy: Sequence[str] | None
    user_header: str
    triage_user: Sequence[str] | None
    audit_log: Path | None
    memory_limit: str = ""
    notify_user: Sequence[str] | None = None
    receive_only: bool = False

    def to_config(
        self,
        chosen: frozenset[str] = frozenset(),
        is_isolated: Callable[[], bool] = has_own_network,
    ) -> StackConfig:
        """Validate the options, or raise `ConfigError`. See `StackConfig.chosen`."""
        data_dir = (self.data or default_data_dir()).absolute()
        retention = explicit_retention(
            keep=self.keep,
            keep_incidents=self.keep_incidents,
            max_disk=self.max_disk,
            max_log_disk=self.max_log_disk,
            max_metric_disk=self.max_metric_disk,
            max_spans=self.max_spans,
        )
        if "".join(self.trusted_proxy or ()).strip(", \t\n"):
            chosen |= {"trusted_proxies"}
        host, in_container = self.host.removeprefix("[").removesuffix("]"), False
        if host == AUTO_HOST:
            in_container = is_isolated()
            host = all_interfaces() if in_container else DEFAULT_HOST
            chosen -= {"host"}
        elif self.open_all and not is_loopback(host):
            # A Compose override that sets the host inherits --open-all, but expects tokens.
            _log.warning("--open-all is ignored, because it requires --host auto")
        return StackConfig(
            data_dir=data_dir,
            host=host,
            otlp_http_port=self.otlp_http,
            otlp_grpc_port=self.otlp_grpc,
            ui_port=self.ui,
            cors_origins=split_origins(self.cors_origin or ()),
            bounds=store_bounds(data_dir, **retention),
            retention=retention,
            memory_limit_bytes=parse_memory_limit(self.memory_limit),
            read_only=self.read_only,
            receive_only=self.receive_only,
            store=StoreAddress.parse(self.store) if self.store else None,
            alerts=self.alerts,
            pipelines=self.config,
            tls=tls_files(self.tls_cert, self.tls_key, self.tls_client_ca),
            requires_tokens=self.require_tokens,
            open_otlp=self.open_otlp,
            open_all=self.open_all and in_container,
            in_container=in_container,
            health_socket=self.health_socket,
            public_url=self.public_url.strip(),
            trusted_proxies=split_proxies(self.trusted_proxy or ()),
            user_header=self.user_header.strip(),
            triage_users=_split_users(self.triage_user),
            notify_users=_split_users(self.notify_user),
            audit_log=self.audit_log and self.audit_log.absolute(),
            chosen=chosen,
        )


def _split_users(values: Sequence[str] | None) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, ",".join(values or ()).split(","))))
