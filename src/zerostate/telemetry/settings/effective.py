"""Resolution and validation of settings from arguments, environment and defaults."""

import logging
import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, cast
from urllib.parse import unquote

from zerostate._base.url_credentials import mask_credentials
from zerostate.errors import ConfigError
from zerostate.telemetry.config import BatchConfig, TelemetryConfig
from zerostate.telemetry.export.destination import DEFAULT_TIMEOUT_S
from zerostate.telemetry.recorder.limits import DEFAULT_COUNT, SpanLimits
from zerostate.telemetry.sampling import AlwaysOff, Sampler, parent_based
from zerostate.telemetry.sampling.by_outcome import ByOutcome
from zerostate.telemetry.sampling.settings import sampler_setting, samples_by_outcome
from zerostate.telemetry.setting_values import (
    as_ms,
    is_http_url,
    is_number,
    parse_boolean,
    parse_count,
    parse_delay,
    parse_disabled,
    parse_log_level,
    parse_spool_dir,
    parse_timeout,
)
from zerostate.telemetry.settings.export_settings import (
    COMPRESSIONS,
    PROTOCOLS,
    export_settings,
)
from zerostate.telemetry.settings.known_variables import ineffective_variables
from zerostate.telemetry.variables import (
    Settings,
    SettingSource,
    VariableProblem,
    warn_once,
)
from zerostate.units import parse_number

if TYPE_CHECKING:
    from zerostate.telemetry.export import DestinationConfig
    from zerostate.telemetry.sanitising import SanitiseConfig

MAX_TIMEOUT_S: Final = 600.0

MAX_DELAY_S: Final = 86_400.0

MIN_QUEUE_BYTES: Final = 64 << 10
"""Minimum of `BatchConfig.max_queue_bytes`; holds about 300 spans."""

UNKNOWN_SERVICE: Final = "unknown_service"
"""Prefix of the default service name (OpenTelemetry semantic conventions, "Service")."""

SUSPICIOUS_TIMEOUT_S: Final = 0.1
"""Timeouts below this threshold were probably given in seconds instead of milliseconds,
as the OpenTelemetry SDK for Python expects.
"""

_LIMITS: Final = {
    "OTEL_ATTRIBUTE_COUNT_LIMIT": str(DEFAULT_COUNT),
    "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT": "no limit",
    "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT": str(DEFAULT_COUNT),
    "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT": "no limit",
    "OTEL_SPAN_EVENT_COUNT_LIMIT": str(DEFAULT_COUNT),
    "OTEL_SPAN_LINK_COUNT_LIMIT": str(DEFAULT_COUNT),
    "OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT": str(DEFAULT_COUNT),
    "OTEL_LINK_ATTRIBUTE_COUNT_LIMIT": str(DEFAULT_COUNT),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class EffectiveConfig:
    """A validated `TelemetryConfig` with environment variables and defaults applied."""

    service_name: str
    service_version: str | None
    traces_url: str
    protocol: str
    headers: Mapping[str, str]
    compression: str
    timeout_s: float
    ca_file: Path | None
    client_certificate_file: Path | None
    client_key_file: Path | None
    spool_dir: Path | None
    jaeger_ui: str | None
    enabled: bool
    sampler: Sampler
    batch: BatchConfig
    limits: SpanLimits
    sanitising: "SanitiseConfig | None"
    destinations: "tuple[DestinationConfig, ...] | None"
    more_destinations: "tuple[DestinationConfig, ...]"
    resource_attributes: Mapping[str, str]
    logger: logging.Logger
    origins: tuple[SettingSource, ...]
    exporters: tuple[str, ...] = ("otlp",)
    """Exporter names; used only if `destinations` is None."""
    is_insecure: bool = True
    running_spans: bool | None = None
    """None reports running spans only to ZeroState stacks."""
    stack_sampling: bool = False
    pool_propagation: bool = True
    log_level: int | None = None
    """Level to set on `logger`; None leaves it unchanged."""
    ignored: tuple[VariableProblem, ...] = ()
    """Environment variables that are invalid, unsupported or misspelt."""


def resolve(
    config: TelemetryConfig, environ: Mapping[str, str] = os.environ
) -> EffectiveConfig:
    """Apply `environ` and the defaults to `config`.

    Invalid variables are treated as unset and listed in `ignored`.

    Raises:
        ConfigError: `config` is invalid; lists every problem.
    """
    settings = Settings(environ)
    service_name = _service_name(config, settings)
    enabled = settings.pick(
        "enabled",
        config.enabled,
        ("OTEL_SDK_DISABLED",),
        parse_disabled,
        default=True,
        show=lambda is_on: "false" if is_on else "true",
    )
    export = export_settings(config, settings)
    ca_file, client_certificate_file, client_key_file = export.tls_files
    effective = EffectiveConfig(
        service_name=service_name,
        service_version=config.service_version,
        traces_url=export.traces_url,
        protocol=export.protocol,
        headers=export.headers,
        compression=export.compression,
        timeout_s=_timeout(config, settings),
        ca_file=ca_file,
        client_certificate_file=client_certificate_file,
        client_key_file=client_key_file,
        spool_dir=settings.pick(
            "spool_dir",
            config.spool_dir,
            ("ZEROSTATE_SPOOL_DIR",),
            parse_spool_dir,
            None,
            show=lambda _: "no spool",
        ),
        jaeger_ui=_jaeger_ui(config, settings),
        enabled=enabled,
        sampler=_sampler(config, settings, service_name),
        batch=_batch(config.batch, settings),
        limits=_limits(config.limits, settings),
        sanitising=config.sanitising,
        destinations=config.destinations,
        more_destinations=config.more_destinations,
        resource_attributes=dict(config.resource_attributes),
        logger=config.logger or logging.getLogger("zerostate.telemetry"),
        exporters=export.exporters if config.exports else (),
        is_insecure=export.is_insecure,
        running_spans=settings.pick(
            "running_spans",
            config.running_spans,
            ("ZEROSTATE_RUNNING_SPANS",),
            parse_boolean,
            None,
            show=lambda _: "automatic detection",
        ),
        stack_sampling=settings.pick(
            "stack_sampling",
            config.stack_sampling,
            ("ZEROSTATE_STACK_SAMPLING",),
            parse_boolean,
            default=False,
            show=lambda is_on: str(is_on).lower(),
        ),
        pool_propagation=settings.pick(
            "pool_propagation",
            config.pool_propagation,
            ("ZEROSTATE_POOL_PROPAGATION",),
            parse_boolean,
            default=True,
            show=lambda is_on: str(is_on).lower(),
        ),
        log_level=_log_level(config, settings),
        origins=tuple(settings.origins),
        ignored=(*settings.ignored, *ineffective_variables(environ)),
    )
    _check(effective, settings.problems)
    if settings.problems:
        raise ConfigError(*settings.problems)
    return effective


def log_startup_warnings(effective: EffectiveConfig) -> None:
    """Set the log level, and warn about environment variables.

    Logs nothing if tracing is disabled.
    """
    if effective.log_level is not None:
        effective.logger.setLevel(effective.log_level)
    if not effective.enabled:
        return
    warn_once(effective.ignored, effective.logger)
    name = effective.service_name
    if name.startswith(UNKNOWN_SERVICE):
        line = f"OTEL_SERVICE_NAME: not set; using {name!r}"
        warn_once([line], effective.logger)


def _log_level(config: TelemetryConfig, settings: Settings) -> int | None:
    variable = "OTEL_LOG_LEVEL"
    if config.logger is not None or not settings.text(variable):
        return None
    return settings.pick(
        "log_level",
        None,
        (variable,),
        parse_log_level,
        None,
        show=lambda _: "the current level",
    )


def _service_name(config: TelemetryConfig, settings: Settings) -> str:
    pairs = settings.text("OTEL_RESOURCE_ATTRIBUTES").split(",")
    for number, pair in enumerate(pairs, start=1):
        if pair.strip() and "=" not in pair:
            reason = f"entry {number} is not a key=value pair"
            settings.ignore("OTEL_RESOURCE_ATTRIBUTES", reason, "skipping it")
    entries = (pair.partition("=") for pair in pairs)
    in_resource = next((v for k, _, v in entries if k.strip() == "service.name"), "")
    return settings.pick(
        "service_name",
        config.service_name or config.resource_attributes.get("service.name") or None,
        ("OTEL_SERVICE_NAME",),
        str,
        unquote(in_resource).strip() or _unknown_service(),
    )


def _unknown_service() -> str:
    program = Path(sys.executable or "").name
    return f"{UNKNOWN_SERVICE}:{program}" if program else UNKNOWN_SERVICE


def _timeout(config: TelemetryConfig, settings: Settings) -> float:
    parse = parse_timeout(MAX_TIMEOUT_S)
    limit_s = MAX_TIMEOUT_S
    if config.timeout_s is None and settings.text("OTEL_BSP_EXPORT_TIMEOUT"):
        limit_s = settings.pick(
            "batch.export_timeout_s",
            None,
            ("OTEL_BSP_EXPORT_TIMEOUT",),
            parse,
            MAX_TIMEOUT_S,
            show=as_ms,
        )
    timeout_s = settings.pick(
        "timeout_s",
        config.timeout_s,
        ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "OTEL_EXPORTER_OTLP_TIMEOUT"),
        parse,
        DEFAULT_TIMEOUT_S,
        show=as_ms,
    )
    if not is_number(timeout_s) or not 0 < timeout_s <= MAX_TIMEOUT_S:
        settings.problems.append(
            f"timeout_s: must be > 0 and <= {MAX_TIMEOUT_S:g}, got {timeout_s!r}"
        )
        return MAX_TIMEOUT_S
    variable = settings.variable("timeout_s")
    if variable and timeout_s < SUSPICIOUS_TIMEOUT_S:
        text = settings.text(variable)
        reason = f"{text!r} means {text} ms, too short for most exports"
        settings.ignore(
            variable, reason, f"use {as_ms(parse_number(text))} for {text} s"
        )
    return min(timeout_s, limit_s)


def _jaeger_ui(config: TelemetryConfig, settings: Settings) -> str | None:
    url = settings.pick("jaeger_ui", config.jaeger_ui, (), str, None)
    if url is not None and not is_http_url(url):
        shown = mask_credentials(url)
        settings.problems.append(f"jaeger_ui: {shown!r} is not an http or https URL")
    return url.rstrip("/") if url else None


def _batch(batch: BatchConfig | None, settings: Settings) -> BatchConfig:
    default = BatchConfig()
    queue_spans = settings.pick(
        "batch.max_queue_spans",
        None if batch is None else batch.max_queue_spans,
        # A given `batch` overrides the variable even with None, which is a limit in bytes.
        ("OTEL_BSP_MAX_QUEUE_SIZE",) if batch is None else (),
        parse_count,
        default.max_queue_spans,
        show=lambda spans: str(spans or "limited in bytes"),
    )

    def parse_batch(text: str) -> int:
        if queue_spans is not None and parse_count(text) > queue_spans:
            raise ValueError(f"{text!r} exceeds the queue size")
        return parse_count(text)

    return BatchConfig(
        max_queue_spans=queue_spans,
        max_batch_spans=settings.pick(
            "batch.max_batch_spans",
            None if batch is None else batch.max_batch_spans,
            ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE",),
            parse_batch,
            min(default.max_batch_spans, queue_spans or default.max_batch_spans),
        ),
        delay_s=settings.pick(
            "batch.delay_s",
            None if batch is None else batch.delay_s,
            ("OTEL_BSP_SCHEDULE_DELAY",),
            parse_delay(MAX_DELAY_S),
            default.delay_s,
            show=as_ms,
        ),
        max_queue_bytes=(batch or default).max_queue_bytes,
    )


def _sampler(config: TelemetryConfig, settings: Settings, service_name: str) -> Sampler:
    rate = config.sampling_rate
    if config.sampler is not None:
        if rate is not None:
            settings.problems.append("sampler: cannot be combined with sampling_rate")
        settings.origins.append(
            SettingSource("sampler", repr(config.sampler), "argument")
        )
        return _adapt_sampler(config.sampler, settings)
    if rate is None:
        return _by_outcome(sampler_setting(settings, service_name), settings)
    settings.origins.append(SettingSource("sampling_rate", str(rate), "argument"))
    if is_number(rate) and 0.0 <= rate <= 1.0:
        return _by_outcome(parent_based(rate), settings)
    settings.problems.append(f"sampling_rate: {rate!r} is not between 0 and 1")
    return AlwaysOff()


def _by_outcome(head: Sampler, settings: Settings) -> Sampler:
    return ByOutcome(head) if samples_by_outcome(head, settings) else head


def _adapt_sampler(sampler: object, settings: Settings) -> Sampler:
    """Return `sampler` as a `Sampler`, adapting an OpenTelemetry SDK sampler if necessary."""
    if callable(getattr(sampler, "decide", None)):
        return cast("Sampler", sampler)
    if callable(getattr(sampler, "should_sample", None)):
        from zerostate.telemetry.sampling.adapters import (  # noqa: PLC0415  # loads the SDK
            FromSdk,
        )

        return FromSdk(cast("Any", sampler))
    settings.problems.append(
        f"sampler: {sampler!r} is not a zerostate or OpenTelemetry SDK sampler"
    )
    return AlwaysOff()


def _limits(limits: SpanLimits | None, settings: Settings) -> SpanLimits:
    if limits is not None:
        return limits
    return settings.build(SpanLimits.from_environ, settings.environ, _LIMITS)[0]


def _check(effective: EffectiveConfig, problems: list[str]) -> None:
    batch = effective.batch
    if batch.max_queue_spans is not None and batch.max_queue_spans < 1:
        problems.append(
            f"batch.max_queue_spans: must be >= 1, got {batch.max_queue_spans}"
        )
    if batch.max_queue_spans is None:
        if batch.max_batch_spans < 1:
            problems.append(
                f"batch.max_batch_spans: must be >= 1, got {batch.max_batch_spans}"
            )
    elif not 1 <= batch.max_batch_spans <= batch.max_queue_spans:
        problems.append(
            f"batch.max_batch_spans: {batch.max_batch_spans} is not between 1 and"
            f" max_queue_spans ({batch.max_queue_spans})"
        )
    if not 0 < batch.delay_s <= MAX_DELAY_S:
        problems.append(
            f"batch.delay_s: must be > 0 and <= {MAX_DELAY_S:g}, got {batch.delay_s}"
        )
    if batch.max_queue_bytes < MIN_QUEUE_BYTES:
        problems.append(
            f"batch.max_queue_bytes: must be >= {MIN_QUEUE_BYTES}, got {batch.max_queue_bytes}"
        )
    if effective.protocol not in PROTOCOLS:
        problems.append(f"protocol: {effective.protocol!r} is not one of {PROTOCOLS}")
    if effective.compression not in COMPRESSIONS:
        problems.append(
            f"compression: {effective.compression!r} is not one of {COMPRESSIONS}"
        )
