"""The evidence that a change has ended, given the share of observations that it affects.

An alarm may rest on a few failures, whose share is far from the true one. The share of failed
or rejected requests is therefore estimated from the whole change so far. Other changes keep the
share of their alarm: a busy host delays some requests long after a fault, and an estimate that
included them would keep the change open.

About 6 successes end a total outage, and about 30 a fault of every fourth request.
Failures also end if the service responds at a new address; see `replacements`.
"""

import math

from zerostate.trace_analysis.incidents.detector.records import Change, Progress
from zerostate.trace_analysis.incidents.measure.tracks import min_rise
from zerostate.trace_analysis.incidents.shared.thresholds import MAX_PAUSE_CHANCE


def odds_of(share: float, usual: float, least_rise: float) -> tuple[float, float]:
    """Return the log-likelihood ratios of an abnormal and of a normal observation.

    They compare the `usual` share of abnormal observations with one that is halfway to
    `share`, because a fault's severity varies.
    """
    rise = max(share - usual, (1 - usual) * min(share, least_rise))
    return math.log1p(rise / 2 / usual), math.log1p(-rise / 2 / (1 - usual))


def current_odds(change: Change, progress: Progress) -> tuple[float, float]:
    """Return a change's log-likelihood ratios at `progress`, per unit of sampling weight."""
    if not change.updates_share:
        return change.odds
    share = _share(change, progress)
    least_rise = min_rise(change.track, change.step_s)
    abnormal, normal = odds_of(
        share, usual_share_of(change.odds, change.unit_weight), least_rise
    )
    return abnormal / change.unit_weight, normal / change.unit_weight


def has_recovered(change: Change, progress: Progress) -> bool:
    """Return whether the observations after `progress.last_s` show that a change has ended."""
    if not change.updates_share:
        return progress.recovery >= change.recovery
    abnormal_odds, normal_odds = current_odds(change, progress)
    # Each later failure cancels the successes that have as much evidence.
    cancelled = progress.later_weight * abnormal_odds / -normal_odds
    pause = (progress.later_normal_weight - cancelled) / change.unit_weight
    abnormal = max(1, progress.weight / change.unit_weight)
    return pause >= _unlikely_pause(abnormal, _share(change, progress))


def _share(change: Change, progress: Progress) -> float:
    """Return the share of abnormal observations in a change, or in its start if that is lower.

    A fault that has worsened may return to its first severity.
    """
    return min(
        each.weight / (each.weight + each.normal_weight)
        for each in (change.checkpoints[0], progress)
    )


def usual_share_of(odds: tuple[float, float], unit_weight: float = 1) -> float:
    """Return the share of abnormal observations in the baseline, by inverting `odds_of`."""
    gain, loss = (abs(math.expm1(each * unit_weight)) for each in odds)
    return loss / (gain + loss)


def _unlikely_pause(abnormal: float, share: float) -> float:
    """Return the number of consecutive normal observations that a lasting change rarely has.

    With Jeffreys' prior for the share, the chance of `m` of them is at most
    ``(1 + m / scale) ** -(abnormal + 0.5)``. A pause can follow every abnormal observation, so
    that chance is multiplied by their number.
    """
    normal = abnormal / share - abnormal
    scale = normal + (abnormal + 0.5) / 2
    return scale * math.expm1(math.log(abnormal / MAX_PAUSE_CHANCE) / (abnormal + 0.5))
