"""The telemetry and the decisions from which incidents are evaluated."""

from collections.abc import Callable
from dataclasses import dataclass

from zerostate.stack.diagnosis.evidence import EvidenceReader
from zerostate.stack.running import RunningSpans
from zerostate.stack.store import LogReader
from zerostate.stack.store.capabilities.analysis import Analysis
from zerostate.stack.store.capabilities.span_samples import SpanSamples
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.triage.store import TriageStore


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """The inputs of the evaluator.

    Attributes:
        arrivals: Returns a value that changes when log records or data points are stored, or
            None if other processes store them too.
    """

    samples: SpanSamples
    analysis: Analysis
    triage: TriageStore
    logs: LogReader | None = None
    metrics: MetricStore | None = None
    running: RunningSpans | None = None
    arrivals: Callable[[], object] = lambda: None

    @property
    def evidence(self) -> EvidenceReader:
        return EvidenceReader(self.analysis, self.logs, self.metrics)
