"""Settings of the ``otlp`` receiver: endpoints, TLS, authentication and CORS."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Final, Literal

from zerostate.stack.access.cipher_suites import openssl_ciphers
from zerostate.stack.access.tls_files import (
    RELOAD_INTERVAL_S,
    TlsFiles,
    TlsVersion,
    pem_source,
)
from zerostate.stack.pipelines.headers import validate_headers
from zerostate.stack.pipelines.settings import Duration, Ignored, NoEffect
from zerostate.stack.server.cors import origin_problems
from zerostate.units import NS_PER_S

MAX_PORT: Final = 65_535

MAX_REQUEST_BYTES: Final = 64 << 20
"""Highest configurable request size: half of the memory budget for all requests."""

_MIB: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class TlsSettings:
    """Server TLS settings. Changed files are reloaded even without `reload_interval`."""

    cert_file: str = ""
    key_file: str = ""
    client_ca_file: str = ""
    client_ca_file_reload: Annotated[
        bool, NoEffect("the file is always reloaded when it changes")
    ] = True
    min_version: Literal["1.0", "1.1", TlsVersion] = "1.2"
    reload_interval: Duration | None = None
    max_version: TlsVersion = "1.3"
    cert_pem: str = ""
    key_pem: str = field(default="", repr=False)
    cipher_suites: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if self.min_version > self.max_version:
            raise ValueError("min_version is higher than max_version")
        self.files()

    def ineffective(self) -> Iterator[tuple[str, str]]:
        if self.min_version < "1.2":
            yield "min_version", "versions below 1.2 are never negotiated"

    def files(self) -> TlsFiles:
        cert = pem_source("cert", self.cert_file, self.cert_pem)
        key = pem_source("key", self.key_file, self.key_pem)
        if not (cert and key):
            raise ValueError(
                "cert_file and key_file are required, or cert_pem and key_pem"
            )
        ciphers = openssl_ciphers(self.cipher_suites)
        needs_13 = self.min_version == "1.3" or (self.cipher_suites and not ciphers)
        return TlsFiles(
            cert_file=cert,
            key_file=key,
            ciphers=ciphers,
            max_version=self.max_version,
            client_ca_file=Path(self.client_ca_file) if self.client_ca_file else None,
            min_version="1.3" if needs_13 else "1.2",
            reload_interval_s=(
                self.reload_interval / NS_PER_S
                if self.reload_interval
                else RELOAD_INTERVAL_S
            ),
        )


@dataclass(frozen=True, slots=True)
class AuthSettings:
    authenticator: str


@dataclass(frozen=True, slots=True)
class CorsSettings:
    allowed_origins: tuple[str, ...] = ()
    allowed_headers: tuple[str, ...] = ("X-Requested-With",)
    max_age: int = 0

    def __post_init__(self) -> None:
        if problems := origin_problems(self.allowed_origins):
            raise ValueError("; ".join(problems))


@dataclass(frozen=True, slots=True)
class GrpcSettings:
    endpoint: str = ""
    transport: Literal["tcp"] = "tcp"
    tls: TlsSettings | None = None
    auth: AuthSettings | None = None
    max_recv_msg_size_mib: int = 4
    include_metadata: bool = False
    keepalive: Ignored | None = None
    max_concurrent_streams: Ignored | None = None
    read_buffer_size: Ignored | None = None
    write_buffer_size: Ignored | None = None

    def __post_init__(self) -> None:
        parse_endpoint(self.endpoint)
        if self.tls and (self.tls.cipher_suites or self.tls.max_version != "1.3"):
            raise ValueError(
                "tls: cipher_suites and max_version cannot be enforced over gRPC; remove "
                "them, or use http"
            )
        if self.tls and self.tls.min_version == "1.3":
            raise ValueError(
                "tls.min_version: gRPC supports only 1.2 as the minimum version; "
                "clients can still negotiate 1.3"
            )
        _check_size("max_recv_msg_size_mib", self.max_recv_msg_size_mib, _MIB)

    @property
    def address(self) -> tuple[str, int] | None:
        return parse_endpoint(self.endpoint)

    @property
    def max_bytes(self) -> int:
        return (self.max_recv_msg_size_mib or 4) * _MIB


@dataclass(frozen=True, slots=True)
class HttpServerSettings:
    endpoint: str = ""
    transport: Literal["tcp"] = "tcp"
    response_headers: Mapping[str, str] = field(default_factory=dict)
    tls: TlsSettings | None = None
    auth: AuthSettings | None = None
    cors: CorsSettings | None = None
    max_request_body_size: int = 20 * _MIB
    include_metadata: bool = False
    idle_timeout: Ignored | None = None
    keep_alives_enabled: Ignored | None = None
    read_header_timeout: Ignored | None = None
    read_timeout: Ignored | None = None
    write_timeout: Ignored | None = None

    def __post_init__(self) -> None:
        parse_endpoint(self.endpoint)
        validate_headers(self.response_headers)
        _check_size("max_request_body_size", self.max_request_body_size, 1)

    @property
    def address(self) -> tuple[str, int] | None:
        return parse_endpoint(self.endpoint)

    @property
    def max_bytes(self) -> int:
        """Maximum body size, both before and after decompression."""
        return self.max_request_body_size or 20 * _MIB


@dataclass(frozen=True, slots=True)
class HttpSettings(HttpServerSettings):
    traces_url_path: str = "/v1/traces"
    metrics_url_path: str = "/v1/metrics"
    logs_url_path: str = "/v1/logs"

    @property
    def aliases(self) -> dict[str, str]:
        """The standard path for each custom one."""
        paths = {
            "/v1/traces": self.traces_url_path,
            "/v1/metrics": self.metrics_url_path,
            "/v1/logs": self.logs_url_path,
        }
        return {
            f"/{path.lstrip('/')}": standard
            for standard, path in paths.items()
            if path != standard
        }


@dataclass(frozen=True, slots=True)
class Protocols:
    """The enabled protocols. A protocol is enabled if its key is present."""

    grpc: GrpcSettings | None = None
    http: HttpSettings | None = None

    def __post_init__(self) -> None:
        if self.grpc is None and self.http is None:
            raise ValueError("at least one of grpc and http is required")


@dataclass(frozen=True, slots=True)
class OtlpSettings:
    """Receiver settings. Without `protocols`, the ``zerostate up`` options apply to both."""

    protocols: Protocols | None = None


def parse_endpoint(endpoint: str) -> tuple[str, int] | None:
    """Split an endpoint into host and port. As in Go, an empty host means all interfaces.

    Raises:
        ValueError: The endpoint is malformed.
    """
    if not endpoint:
        return None
    host, colon, port = endpoint.rpartition(":")
    is_port = port.isascii() and port.isdecimal() and int(port) <= MAX_PORT
    host = host.removeprefix("[").removesuffix("]")
    if not (colon and is_port) or "/" in host:
        raise ValueError(
            f"endpoint: expected an address such as localhost:4318, got {endpoint[:80]!r}"
        )
    return host, int(port)


def _check_size(name: str, size: int, unit_bytes: int) -> None:
    if not 0 <= size * unit_bytes <= MAX_REQUEST_BYTES:
        raise ValueError(
            f"{name}: must be at most {MAX_REQUEST_BYTES // unit_bytes}, got {size}"
        )
