"""Creates the export destinations that the settings describe."""

from base64 import b64encode
from collections.abc import Mapping
from dataclasses import replace
from typing import Final, NamedTuple, cast
from urllib.parse import unquote, urlsplit

from zerostate.errors import ConfigError
from zerostate.telemetry import export
from zerostate.telemetry.effective import EffectiveConfig
from zerostate.telemetry.endpoint_settings import TRACES_PATH
from zerostate.telemetry.export import (
    Compression,
    DestinationConfig,
    HttpTarget,
    SpoolConfig,
    TlsConfig,
)
from zerostate.telemetry.export.batch import Target
from zerostate.telemetry.export.destination import DEFAULT_MAX_REQUEST_BYTES
from zerostate.telemetry.export.proxy import GRPC, find_proxy

LOGS_PATH: Final = "/v1/logs"


def destinations(config: EffectiveConfig) -> tuple[DestinationConfig, ...]:
    """Return all destinations; none if OTEL_TRACES_EXPORTER is "none".

    Raises:
        ConfigError: `TelemetryConfig.destinations` is empty.
    """
    if config.destinations is None:
        taken = {destination.name for destination in config.more_destinations}
        main = tuple(_destination(name, config, taken) for name in config.exporters)
        return (*main, *config.more_destinations)
    given = (*config.destinations, *config.more_destinations)
    if not given:
        raise ConfigError("destinations: none; give at least one")
    return given


def logs_destination(config: EffectiveConfig) -> DestinationConfig:
    """Return the destination of log records: that of spans, without its spool."""
    return replace(_otlp(config), name="logs", target=logs_target(config), spool=None)


def logs_target(config: EffectiveConfig) -> Target:
    """Return where log records go: to the receiver of spans.

    Raises:
        ConfigError: The receiver's address is one for spans only.
    """
    target, url = _target(config), config.traces_url
    if config.protocol == "grpc":
        from zerostate.telemetry.export.otlp_grpc import (  # noqa: PLC0415  # if needed
            LOGS_METHOD,
            GrpcTarget,
        )

        return replace(cast("GrpcTarget", target), method=LOGS_METHOD)
    if not url.endswith(TRACES_PATH) or not isinstance(target, HttpTarget):
        raise ConfigError(
            f"logs: {url} does not end in {TRACES_PATH}, so it is not known where its "
            "receiver takes logs"
        )
    logs_url = target.url.removesuffix(TRACES_PATH) + LOGS_PATH
    # JSON is made from the spans' protobuf; receivers take either for each signal.
    return replace(target, url=logs_url, is_json=False)


class Hop(NamedTuple):
    """The first machine that an export connects to."""

    host: str
    port: int
    """0 for a Unix socket; `host` is its path then."""
    is_proxy: bool


def first_hop(config: EffectiveConfig) -> Hop:
    """Return the address of the receiver, or of the proxy in front of it."""
    scheme = GRPC if config.protocol == "grpc" else urlsplit(config.traces_url).scheme
    host, port = _target(config).server
    proxy = find_proxy(scheme, host, port) if port else None
    if proxy is None:
        return Hop(host, port, is_proxy=False)
    return Hop(proxy.host, proxy.port, is_proxy=True)


def _destination(
    exporter: str, config: EffectiveConfig, taken: set[str]
) -> DestinationConfig:
    if exporter == "otlp":
        return _otlp(config)
    name = exporter.replace("/", "-")
    while (
        name in taken
    ):  # a variable must not clash with the program's own destinations
        name += "-"
    target = export.ConsoleTarget(is_otlp=exporter == "otlp/stdout")
    return DestinationConfig(name=name, target=target)


def _otlp(config: EffectiveConfig) -> DestinationConfig:
    spool = config.spool_dir
    max_pending_bytes = config.batch.max_queue_bytes
    return DestinationConfig(
        target=_target(config),
        timeout_s=config.timeout_s,
        max_pending_bytes=max_pending_bytes,
        max_request_bytes=min(DEFAULT_MAX_REQUEST_BYTES, max_pending_bytes),
        spool=SpoolConfig(directory=str(spool)) if spool is not None else None,
    )


def _target(config: EffectiveConfig) -> Target:
    url, headers = _without_user(config.traces_url, config.headers)
    compression = Compression(config.compression)
    tls = TlsConfig(
        ca_file=_text(config.ca_file),
        client_certificate_file=_text(config.client_certificate_file),
        client_key_file=_text(config.client_key_file),
    )
    if config.protocol == "grpc":
        return export.GrpcTarget(
            url=url,
            headers=headers,
            compression=compression,
            tls=tls,
            is_insecure=config.is_insecure,
        )
    return HttpTarget(
        url=url,
        headers=headers,
        compression=compression,
        tls=tls,
        is_json=config.protocol == "http/json",
    )


def _without_user(
    url: str, headers: Mapping[str, str]
) -> tuple[str, Mapping[str, str]]:
    """Turn a user and password in the URL into an Authorization header."""
    parts = urlsplit(url)
    if parts.username is None:
        return url, headers
    plain = parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()
    if any(name.lower() == "authorization" for name in headers):
        return plain, headers
    user = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
    basic = b64encode(user.encode()).decode("ascii")
    return plain, {**headers, "authorization": f"Basic {basic}"}


def _text(path: object) -> str | None:
    return None if path is None else str(path)
