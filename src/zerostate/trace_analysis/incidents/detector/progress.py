"""The estimation of when a detected slowdown or outage started and ended, by cumulative sums."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.batch import StepBatch
from zerostate.trace_analysis.incidents.detector.materiality import Alarm
from zerostate.trace_analysis.incidents.detector.records import (
    IGNORED,
    Change,
    Progress,
    Status,
    track_hash,
)
from zerostate.trace_analysis.incidents.detector.recovery import (
    current_odds,
    has_recovered,
    odds_of,
    usual_share_of,
)
from zerostate.trace_analysis.incidents.detector.replacements import replacement_s
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.scales import MAX_LEVEL, Scale
from zerostate.trace_analysis.incidents.measure.statistics import medians, quantile
from zerostate.trace_analysis.incidents.measure.summaries import (
    CELL,
    Flag,
    has_flag,
    last_starts_s,
    merge_cells,
)
from zerostate.trace_analysis.incidents.measure.tracks import (
    OUTCOMES,
    Effect,
    min_rise,
    scale_of,
)
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.reading.columns.arrays import concatenate
from zerostate.trace_analysis.reading.columns.spans import Array

_MIN_LENGTH_S: Final = 1e-6


def abnormal_of(
    cells: Array, level: int, limits: Mapping[int, int]
) -> tuple[Array, Array]:
    """Return masks of the abnormal histogram cells, and of the cells whose series is not ignored.

    A cell is abnormal from the bucket `level` up, unless `limits` has another bucket for its
    series.
    """
    lowest = np.full(len(cells), level)
    for code, limit in limits.items():
        lowest[cells["series"] == code] = limit
    return cells["level"] >= lowest, lowest != IGNORED


def acceptance_s(change: Change, accepted: Mapping[str, Sequence[float]]) -> float:
    """Return the time at which an operator accepted a change as normal, or infinity."""
    times_s = accepted.get(track_hash(change.track), ())
    return min((each for each in times_s if each >= change.start_s), default=math.inf)


def with_acceptance(change: Change, accepted: Mapping[str, Sequence[float]]) -> Change:
    """Close a change that an operator accepted as normal, without waiting for the next evaluation."""
    if not change.is_open or (at_s := acceptance_s(change, accepted)) == math.inf:
        return change
    progress = change.progress._replace(status=Status.ADOPTED)
    if change.track.effect is Effect.SILENT:
        progress = progress._replace(last_s=at_s, end_s=at_s, seen_s=at_s)
    return change.continued([progress])


def ended(
    change: Change,
    resumed_s: float,
    proven_s: float,
    batch: StepBatch,
    adopted_s: float = math.inf,
) -> Change:
    """Close a silence or a drop in traffic if requests have resumed, or it was accepted as normal.

    Requests resumed at `resumed_s`, which was certain at `proven_s`. The change stays open if
    that lies after the steps in `batch`.
    """
    known_s = min(proven_s, adopted_s, acceptance_s(change, batch.accepted))
    if known_s >= batch.until_s:
        return change
    at_s = max(change.progress.at_s, (known_s // change.step_s + 1) * change.step_s)
    status = Status.RECOVERED if known_s == proven_s else Status.ADOPTED
    end_s = resumed_s if status is Status.RECOVERED else known_s
    return change.continued([Progress(at_s, end_s, end_s, end_s, status=status)])


def open_change(
    alarm: Alarm,
    limits: tuple[int, dict[int, int]],
    series: Sequence[Series],
    earliest_s: float,
) -> Change:
    """Create the record of a new anomaly, with its likeliest start after `earliest_s`."""
    track, step_s, _, window, abnormal, baseline, _, missing = alarm
    level, exceptions = limits
    cells = concatenate([baseline, window])
    is_window = np.arange(len(cells)) >= len(baseline)
    is_new = (
        cells["start_s"] // step_s > earliest_s // step_s if earliest_s > 0 else True
    )
    is_abnormal, is_known = abnormal_of(cells, level, exceptions)
    unit = (
        cells["weight"][is_abnormal & is_window].sum() / alarm.abnormal["count"].sum()
    )

    def locate(
        is_during: Array, is_before: Array
    ) -> tuple[float, float, tuple[float, float]]:
        """Return the change's most likely start, its share of abnormal observations, and its odds."""
        weights = cells["weight"].astype(float) * is_known / unit
        usual = (weights[is_before & is_abnormal].sum() + 0.5) / (
            weights[is_before].sum() + 1
        )
        share = weights[is_during & is_abnormal].sum() / weights[is_during].sum()
        odds = odds_of(share, usual, min_rise(track, step_s))
        # Within a step, the normal cells are taken to precede the abnormal ones.
        order = np.lexsort((cells["start_s"], is_abnormal, cells["start_s"] // step_s))[
            ::-1
        ]
        order = order[(is_new & is_known)[order]]
        order = order[is_abnormal[order].argmax() :]
        sums = np.cumsum(weights[order] * np.where(is_abnormal[order], *odds))
        return float(cells["start_s"][order[sums.argmax()]]), share, odds

    start_s, share, odds = locate(is_window, ~is_window)
    is_before = ~is_window & (cells["start_s"] < start_s // step_s * step_s)
    if cells["count"][is_before].sum() < thresholds.MIN_BASELINE:
        is_before = ~is_window
    if track.effect in (Effect.SLOW, Effect.MORE_CALLS) and not track.is_pooled:
        # The best evidence may be in the worst requests, but milder ones are affected too.
        scale, usual = (
            scale_of(track.series.signal, track.effect, step_s),
            cells[is_before],
        )
        middle, high = (
            quantile(usual["level"], usual["weight"], s) for s in (0.5, 0.99)
        )
        limit = scale.level(scale.limit(scale.value(middle + 0.5)))
        level = min(level, max(int(limit), int(high)) + 1)
        if track.effect is Effect.SLOW:
            level = max(level, _lowest_relevant_level(scale, middle, abnormal))
        is_abnormal = cells["level"] >= level
        start_s, share, odds = locate(last_starts_s(cells) >= start_s, is_before)

    # `follow` counts messages without a delivery as abnormal, although some may be usual.
    if missing:
        raised, usual_share = (
            missing + (1 - missing) * each for each in (share, usual_share_of(odds))
        )
        odds = odds_of(raised, usual_share, min_rise(track, step_s))
    usual = cells[is_before]
    baseline_s = float(last_starts_s(usual).max() - usual["start_s"].min())
    baseline_s = max(min(baseline_s, thresholds.BASELINE_STEPS * step_s), step_s)
    alarm_s = alarm.step_start_s
    named = sorted(exceptions, key=series.__getitem__)
    is_certain = share >= thresholds.CERTAIN_SHARE
    change = Change(
        track=track,
        step_s=step_s,
        start_s=start_s,
        alarm_s=alarm_s,
        checkpoints=(),
        usual_gap_s=baseline_s / int(usual["count"].sum()),
        level=level,
        limits=tuple((series[code], exceptions[code]) for code in named),
        odds=(odds[0] / float(unit), odds[1] / float(unit)),
        unit_weight=float(unit),
        updates_share=track.effect in OUTCOMES,
        recovery=thresholds.RECOVERY_EVIDENCE
        if is_certain
        else thresholds.PARTIAL_RECOVERY_EVIDENCE,
        baseline=_frozen(usual, named),
        baseline_s=baseline_s,
        is_sampled=bool(unit > 1),
        share=float(share),
    )
    is_healthy = is_known & ~is_abnormal & _can_show_health(change, cells)
    is_abnormal &= cells["start_s"] >= start_s
    ends_s = np.full(len(cells), alarm_s + step_s)
    [first] = _by_step(cells, ends_s, is_abnormal, is_healthy, start_s)
    first = first._replace(seen_s=float(last_starts_s(window).max()))
    return replace(change, checkpoints=(first,))


def _lowest_relevant_level(scale: Scale, usual_level: float, abnormal: Array) -> int:
    """Return the histogram bucket below which a delay is too small to belong to a slowdown.

    Such a delay is unnoticeable, and less than a quarter of the slowdown's median delay.
    """
    usual_s = float(scale.value(usual_level))
    added_s = quantile(abnormal["time_s"], abnormal["weight"]) - usual_s
    return int(scale.level(usual_s + min(thresholds.NOTICEABLE_S, added_s / 4)))


def _frozen(cells: Array, named: list[int]) -> bytes:
    """Serialise a baseline as one histogram without times, to be stored with its change.

    Series codes become indexes into `named`, or -1.
    """
    indexes = np.full(len(cells), -1)
    for index, code in enumerate(named):
        indexes[cells["series"] == code] = index
    cells["series"], cells["start_s"], cells["length_s"] = indexes, 0, 0
    return merge_cells(cells, 1).tobytes()


def _by_step(
    cells: Array, ends_s: Array, is_abnormal: Array, is_healthy: Array, start_s: float
) -> list[Progress]:
    """Return the progress that each step alone makes in a change that started at `start_s`.

    `ends_s` has the end of each row's step. The steps are computed at once, because each
    round follows every open change from its last checkpoint.
    """
    if not len(cells):
        return []
    at_s, firsts, steps = np.unique(ends_s, return_index=True, return_inverse=True)
    lasts_s, times_s = last_starts_s(cells), cells["time_s"]
    lengths_s = np.maximum(lasts_s - cells["start_s"], _MIN_LENGTH_S)
    hits, normal = (cells["weight"] * mask for mask in (is_abnormal, is_healthy))

    def normal_after(since_s: Array | float) -> Array:
        # The observations of a row are taken to be evenly spaced.
        weights = normal * np.clip((lasts_s - since_s) / lengths_s, 0, 1)
        # A replay must get the same sum, although its rows may have another order.
        return np.array([math.fsum(each) for each in np.split(weights, firsts[1:])])

    last_s = np.maximum.reduceat(lasts_s * is_abnormal, firsts)
    later_normal = normal_after(last_s[steps])
    is_timed = (cells["is_timed"] > 0) & (cells["level"] < MAX_LEVEL)
    columns = {
        "at_s": at_s,
        "last_s": last_s,
        "end_s": np.maximum.reduceat((lasts_s + times_s) * is_abnormal, firsts),
        "seen_s": np.maximum.reduceat(lasts_s, firsts),
        "weight": np.bincount(steps, hits),
        "recent_s": medians(steps, times_s, hits * is_timed),
        "normal_weight": normal_after(start_s) - later_normal,
        "later_normal_weight": later_normal,
    }
    rows = np.column_stack(list(columns.values())).tolist()
    return [Progress(**dict(zip(columns, row, strict=True))) for row in rows]


def _with_hits(progress: Progress, step: Progress) -> Progress:
    """Extend a change to the last abnormal observation of a later step."""
    normal_weight = progress.normal_weight + progress.later_normal_weight
    return step._replace(
        end_s=max(progress.end_s, step.end_s),
        weight=progress.weight + progress.later_weight + step.weight,
        normal_weight=normal_weight + step.normal_weight,
        recent_s=step.recent_s or progress.recent_s,
    )


def _closing(change: Change, batch: StepBatch) -> tuple[float, Status]:
    """Return the time and status with which an outside event ends a change, or an infinite time.

    Either an operator accepts the change as normal, or a new address replaces the failing one.
    """
    accepted_s, step_s = acceptance_s(change, batch.accepted), change.step_s
    if accepted_s < math.inf:
        accepted_s = max(change.progress.at_s, (accepted_s // step_s + 1) * step_s)
    if (replaced_s := replacement_s(change, batch)) < accepted_s:
        return replaced_s, Status.RECOVERED
    return accepted_s, Status.ADOPTED


def follow(change: Change, cells: Array, batch: StepBatch) -> list[Change]:
    """Update an open change with new observations, and close it if they show a recovery.

    If rare failures become frequent, the change ends, and is returned with its successor.
    """
    step_s, progress, (track, effect, *_) = change.step_s, change.progress, change.track
    closing_s, closing_status = _closing(change, batch)
    is_slowdown = (
        effect in (Effect.SLOW, Effect.MORE_CALLS) and track.signal is not Signal.QUEUE
    )
    adopted_s = change.start_s + thresholds.ADOPTION_S if is_slowdown else math.inf
    cells = cells[(cells["start_s"] >= progress.at_s) & (cells["start_s"] < closing_s)]
    codes = batch.codes
    limits = {codes[each]: limit for each, limit in change.limits if each in codes}
    is_abnormal, is_known = abnormal_of(cells, change.level, limits)
    cells, is_abnormal = cells[is_known], is_abnormal[is_known]
    is_healthy = ~is_abnormal & _can_show_health(change, cells)
    ends_s = (cells["start_s"] // step_s + 1) * step_s
    groups = np.unique(ends_s, return_inverse=True)[1]
    others = np.bincount(groups, cells["weight"] * is_healthy).tolist()
    gains = np.bincount(groups, _worsening(change, cells, is_abnormal)).tolist()
    steps = _by_step(cells, ends_s, is_abnormal, is_healthy, change.start_s)
    later: list[Progress] = []
    odds = current_odds(change, progress)
    for at, step in enumerate(steps):
        worsening = max(0, progress.worsening + gains[at])
        if step.weight and worsening >= thresholds.MIN_EVIDENCE:
            ended = progress._replace(at_s=step.at_s, status=Status.RECOVERED)
            is_own = groups == at
            successor = _successor(change, cells[is_own], is_abnormal[is_own])
            return [change.continued([*later, ended]), successor]
        # Within a step, the abnormal cells are taken to precede the normal ones.
        recovery = max(0, progress.recovery - step.weight * odds[0])
        if step.weight and not recovery:
            progress = _with_hits(progress, step)
            odds = current_odds(change, progress)
        else:
            progress = progress._replace(
                at_s=step.at_s,
                seen_s=step.seen_s,
                later_weight=progress.later_weight + step.weight,
                later_normal_weight=progress.later_normal_weight + others[at],
            )
        recovery -= others[at] * odds[1]
        progress = progress._replace(recovery=recovery, worsening=worsening)
        # Other requests prove no recovery while abnormal ones are still waiting.
        busy_s = progress.end_s if is_slowdown else progress.last_s
        is_quiet = step.seen_s - busy_s > max(thresholds.QUIET_S, step_s)
        if is_quiet and has_recovered(change, progress):
            progress = progress._replace(status=Status.RECOVERED)
        elif progress.last_s >= adopted_s:
            progress = progress._replace(status=Status.ADOPTED)
        later.append(progress)
        if progress.status is not Status.ONGOING:
            return [change.continued(later)]
    if closing_s <= batch.until_s:
        later.append(progress._replace(at_s=closing_s, status=closing_status))
    return [change.continued(later) if later else change]


def _can_show_health(change: Change, cells: Array) -> Array:
    """Return a mask of the histogram rows whose requests can prove that a fault has ended.

    After failures, rejected requests (such as HTTP 401) cannot, unless rejections were the norm
    before.
    """
    baseline = np.frombuffer(change.baseline, CELL)
    rejected = baseline["weight"][has_flag(baseline, Flag.REQUEST_REJECTED)].sum()
    is_usual = rejected >= thresholds.CERTAIN_SHARE * baseline["weight"].sum()
    if change.track.effect is not Effect.FAILING or is_usual:
        return np.ones(len(cells), bool)
    return ~has_flag(cells, Flag.REQUEST_REJECTED)


def _worsening(change: Change, cells: Array, is_abnormal: Array) -> Array:
    """Return each histogram row's log-likelihood ratio that occasional failures became an outage."""
    worse = max(thresholds.CERTAIN_SHARE, thresholds.MIN_RISK_RATIO * change.share)
    if change.track.effect is not Effect.FAILING or worse >= 1 or not change.share:
        return np.zeros(len(cells))
    odds = math.log(worse / change.share), math.log((1 - worse) / (1 - change.share))
    # The spans that explain a change already show what happens in its first minutes.
    is_later = cells["start_s"] >= change.start_s + thresholds.EXPLAINED_S
    # Tail sampling prefers failures, so only the others count with their weight.
    gains = np.where(is_abnormal, cells["count"] * odds[0], cells["weight"] * odds[1])
    return np.asarray(gains * is_later)


def _successor(change: Change, cells: Array, is_abnormal: Array) -> Change:
    """Return the new change that begins when occasional failures turn into frequent ones.

    It starts at the first of these failures, and is compared with the same healthy time as
    `change`. It also keeps the odds, because the occasional failures may outlast the others.
    """
    start_s = float(cells["start_s"][is_abnormal][0])
    alarm_s = start_s // change.step_s * change.step_s
    ends_s = np.full(len(cells), alarm_s + change.step_s)
    return replace(
        change,
        start_s=start_s,
        alarm_s=alarm_s,
        checkpoints=tuple(_by_step(cells, ends_s, is_abnormal, ~is_abnormal, start_s)),
        share=1,
        updates_share=False,
    )
