"""The time range that one pass of detection evaluates."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from zerostate.trace_analysis.incidents.detector.records import Change, History
from zerostate.trace_analysis.incidents.detector.traffic import Traffic
from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.incidents.measure.summaries import Summary
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.incidents.shared.thresholds import LOOKBACK_STEPS


@dataclass(frozen=True, kw_only=True)
class StepBatch:
    """Consecutive time steps of one length, such as 10 s, that detection evaluates in one pass.

    They run from `since_s`, the start of a step, until `until_s`.

    Attributes:
        finer: The changes that finer resolutions found. Their steps are skipped.
        accepted: The times at which operators accepted changes, by `track_hash` their track.
        obsolete_steps: The steps whose summaries may have other outcomes and operation
            names than this version would give the same requests.
    """

    step_s: int
    since_s: int
    until_s: float
    history: History
    finer: Sequence[Change] = ()
    accepted: Mapping[str, Sequence[float]]
    obsolete_steps: Sequence[int] = ()
    problems: Problems = field(default_factory=Problems)

    @property
    def first_s(self) -> int:
        return self.since_s - LOOKBACK_STEPS * self.step_s

    @cached_property
    def summary(self) -> Summary:
        """The histograms of these steps, and of the earlier ones with which they are compared."""
        summary = self.history.summary(self.step_s, self.first_s, self.until_s)
        return summary.since(self.first_s, self.until_s)

    @cached_property
    def codes(self) -> dict[Series, int]:
        return {each: code for code, each in enumerate(self.summary.series)}

    @cached_property
    def traffic(self) -> Traffic:
        return Traffic(self.summary)
