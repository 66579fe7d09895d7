"""User-facing configuration of the telemetry library.

Arguments take precedence over ``OTEL_*`` variables, which take precedence over defaults.
None means unset. `zerostate.telemetry.settings.effective` resolves and validates the values: an
invalid argument is an error, while an invalid variable is ignored with a warning.
"""

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from zerostate.telemetry.export import DestinationConfig
    from zerostate.telemetry.recorder.limits import SpanLimits
    from zerostate.telemetry.sampling import Sampler
    from zerostate.telemetry.sanitising import SanitiseConfig

Protocol = Literal["http/protobuf", "http/json", "grpc"]
"""OTLP transport (OTEL_EXPORTER_OTLP_PROTOCOL)."""

Compression = Literal["none", "gzip", "zstd"]
"""Compression of export requests (OTEL_EXPORTER_OTLP_COMPRESSION)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BatchConfig:
    """Batching settings for finished spans."""

    max_queue_spans: int | None = None
    """Maximum number of spans that await encoding. By default, `max_queue_bytes` limits them.

    When the queue is full, new spans are dropped and counted (OTEL_BSP_MAX_QUEUE_SIZE).
    """

    max_batch_spans: int = 512
    """Spans per export, at most `max_queue_spans` (OTEL_BSP_MAX_EXPORT_BATCH_SIZE)."""

    delay_s: float = 5.0
    """Maximum delay before a partial batch is sent, in seconds
    (OTEL_BSP_SCHEDULE_DELAY, which is in milliseconds).
    """

    max_queue_bytes: int = 32 << 20
    """Maximum size of encoded batches awaiting delivery, at least 64 KiB. Beyond it,
    batches are spooled, or dropped and counted. A burst of spans that await encoding may
    take as much memory again. Log records have separate queues of these sizes.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class TelemetryConfig:
    """Tracing configuration of a process."""

    service_name: str | None = None
    """Value of ``service.name`` (OTEL_SERVICE_NAME). The default is
    ``unknown_service:python``."""

    service_version: str | None = None
    """Value of ``service.version``."""

    otlp_endpoint: str | None = None
    """``host:port`` or a base URL; for HTTP ``/v1/traces`` is appended
    (OTEL_EXPORTER_OTLP_ENDPOINT). OTEL_EXPORTER_OTLP_TRACES_ENDPOINT is used as is.
    gRPC also accepts targets such as ``dns:///host:port``. A gRPC endpoint without
    ``http://`` or ``https://`` is encrypted unless it is local or
    OTEL_EXPORTER_OTLP_INSECURE is true."""

    jaeger_ui: str | None = None
    """Base URL of the trace viewer, used by ``handle.trace_url``."""

    enabled: bool | None = None
    """If False, nothing is recorded but context is still propagated (OTEL_SDK_DISABLED)."""

    exports: bool = True
    """If False, spans are recorded but not sent to the default destination, as with
    OTEL_TRACES_EXPORTER=none."""

    sampling_rate: float | None = None
    """Fraction of root traces to export, from 0 to 1 (the default).

    Child spans follow their parent's decision (OTEL_TRACES_SAMPLER,
    OTEL_TRACES_SAMPLER_ARG). Between 0 and 1, failed, rejected and slow work is exported too.
    """

    sampler: "Sampler | None" = None
    """Custom sampler, which alone decides; mutually exclusive with `sampling_rate`."""

    protocol: Protocol | None = None
    """``http/protobuf``, ``http/json`` or ``grpc`` (OTEL_EXPORTER_OTLP_PROTOCOL). The
    default is ``grpc`` for endpoints with port 4317 and no path, otherwise
    ``http/protobuf``."""

    headers: Mapping[str, str] | None = None
    """Headers sent with every export request (OTEL_EXPORTER_OTLP_HEADERS)."""

    compression: Compression | None = None
    """``none`` (the default), ``gzip`` or ``zstd`` (OTEL_EXPORTER_OTLP_COMPRESSION)."""

    timeout_s: float | None = None
    """Timeout of one export request, in seconds; 10 by default.

    Set by OTEL_EXPORTER_OTLP_TIMEOUT, or OTEL_BSP_EXPORT_TIMEOUT if that is shorter;
    both are in milliseconds, and 0 means ten minutes.
    """

    ca_file: Path | None = None
    """CA certificates for verifying the endpoint (OTEL_EXPORTER_OTLP_CERTIFICATE)."""

    client_certificate_file: Path | None = None
    """Client certificate for mutual TLS (OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE)."""

    client_key_file: Path | None = None
    """Private key of the client certificate (OTEL_EXPORTER_OTLP_CLIENT_KEY)."""

    spool_dir: Path | None = None
    """Directory that buffers batches which would otherwise be dropped; they survive a
    restart (ZEROSTATE_SPOOL_DIR). None disables the spool.
    """

    destinations: "tuple[DestinationConfig, ...] | None" = None
    """Destinations that replace the endpoint, such as a vendor or a file.

    By default spans go to the endpoint configured above, or to the exporter named by
    OTEL_TRACES_EXPORTER: ``console``, ``otlp/stdout`` or ``none``.
    """

    more_destinations: "tuple[DestinationConfig, ...]" = ()
    """Destinations in addition to the endpoint: another endpoint, a vendor or a file."""

    running_spans: bool | None = None
    """Whether to report spans that have been open for 2 seconds, as OTLP log records
    (ZEROSTATE_RUNNING_SPANS). By default they are reported only to destinations that
    identify themselves as a ZeroState stack.
    """

    stack_sampling: bool | None = None
    """Whether to sample the stacks of spans that run for more than 50 ms
    (ZEROSTATE_STACK_SAMPLING). Off by default, except under ``zerostate run``.
    It also adds the application's line to each client and producer span.
    """

    pool_propagation: bool | None = None
    """Whether jobs in thread and process pools continue the trace of their submitter
    (ZEROSTATE_POOL_PROPAGATION). On by default.
    """

    batch: BatchConfig | None = None
    """Batching settings; None uses OTEL_BSP_* and their defaults."""

    limits: "SpanLimits | None" = None
    """Per-span limits; None uses OTEL_*_LIMIT and their defaults."""

    sanitising: "SanitiseConfig | None" = None
    """Redaction applied before export; None redacts known secret patterns."""

    resource_attributes: Mapping[str, str] = field(default_factory=dict)
    """Resource attributes in addition to OTEL_RESOURCE_ATTRIBUTES."""

    logger: logging.Logger | None = None
    """Logger for the library's own diagnostics; defaults to ``zerostate.telemetry``."""
