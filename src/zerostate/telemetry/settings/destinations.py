"""Construction of export destinations from the effective configuration."""

from base64 import b64encode
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final, NamedTuple
from urllib.parse import unquote, urlsplit

from zerostate.errors import ConfigError
from zerostate.telemetry import export
from zerostate.telemetry.export import (
    Compression,
    DestinationConfig,
    HttpTarget,
    SpoolConfig,
    TlsConfig,
)
from zerostate.telemetry.export.awaited import AwaitedReceiver, AwaitedTarget
from zerostate.telemetry.export.batch import Target
from zerostate.telemetry.export.destination import DEFAULT_MAX_REQUEST_BYTES
from zerostate.telemetry.export.proxy import GRPC, find_proxy
from zerostate.telemetry.settings.effective import EffectiveConfig
from zerostate.telemetry.settings.endpoint_settings import (
    DEFAULT_HTTP_ENDPOINT,
    TRACES_PATH,
)

SUBSTITUTES: Final[list[DestinationConfig]] = []
"""The file from which ``zerostate run`` prints its trees, for every tracer of the process.

It replaces the default receiver, but not one that the program has chosen.
"""

AWAITED: Final[list[AwaitedReceiver]] = []
"""The stack for which ``zerostate run`` waits meanwhile. It becomes the default receiver."""


def destinations(config: EffectiveConfig) -> tuple[DestinationConfig, ...]:
    """Return the configured destinations; empty if OTEL_TRACES_EXPORTER is "none".

    Raises:
        ConfigError: `TelemetryConfig.destinations` is empty.
    """
    if config.destinations is None:
        used_names = {destination.name for destination in config.more_destinations}
        is_replaced = _has_default_url(config) and SUBSTITUTES and not AWAITED
        main = tuple(
            _destination(name, config, used_names)
            for name in config.exporters
            if not (name == "otlp" and is_replaced)
        )
        return (*main, *config.more_destinations, *SUBSTITUTES)
    configured = (*config.destinations, *config.more_destinations)
    if not configured:
        raise ConfigError("destinations: must not be empty")
    return (*configured, *(each for each in SUBSTITUTES if each not in configured))


def _has_default_url(config: EffectiveConfig) -> bool:
    return config.traces_url == DEFAULT_HTTP_ENDPOINT + TRACES_PATH


def logs_destination(config: EffectiveConfig) -> DestinationConfig:
    """Return the destination for log records, which is like that for spans."""
    return replace(_otlp(config), name="logs", target=logs_target(config))


def logs_target(config: EffectiveConfig) -> Target:
    """Return the logs target on the receiver that spans are exported to.

    Raises:
        ConfigError: The logs URL cannot be derived from the traces URL.
    """
    target = _for_signal(_target(config))
    if target is None:
        raise ConfigError(
            f"logs: {config.traces_url} does not end in {TRACES_PATH}, so the logs URL"
            " cannot be derived from it"
        )
    return target


def heartbeat_destinations(
    span_destinations: Iterable[DestinationConfig],
) -> list[DestinationConfig]:
    """Return the logs destination of each OTLP receiver in `span_destinations`."""
    return [
        replace(destination, target=target)
        for destination in span_destinations
        if (target := _for_signal(destination.target)) is not None
    ]


def metrics_destination(config: EffectiveConfig) -> DestinationConfig | None:
    """Return the destination for metrics, unless it cannot be derived from the traces URL."""
    spans = _otlp(config)
    target = _for_signal(spans.target, "metrics")
    if target is None:
        return None
    return replace(spans, name="metrics", target=target, spool=None)


def _for_signal(target: Target, signal: str = "logs") -> Target | None:
    if isinstance(target, AwaitedTarget):
        template = _for_signal(target.template, signal)
        return (
            replace(target, template=template)
            if isinstance(template, HttpTarget)
            else None
        )
    if isinstance(target, HttpTarget):
        if not target.url.endswith(TRACES_PATH):
            return None
        url = f"{target.url.removesuffix(TRACES_PATH)}/v1/{signal}"
        # The JSON encoder only supports spans; receivers accept protobuf for every signal.
        return replace(target, url=url, is_json=False)
    if target.component_type != "otlp_grpc_span_exporter":
        return None
    from zerostate.telemetry.export.transports.otlp_grpc import (  # noqa: PLC0415  # if needed
        LOGS_METHOD,
        METRICS_METHOD,
        GrpcTarget,
    )

    method = LOGS_METHOD if signal == "logs" else METRICS_METHOD
    return replace(target, method=method) if isinstance(target, GrpcTarget) else None


class Hop(NamedTuple):
    """Address that the exporter connects to: the receiver or a proxy."""

    host: str
    port: int
    """0 for a Unix socket, in which case `host` is the socket path."""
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
    exporter: str, config: EffectiveConfig, used_names: set[str]
) -> DestinationConfig:
    if exporter == "otlp":
        return _otlp(config)
    name = exporter.replace("/", "-")
    # An exporter named in the environment must not collide with configured destinations.
    while name in used_names:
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
    url, headers = _extract_credentials(config.traces_url, config.headers)
    compression = Compression(config.compression)
    tls = TlsConfig(
        ca_file=_optional_str(config.ca_file),
        client_certificate_file=_optional_str(config.client_certificate_file),
        client_key_file=_optional_str(config.client_key_file),
    )
    if config.protocol == "grpc":
        return export.GrpcTarget(
            url=url,
            headers=headers,
            compression=compression,
            tls=tls,
            is_insecure=config.is_insecure,
        )
    target = HttpTarget(
        url=url,
        headers=headers,
        compression=compression,
        tls=tls,
        is_json=config.protocol == "http/json",
    )
    if AWAITED and _has_default_url(config):
        return AwaitedTarget(target, AWAITED[0])
    return target


def _extract_credentials(
    url: str, headers: Mapping[str, str]
) -> tuple[str, Mapping[str, str]]:
    """Move credentials from the URL into an Authorization header."""
    parts = urlsplit(url)
    if parts.username is None:
        return url, headers
    bare_url = parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()
    if any(name.lower() == "authorization" for name in headers):
        return bare_url, headers
    user = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
    basic = b64encode(user.encode()).decode("ascii")
    return bare_url, {**headers, "authorization": f"Basic {basic}"}


def _optional_str(path: object) -> str | None:
    return None if path is None else str(path)
