"""Counters for the outcome of every received span and request."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from zerostate.stack.otlp import SignalName
from zerostate.stack.pipelines.stats import PipelineAccount

DropReason = Literal[
    "malformed_ids", "deleted", "store_unavailable", "cancelled", "internal"
]
"""Reason why decoded spans were not stored.

Pipelines add further reasons, including the names of components that drop spans
deliberately.
"""

Transport = Literal["grpc", "http"]

Source = tuple[str, Transport]
"""A receiver name and a transport."""

RefusalReason = Literal[
    "malformed",
    "too_large",
    "too_slow",
    "unsupported_media_type",
    "unauthorized",
    "busy",
    "disconnected",
    "too_large_or_disconnected",
    "unsupported_compression_or_cancelled",
    "store_unavailable",
]
"""Reason why a request was rejected before its spans could be counted."""


@dataclass(slots=True)
class Ledger:
    """Span and request counters since process start.

    The span counts always satisfy ``received = stored + queued + sum(dropped)``.

    Attributes:
        stored_spans: Spans that the writer accepted. See `pipelines` for their later
            outcome.
        accepted_spans: Spans in successful requests, by source.
        refused_spans: Spans in requests that failed with a retryable error, by source.
        repeated_requests: Retries of requests that were already accepted. They are
            excluded from all other counters.
        pipelines: Per-pipeline counters; empty if the writer is a store.
    """

    received_spans: int = 0
    stored_spans: int = 0
    queued_spans: int = 0
    dropped_spans: Counter[str] = field(default_factory=Counter)
    refused_requests: Counter[RefusalReason] = field(default_factory=Counter)
    unstored_items: Counter[SignalName] = field(default_factory=Counter)
    accepted_spans: Counter[Source] = field(default_factory=Counter)
    refused_spans: Counter[Source] = field(default_factory=Counter)
    stored_logs: int = 0
    repeated_requests: int = 0
    pipelines: Sequence[PipelineAccount] = ()

    def queue(self, span_count: int) -> None:
        self.received_spans += span_count
        self.queued_spans += span_count

    def store(self, span_count: int) -> None:
        self.queued_spans -= span_count
        self.stored_spans += span_count

    def drop_queued(self, reason: DropReason, span_count: int) -> None:
        self.queued_spans -= span_count
        self.dropped_spans[reason] += span_count

    def drop(self, reason: DropReason, span_count: int) -> None:
        self.received_spans += span_count
        if span_count:
            self.dropped_spans[reason] += span_count

    def refuse(self, reason: RefusalReason) -> None:
        self.refused_requests[reason] += 1

    def store_logs(self, record_count: int) -> None:
        self.stored_logs += record_count

    def leave_unstored(self, signal: SignalName, item_count: int) -> None:
        """Count data points or log records that were received and discarded."""
        self.unstored_items[signal] += item_count

    def is_balanced(self) -> bool:
        accounted = self.stored_spans + self.queued_spans + self.dropped_spans.total()
        return self.received_spans == accounted and all(
            pipeline.is_balanced() for pipeline in self.pipelines
        )

    def to_json(self) -> dict[str, object]:
        """Return the counters in the format of the HTTP API.

        Only pipelines that export to the store are included, or all pipelines if none
        does. A span counts once per pipeline. Sampled-out spans also count as dropped.
        """
        received, stored = self.received_spans, self.stored_spans
        queued, dropped = self.queued_spans, Counter(self.dropped_spans)
        sampled_out = Counter[str]()
        if self.pipelines:
            received -= stored
            stored = 0
        storing = [pipeline for pipeline in self.pipelines if pipeline.is_storing]
        for pipeline in storing or self.pipelines:
            received += pipeline.received
            stored += pipeline.passed
            queued += pipeline.queued
            dropped += pipeline.sampled_out + pipeline.dropped
            sampled_out += pipeline.sampled_out
        return {
            "receivedSpans": received,
            "storedSpans": stored,
            "queuedSpans": queued,
            "droppedSpans": dict(dropped),
            "sampledOutSpans": dict(sampled_out),
            "refusedRequests": dict(self.refused_requests),
            "repeatedRequests": self.repeated_requests,
            "unstoredItems": dict(self.unstored_items),
            "storedLogs": self.stored_logs,
            "balanced": self.is_balanced(),
        }
