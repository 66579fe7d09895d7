"""Immutable snapshots of the span ledger."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final


class DropReason(StrEnum):
    """Reason why a span was not exported. A closed set, used as a metric label."""

    QUEUE_FULL = "queue_full"
    """The span queue was full (OpenTelemetry's standard value)."""
    BYTES_FULL = "bytes_full"
    """The destination's memory limit for encoded batches was reached."""
    ENCODING = "encoding"
    """The span could not be encoded."""
    TOO_LARGE = "too_large"
    """A single span exceeds the maximum request size."""
    REJECTED = "rejected"
    """The receiver accepted the batch but rejected this span (OTLP partial success)."""
    REFUSED = "refused"
    """The receiver rejected the batch with a permanent error."""
    GAVE_UP = "gave_up"
    """Retries were exhausted."""
    SPOOL_FULL = "spool_full"
    """The batch was evicted from a full spool."""
    SPOOL_CORRUPT = "spool_corrupt"
    """The spool file was corrupt and has been quarantined, or it was deleted externally."""
    SHUTDOWN = "shutdown"
    """Tracing shut down before the span could be exported."""
    NOT_SAMPLED = "not_sampled"
    """The span was recorded for processors but not sampled for export."""
    INTERNAL = "internal"
    """An internal error occurred and was logged."""


DURATION_BOUNDS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
"""Upper bucket bounds of the export duration histogram, excluding the overflow bucket."""


@dataclass(frozen=True, slots=True)
class Histogram:
    bounds: tuple[float, ...]
    counts: tuple[int, ...]
    """One count per bound, plus the overflow bucket."""
    sum: float

    @property
    def count(self) -> int:
        return sum(self.counts)


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveredSnapshot:
    """Counts of spans recovered from an earlier process's spool.

    ``found == exported + waiting + sum(dropped.values())``.
    """

    found: int = 0
    exported: int = 0
    waiting: int = 0
    dropped: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class DestinationSnapshot:
    """Outcomes of this process's spans at one destination.

    ``ended == exported + queued + spooled + sum(dropped.values())``, with `ended` of
    the `LedgerSnapshot`.
    """

    exported: int
    """Spans accepted by the receiver."""
    queued: int
    """Spans in memory: queued, being encoded or in flight."""
    spooled: int
    """Spans in the disk spool."""
    dropped: Mapping[str, int]
    """Dropped spans by `DropReason`; zero counts are omitted."""
    recovered: RecoveredSnapshot
    """Spans of earlier processes; not included in the other counts."""
    inflight: int
    """Spans being exported; a subset of `queued` and `spooled`."""
    pending_bytes: int
    """Encoded bytes in memory for this destination."""
    component_type: str
    """``otel.component.type`` of the exporter."""
    server_address: str
    server_port: int
    durations: Mapping[str, Histogram]
    """Export call durations in seconds, by ``error.type`` (empty on success)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerSnapshot:
    """Span counts by state and destination.

    The documented invariants hold whenever no thread is inside ``span.end()``;
    otherwise they can be off by the spans being ended.
    """

    started: int
    """Recording spans started, including those inherited across a fork."""
    live: int
    """Spans that are still open: ``started == ended + live``."""
    ended: int
    sampled_out: int
    """Spans that sampling has dropped; not included in the other counts. Those that
    wait for the outcome of their work are not counted yet."""
    discarded: int = 0
    """Spans deliberately discarded when they ended, such as those of a lost race to
    join a guild; not included in the other counts."""
    queue_spans: int
    """Ended spans waiting to be encoded."""
    queue_capacity: int
    encoding: int
    """Spans being encoded."""
    truncated_values: int = 0
    """Number of truncated values on exported spans, listed in ``zerostate.truncated``."""
    destinations: Mapping[str, DestinationSnapshot]

    def imbalance(self) -> dict[str, int]:
        """Return unaccounted spans by destination (negative if overcounted).

        The result is empty if all invariants hold.
        """
        missing = {}
        for name, stats in self.destinations.items():
            known = (
                stats.exported
                + stats.queued
                + stats.spooled
                + sum(stats.dropped.values())
            )
            if known != self.ended:
                missing[name] = self.ended - known
            recovered = stats.recovered
            accounted = (
                recovered.exported + recovered.waiting + sum(recovered.dropped.values())
            )
            if accounted != recovered.found:
                missing[f"{name} (recovered)"] = recovered.found - accounted
        return missing
