"""The records of a diagnosis: detected changes with their progress, holds and reasons."""

import hashlib
import math
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final, NamedTuple, Protocol, Self

from zerostate._base.caches import memoise
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import Summary
from zerostate.trace_analysis.incidents.measure.tracks import Track
from zerostate.trace_analysis.incidents.shared.facts import Fact, Statement, fact

IGNORED: Final = 255
"""The limit of a series whose observations say nothing about a change."""

CHECKPOINT_STEPS: Final = 60
"""The distance of checkpoints. It is below `LOOKBACK_STEPS`, so a replay has their cells."""

_HASH_CACHE_BYTES: Final = 4 * 10**6
"""Enough for the hashes of 4,000 tracks, which every round needs several times."""


class Status(StrEnum):
    ONGOING = "ongoing"
    RECOVERED = "recovered"
    ADOPTED = "became_baseline"
    NO_DATA = "no_data"


class EvidenceQuery(NamedTuple):
    """A search of ``traces``, ``logs`` or ``metrics``: TraceQL, words or a metric's name.

    Attributes:
        parameters: Further parameters of the route; an empty value omits one.
        statistic: The statistic of a chart from which the evidence is computed.
    """

    signal: str
    text: str
    service: str = ""
    period_s: tuple[float, float] = (0, 0)
    parameters: tuple[tuple[str, str], ...] = ()
    statistic: str = ""


class Hold(NamedTuple):
    """The prediction that an anomaly, such as a nightly pause, is harmless and need not be reported.

    Attributes:
        until_s: The change becomes an incident if it lasts longer.
        is_final: Whether it becomes normal instead, if the rule still applies. It is shown for a day.
        is_listed: Whether it is listed as an incident meanwhile, without a notification.
    """

    rule: str
    reason: Fact
    until_s: float
    is_final: bool = False
    is_listed: bool = False


class Reason(NamedTuple):
    """A statement of why requests were slow or failed, with its evidence and a query that shows it.

    Attributes:
        proof: The figures that support the claim.
        is_stated: Whether the rest of the summary already says it.
        cause: The service or dependency that it shows to be at fault, if that is another one.
    """

    kind: str
    claim: Statement
    proof: Statement
    query: EvidenceQuery
    is_stated: bool = False
    cause: str = ""

    @property
    def text(self) -> str:
        return str(self.claim)

    @property
    def evidence(self) -> str:
        return str(self.proof)

    def value(self, name: str) -> str:
        """Return a named field of the reason's statement, such as ``error``, or '' if it has none."""
        return (
            "" if isinstance(self.claim, str) else str(self.claim.values.get(name, ""))
        )

    @property
    def fact(self) -> Fact:
        return fact("reason", claim=self.claim, proof=self.proof)


class History(Protocol):
    def summary(self, step_s: int, first_s: float, end_s: float) -> Summary:
        """Return the histograms with steps of `step_s` for a time range, possibly with adjacent ones."""


class Progress(NamedTuple):
    """A snapshot of a detected change at `at_s`: how long it has lasted, and whether it ended.

    Attributes:
        last_s: The start of the last observation that belongs to the change.
        end_s: The end of those observations.
        seen_s: The start of the latest observation, abnormal or not.
        weight: The sampling weight of the abnormal observations up to `last_s`.
        later_weight: That of later ones, which count if the change turns out to continue.
        recovery: The log-likelihood ratio that the change ended at `last_s`.
        recent_s: The mean time of the latest abnormal observations.
        worsening: The log-likelihood ratio that far more requests fail than at first.
        normal_weight: The sampling weight of the normal observations up to `last_s`.
        later_normal_weight: That of later ones.
    """

    at_s: float
    last_s: float
    end_s: float
    seen_s: float
    weight: float = 0
    later_weight: float = 0
    recovery: float = 0
    recent_s: float = 0
    status: Status = Status.ONGOING
    worsening: float = 0
    normal_weight: float = 0
    later_normal_weight: float = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A time in which one tested quantity, such as a route's latency, differs from its healthy past.

    That past, the baseline, is not updated meanwhile, so the fault cannot become part of it.

    Attributes:
        alarm_s: The start of the step in which the evidence became sufficient.
        level: The lowest abnormal level, for the series that are not in `limits`.
        odds: The log-likelihood ratios of an abnormal and a normal unit of weight, at the alarm.
        unit_weight: The mean sampling weight of the abnormal observations at the alarm.
        recovery: The evidence of health that ends the change, unless `updates_share` is set.
        updates_share: Whether recovery is judged by the share in the whole change so far.
        baseline: Its histogram, as rows of `CELL`, covering `baseline_s`.
        usual_gap_s: The usual time between observations.
        share: The share of abnormal observations at the alarm.
        checkpoints: The progress at the alarm, at intervals, and at present.
        wait_s: How long requests had to be missing for the alarm.
        state: With `Track.symptom`, the predicate of its summary, such as ``slow``.
        description: With `Track.symptom`, the clause that follows the duration.
        witness: Up to format 4, how detection judged the change. It is empty since.
        is_expired: Whether it has ended and lost its summaries, so that it is never replayed.
        is_nested: Whether its baseline is a milder change of its track, which goes on.
        traced_calls: For failed calls to an address, the series in which a traced service
            responded there.
    """

    track: Track
    step_s: int
    start_s: float
    alarm_s: float
    checkpoints: tuple[Progress, ...]
    usual_gap_s: float
    level: int = IGNORED
    limits: tuple[tuple[Series, int], ...] = ()
    odds: tuple[float, float] = (0, 0)
    unit_weight: float = 1
    recovery: float = 0
    updates_share: bool = False
    baseline: bytes = b""
    baseline_s: float = 0
    is_sampled: bool = False
    share: float = 1
    wait_s: float = 0
    state: str = ""
    description: Fact | None = field(default=None, hash=False)
    witness: str = ""
    is_expired: bool = False
    is_nested: bool = False
    traced_calls: tuple[Series, ...] = ()

    @property
    def key(self) -> str:
        return change_key(self.track, self.step_s, self.alarm_s)

    @property
    def progress(self) -> Progress:
        return self.checkpoints[-1]

    @property
    def is_open(self) -> bool:
        return self.progress.status is Status.ONGOING

    @property
    def closed_s(self) -> float:
        """The time at which detection found the change to be over, or infinity if it is ongoing."""
        return math.inf if self.is_open else self.progress.at_s

    @property
    def is_secondary(self) -> bool:
        """Whether the change shows harm without locating it, such as slow requests or logged errors.

        Such a change usually accompanies one that names the subsystem, such as slow database calls.
        """
        signals = Signal.REQUEST, Signal.UNFINISHED, Signal.LOG
        return self.track.series.signal in signals or bool(self.track.symptom)

    def continued(self, later: list[Progress]) -> Self:
        """Return the change with `later` progress, retaining one checkpoint per `CHECKPOINT_STEPS`."""
        length_s = self.step_s * CHECKPOINT_STEPS
        kept = {
            math.ceil(each.at_s / length_s): each
            for each in (*self.checkpoints[1:], *later)
        }
        return replace(self, checkpoints=(self.checkpoints[0], *kept.values()))

    def rewound(self, until_s: float) -> Self | None:
        """Return the change as it was last saved by the time `until_s`, or None if not yet detected."""
        if self.progress.at_s <= until_s:
            return self
        kept = tuple(each for each in self.checkpoints if each.at_s <= until_s)
        return replace(self, checkpoints=kept) if kept else None


def change_key(track: Track, step_s: int, alarm_s: float) -> str:
    return f"{track_hash(track)}-{step_s}-{alarm_s:.0f}"


@memoise(_HASH_CACHE_BYTES)
def track_hash(track: Track) -> str:
    """Return an id for a tested quantity that does not reveal its service or operation names."""
    text = "\0".join((*track.series, track.effect, f"{track.is_pooled}{track.symptom}"))
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=8).hexdigest()
