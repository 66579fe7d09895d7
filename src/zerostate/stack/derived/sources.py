"""The telemetry and the decisions from which incidents are evaluated."""

from dataclasses import dataclass, field
from typing import NamedTuple, Self

from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.running import RunningSpans
from zerostate.stack.store import DurableStore, LogReader
from zerostate.stack.store.capabilities.analysis import Analysis
from zerostate.stack.store.capabilities.journal import Journal
from zerostate.stack.store.capabilities.span_samples import SpanSamples
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.triage.store import TriageStore


class Journals(NamedTuple):
    spans: Journal
    logs: Journal
    metrics: Journal

    @classmethod
    def of(cls, store: DurableStore) -> Self:
        return cls(store.journal, store.logs.journal, store.metric_segments.journal)


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """The inputs of the evaluator.

    Attributes:
        journals: Those of the store, or None if other processes write to it too.
        rejections_s: The periods in which exports were rejected due to overload, oldest first.
        rates: The sampling that the spans do not record, as the evaluator has inferred it.
    """

    samples: SpanSamples
    analysis: Analysis
    triage: TriageStore
    logs: LogReader | None = None
    metrics: MetricStore | None = None
    running: RunningSpans | None = None
    journals: Journals | None = None
    rejections_s: list[tuple[float, float]] = field(default_factory=list)
    rates: InferredRates = field(default_factory=InferredRates)

    def arrivals(self) -> object:
        """Return a value that changes with the logs and the metrics, or None if it is unknown."""
        journals = self.journals
        return journals and (journals.logs.version, journals.metrics.version)
