"""The greedy search for the fewest causes that explain all losses (added time and failures).

Each loss has several suspects. Starting with the largest loss, the search picks the suspect that
explains most of the concurrent impact on the same subsystem, and in a tie the most specific. If a
database is slow for two callers, it is blamed rather than a release of one of them, unless both
callers had a release.
"""

from collections.abc import Mapping, Sequence
from functools import partial

from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.measure.saturation import Meters
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.search.blame import Mechanism, SuspectedCause
from zerostate.trace_analysis.incidents.search.scene import Scene
from zerostate.trace_analysis.incidents.search.suspects import suspects_of
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import MINOR_RATIO

_Cause = tuple[str, Mechanism | None]
_Suspects = dict[_Cause, SuspectedCause]


def search(
    timeline: Timeline,
    losses: Sequence[Loss],
    meters: Meters,
    baseline: Timeline | None = None,
) -> dict[Loss, SuspectedCause]:
    """Return the most likely cause of each loss (added time or failures) in an environment."""
    scene = Scene(timeline, losses, meters, baseline)
    suspects = {loss: _by_cause(loss, own) for loss, own in suspects_of(scene).items()}
    chosen: dict[Loss, SuspectedCause] = {}
    for loss in scene.losses:
        others = [
            each
            for each in scene.concurrent(loss)
            if each.series.server == loss.series.server
            and not _is_side_effect(each.core, loss.core)
        ]
        covered = partial(_covered_impact, {each: suspects[each] for each in others})
        cause = _choose(loss, {each: covered(each) for each in suspects[loss]})
        # In the remainder, this loss supports no other cause.
        suspects[loss] = {cause: suspects[loss][cause]}
        leader = next(each for each in others if cause in suspects[each])
        chosen[loss] = suspects[loss][cause]
        if leader in chosen and chosen[leader].server != chosen[loss].server:
            chosen[loss] = chosen[leader]
    return chosen


@rule
def _choose(_loss: Loss, covered_impacts: dict[_Cause, float]) -> _Cause:
    """Return the cause that explains the most impact; the first wins a tie.

    `_loss` only labels the entry in the decision log.
    """
    return max(covered_impacts, key=covered_impacts.__getitem__)


@rule
def _is_side_effect(loss: Loss, other: Loss) -> bool:
    """Return whether the delay of `loss` is far below that of `other`, per request and per call."""
    delay_s, other_s = (
        each.delay_s / max(1, median(each.rows["calls"])) for each in (loss, other)
    )
    return loss.is_far_milder(other) and delay_s * MINOR_RATIO <= other_s


def _by_cause(loss: Loss, candidates: Sequence[SuspectedCause]) -> _Suspects:
    """Index a loss's suspects by subsystem and mechanism, to match them with those of other losses."""
    suspects: _Suspects = {}
    charged = loss.series.server
    for suspect in candidates:
        cause = suspect.server, suspect.mechanism
        if suspect.server == charged:
            # The mechanism only adds detail about the same subsystem.
            cause = charged, None
        elif suspect.mechanism is Mechanism.DEPLOYMENT:
            # The callers of a subsystem may have been released together.
            cause = charged, suspect.mechanism
        suspects.setdefault(cause, suspect)
    return suspects


def _covered_impact(suspects: Mapping[Loss, _Suspects], cause: _Cause) -> float:
    """Return the total impact on the calling services for which `cause` is a suspect.

    A service's delays and failures both count, even if only one of them has evidence for the cause.
    """
    users = {loss.series.service for loss, own in suspects.items() if cause in own}
    return sum(loss.impact for loss in suspects if loss.series.service in users)
