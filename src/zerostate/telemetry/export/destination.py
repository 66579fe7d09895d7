"""Configuration of an export destination and its spool."""

import re
from dataclasses import dataclass, field
from typing import Final

from zerostate.errors import ConfigError
from zerostate.telemetry.export.batch import Target
from zerostate.telemetry.export.durations import is_positive_seconds
from zerostate.telemetry.export.retry import RetryConfig

DEFAULT_MAX_PENDING_BYTES: Final = 32 * 1024 * 1024
"""Memory limit per destination: about 150,000 typical spans of 218 bytes, or 30 s at
5,000 spans per second.
"""

DEFAULT_MAX_REQUEST_BYTES: Final = 3_000_000
"""Maximum uncompressed request size.

Fits common receivers: gRPC defaults to 4 MiB and Datadog accepts 3.2 MB.
"""

DEFAULT_TIMEOUT_S: Final = 10.0
"""Timeout of one attempt; the default of OTEL_EXPORTER_OTLP_TIMEOUT."""

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")


@dataclass(frozen=True, slots=True, kw_only=True)
class SpoolConfig:
    """Disk buffer for batches that would otherwise be dropped."""

    directory: str
    """Created if missing, with owner-only permissions.

    Processes may share it: each locks its own subdirectory and adopts batches left by
    dead processes.
    """

    max_bytes: int = 256 * 1024 * 1024
    """Size limit per destination and process; the oldest batches are evicted first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DestinationConfig:
    """A destination that receives every span."""

    target: Target
    """`HttpTarget`, `GrpcTarget`, `FileTarget` or a custom `Target`."""

    name: str = "otlp"
    """Name used in statistics and the spool: letters, digits, ``-`` and ``_``."""

    timeout_s: float = DEFAULT_TIMEOUT_S
    """Timeout of one attempt, capped at `MAX_WAIT_S`."""

    retry: RetryConfig = field(default_factory=RetryConfig)

    max_pending_bytes: int = DEFAULT_MAX_PENDING_BYTES
    """Memory limit for encoded batches; beyond it, new batches are spooled or dropped."""

    max_request_bytes: int = DEFAULT_MAX_REQUEST_BYTES
    """Maximum request size; larger batches are split.

    Spans are encoded once, so the smallest limit of all destinations applies.
    """

    spool: SpoolConfig | None = None
    """Disk spool settings. If None, undeliverable spans are dropped and counted."""

    def __post_init__(self) -> None:
        problems = []
        if not _NAME.fullmatch(self.name):
            problems.append(
                f"name: must be 1 to 64 letters, digits, - or _, got {self.name!r}"
            )
        if not is_positive_seconds(self.timeout_s):
            problems.append(f"timeout_s: must be > 0, got {self.timeout_s}")
        if self.max_request_bytes < 1:
            problems.append(
                f"max_request_bytes: must be >= 1, got {self.max_request_bytes}"
            )
        if self.max_pending_bytes < self.max_request_bytes:
            problems.append(
                "max_pending_bytes: must be >= max_request_bytes"
                f" ({self.max_request_bytes}), got {self.max_pending_bytes}"
            )
        if self.spool is not None and self.spool.max_bytes < self.max_request_bytes:
            problems.append(
                "spool.max_bytes: must be >= max_request_bytes"
                f" ({self.max_request_bytes}), got {self.spool.max_bytes}"
            )
        if problems:
            raise ConfigError(*problems)
