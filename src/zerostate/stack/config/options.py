"""The options of a stack as a user gives them, and their conversion to a `StackConfig`."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from zerostate.stack.access.tls_files import tls_files
from zerostate.stack.config.retention import store_bounds
from zerostate.stack.config.settings import (
    StackConfig,
    default_data_dir,
    explicit_retention,
)
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.server.cors import split_origins
from zerostate.stack.server.public_url import split_proxies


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
    public_url: str
    trusted_proxy: Sequence[str] | None
    user_header: str
    triage_user: Sequence[str] | None
    audit_log: Path | None

    def to_config(self, chosen: frozenset[str] = frozenset()) -> StackConfig:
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
        triage_users = ",".join(self.triage_user or ()).split(",")
        return StackConfig(
            data_dir=data_dir,
            host=self.host,
            otlp_http_port=self.otlp_http,
            otlp_grpc_port=self.otlp_grpc,
            ui_port=self.ui,
            cors_origins=split_origins(self.cors_origin or ()),
            bounds=store_bounds(data_dir, **retention),
            retention=retention,
            read_only=self.read_only,
            store=StoreAddress.parse(self.store) if self.store else None,
            alerts=self.alerts,
            pipelines=self.config,
            tls=tls_files(self.tls_cert, self.tls_key, self.tls_client_ca),
            requires_tokens=self.require_tokens,
            open_otlp=self.open_otlp,
            public_url=self.public_url.strip(),
            trusted_proxies=split_proxies(self.trusted_proxy or ()),
            user_header=self.user_header.strip(),
            triage_users=tuple(filter(None, map(str.strip, triage_users))),
            audit_log=self.audit_log and self.audit_log.absolute(),
            chosen=chosen,
        )
