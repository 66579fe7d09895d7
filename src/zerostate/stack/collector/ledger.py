"""The collector's books: what became of every span that came in."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from zerostate.stack.otlp import SignalName
from zerostate.stack.pipelines.stats import PipelineAccount

DropReason = Literal["malformed_ids", "store_unavailable", "cancelled", "internal"]
"""Why spans of a request that could be read were not stored. Beside these there are the names
of components that left spans out on purpose, and the reasons that pipelines have."""

Transport = Literal["grpc", "http"]
"""What brought a request."""

Source = tuple[str, Transport]
"""Where a request came in: a receiver's name, and the transport."""

RefusalReason = Literal[
    "malformed",
    "too_large",
    "too_slow",
    "unsupported_media_type",
    "unauthorized",
    "busy",
    "disconnected",
    "store_unavailable",
]
"""Why a request was refused unread, so that nobody knows how many spans were in it."""


@dataclass(slots=True)
class Ledger:
    """Spans and requests since the start of the process.

    At any moment ``received = stored + queued + sum(dropped)``, in spans.

    Attributes:
        stored_spans: Those that the writer took. Behind pipelines, their accounts tell more.
        accepted_spans: Those of requests that were answered with success, by source.
        refused_spans: Those that their senders were asked to send again, likewise.
        repeated_requests: Requests that came again after they were taken, because their
            senders had seen no answer. Nothing else counts them.
        pipelines: The accounts of the pipelines that the writer is; none if it is a store.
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
        """Enter spans that came in and wait to be stored."""
        self.received_spans += span_count
        self.queued_spans += span_count

    def store(self, span_count: int) -> None:
        """Enter waiting spans as stored."""
        self.queued_spans -= span_count
        self.stored_spans += span_count

    def drop_queued(self, reason: DropReason, span_count: int) -> None:
        """Enter waiting spans as dropped."""
        self.queued_spans -= span_count
        self.dropped_spans[reason] += span_count

    def drop(self, reason: DropReason, span_count: int) -> None:
        """Enter spans that came in and were dropped at once."""
        self.received_spans += span_count
        if span_count:
            self.dropped_spans[reason] += span_count

    def refuse(self, reason: RefusalReason) -> None:
        """Enter a request that was refused."""
        self.refused_requests[reason] += 1

    def store_logs(self, record_count: int) -> None:
        """Enter log records that came in and are stored."""
        self.stored_logs += record_count

    def leave_unstored(self, signal: SignalName, item_count: int) -> None:
        """Enter data points or log records that came in and are not stored."""
        self.unstored_items[signal] += item_count

    def is_balanced(self) -> bool:
        """Return whether every span is accounted for."""
        accounted = self.stored_spans + self.queued_spans + self.dropped_spans.total()
        return self.received_spans == accounted and all(
            one.is_balanced() for one in self.pipelines
        )

    def to_json(self) -> dict[str, object]:
        """Return the books as the API shows them.

        Pipelines count that lead to the store, or all if none does; with several, a span counts
        once for each of them. Those that were sampled out count as dropped, too.
        """
        received, stored = self.received_spans, self.stored_spans
        queued, dropped = self.queued_spans, Counter(self.dropped_spans)
        sampled_out = Counter[str]()
        if self.pipelines:
            received -= stored
            stored = 0
        storing = [one for one in self.pipelines if one.is_storing]
        for one in storing or self.pipelines:
            received += one.received
            stored += one.passed
            queued += one.queued
            dropped += one.sampled_out + one.dropped
            sampled_out += one.sampled_out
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
