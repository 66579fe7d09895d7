"""The detection of services that stop receiving requests, and of periodic jobs that miss runs.

Every unusually long gap is recorded. The package `holds` decides whether it is an outage.

A service with a request every 5 s counts as silent after 100 s.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from zerostate.trace_analysis.incidents.detector.batch import StepBatch
from zerostate.trace_analysis.incidents.detector.progress import ended
from zerostate.trace_analysis.incidents.detector.records import Change, Progress, Status
from zerostate.trace_analysis.incidents.detector.traffic import silence_track, totals
from zerostate.trace_analysis.incidents.measure.summaries import (
    Flag,
    has_flag,
    last_starts_s,
)
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import LOOKBACK_STEPS, STEP_S
from zerostate.trace_analysis.reading.columns.spans import Array

RECENT_STEPS: Final = 12
_LATEST_STEPS: Final = 3
"""The rate before a gap is measured over this time, because it follows the hour of the day."""

_DECLINE_SIGMAS: Final = 2
"""The latest rate counts if it is this many standard deviations below the earlier one."""

_MIN_QUIET_MISSED: Final = 60
"""Where requests are rare, a few visitors make most of them, so a gap must lack more."""

_PERIOD_STEPS: Final = 2, 24.5
"""The periods of the jobs that a resolution watches. Several runs fit into its lookback."""

FREQUENT_PERIOD_S: Final = _PERIOD_STEPS[0] * STEP_S
"""A job with a shorter period is watched like a service, by the gaps between its runs."""

_JOB_REGULARITY: Final = 3, 0.2
_REQUEST_REGULARITY: Final = 5, 0.03
"""The intervals that make an operation periodic, and their largest relative deviation.
Requests and messages also arrive at random, so they need more proof than a job does."""

_RESUMED_REQUESTS: Final = 5
_RESUMED_RATIO: Final = 20
"""A service is back once this many requests arrive at its usual rate divided by this ratio.
A stray request, or an uptime check, does not end an outage."""


class Gap(NamedTuple):
    """A period without requests, after activity that lasted from `first_s` to `last_s`.

    Requests usually come every `usual_s`, and the gap is unusual once it has lasted `wait_s`.
    """

    first_s: float
    last_s: float
    wait_s: float
    usual_s: float


def advance(changes: Sequence[Change], batch: StepBatch) -> list[Change]:
    """Return the changes, after closing those whose requests have resumed and adding new gaps."""
    result = [each for each in changes if not _is_silence(each)]
    own, finer = _by_track(changes), _by_track(batch.finer)
    for track in dict.fromkeys([*own, *batch.traffic.watched()]):
        found = own.get(track, [])
        with batch.problems.isolate("the detection of missing requests"):
            found = _scan(track, found, finer.get(track, []), batch)
        result += found
    return result


def _is_silence(change: Change) -> bool:
    return change.track.effect is Effect.SILENT and not change.track.symptom


def _by_track(changes: Sequence[Change]) -> dict[Track, list[Change]]:
    silences = sorted(filter(_is_silence, changes), key=lambda e: (e.track, e.start_s))
    return {key: list(own) for key, own in groupby(silences, lambda e: e.track)}


def _scan(
    track: Track, changes: Sequence[Change], finer: Sequence[Change], batch: StepBatch
) -> list[Change]:
    cells = batch.traffic.requests(track)

    def followed(change: Change) -> Change:
        if not change.is_open:
            return change
        later = cells[cells["start_s"] > change.start_s + 1]
        return ended(change, *resumption(change, later), batch)

    found = list(map(followed, changes))
    for at, last_s, next_s, is_suspect in _long_gaps(track, cells, batch):
        earlier = [each for each in (*finer, *found) if each.start_s <= last_s + 1]
        # The quick test cannot tell the track's usual gaps from its earlier silences.
        if not (is_suspect or earlier) or any(
            each.is_open or last_s < each.progress.end_s - 1 for each in earlier
        ):
            continue
        gap = _unusual_gap(track, cells[: at + 1], earlier, batch)
        if gap and not _is_renamed_by_upgrade(track, gap, batch):
            change = _change(track, gap, batch.step_s)
            if batch.since_s <= change.alarm_s and last_s + gap.wait_s < next_s:
                found.append(followed(change))
    return found


@rule
def _unusual_gap(
    track: Track, requests: Array, earlier: Sequence[Change], batch: StepBatch
) -> Gap | None:
    step_s = batch.step_s
    if not track.series.operation:
        return steady_gap(requests, earlier, step_s)
    if not _runs_in_every_step(requests, step_s):
        return missed_runs(requests, earlier, step_s)
    gap = steady_gap(requests, earlier, step_s)
    if gap is None:
        return None
    # If the whole service is silent, its own track says so.
    edges_s = gap.last_s + np.array([step_s, gap.wait_s])
    [others] = totals(batch.traffic.requests(silence_track(track.series)), edges_s)
    return gap if others else None


def _runs_in_every_step(cells: Array, step_s: int) -> bool:
    """Return whether a job has run regularly, but too often for the steps to show its period."""
    if step_s > STEP_S or not has_flag(cells[-1:], Flag.IS_JOB).all():
        return False
    end_s = last_starts_s(cells).max() // step_s * step_s
    minutes_s = np.arange(-thresholds.BASELINE_STEPS * step_s, 1, 60)
    runs = totals(cells, end_s + minutes_s, "count")
    # Any stretch of the baseline proves the rhythm, since a restart interrupts it.
    stretches = sliding_window_view(runs, thresholds.MIN_SERVICE_PRESENCE_S // 60)
    fewest = stretches.min(1)
    tolerances = np.maximum(1, _JOB_REGULARITY[1] * fewest)
    is_frequent = fewest * FREQUENT_PERIOD_S >= 60  # noqa: PLR2004  # a minute
    is_regular = np.ptp(stretches, axis=1) <= tolerances
    is_kept = np.abs(runs[-1] - fewest) <= tolerances
    return bool((is_frequent & is_regular & is_kept).any())


def _is_renamed_by_upgrade(track: Track, gap: Gap, batch: StepBatch) -> bool:
    """Return whether an operation only seems to stop because a ZeroState upgrade renamed it.

    Its last request is then in another version's summaries, and a new operation appears right
    after.

    An upgrade may split an operation, so no single successor need have its rate.
    """
    is_obsolete = int(gap.last_s // batch.step_s) in batch.obsolete_steps
    if not (track.series.operation and is_obsolete):
        return False
    cells = batch.traffic.requests(silence_track(track.series))
    starts_s, codes = cells["start_s"], cells["series"]
    before = codes[(starts_s >= gap.first_s) & (starts_s <= gap.last_s)]
    during = codes[(starts_s > gap.last_s) & (starts_s < gap.last_s + gap.wait_s)]
    return not np.isin(during, before).all()


def _long_gaps(
    track: Track, cells: Array, batch: StepBatch
) -> Iterator[tuple[int, float, float, bool]]:
    """Yield each long gap in requests: the preceding row's index, the start, the end and a flag.

    The flag is set if a cheap test finds that the gap may be unusual.
    """
    if not len(cells):
        return
    lasts_s = np.maximum.accumulate(last_starts_s(cells))
    nexts_s = np.append(cells["start_s"][1:], batch.until_s)
    gaps_s = nexts_s - lasts_s
    is_long = gaps_s >= max(thresholds.MIN_GAP_S, 2 * batch.step_s)
    if not (is_long := is_long & (nexts_s >= batch.since_s)).any():
        return
    is_suspect = np.zeros(len(cells), bool)
    if track.series.operation:
        is_suspect |= may_be_missed_run(cells, gaps_s, batch.step_s)
    if not track.series.operation or has_flag(cells, Flag.IS_JOB).any():
        is_suspect |= may_be_silence(cells, gaps_s, batch.step_s)
    for at in np.flatnonzero(is_long).tolist():
        yield at, float(lasts_s[at]), float(nexts_s[at]), bool(is_suspect[at])


def _change(track: Track, gap: Gap, step_s: int) -> Change:
    alarm_s = (gap.last_s + gap.wait_s) // step_s * step_s
    return Change(
        track=track,
        step_s=step_s,
        start_s=gap.last_s,
        alarm_s=alarm_s,
        checkpoints=(Progress(alarm_s + step_s, gap.last_s, gap.last_s, gap.last_s),),
        usual_gap_s=gap.usual_s,
        baseline_s=float(gap.last_s - gap.first_s),
        wait_s=gap.wait_s,
    )


def may_be_silence(cells: Array, gaps_s: Array, step_s: int) -> Array:
    """Return a mask of the histogram rows that are followed by a possibly unusual gap in requests.

    This is a cheap filter with false positives; `steady_gap` decides.
    """
    starts_s, counts = cells["start_s"], np.append(0, cells["count"].cumsum())
    firsts = np.searchsorted(starts_s, starts_s - thresholds.BASELINE_STEPS * step_s)
    requests = counts[1:] - counts[firsts]
    # The baseline of `steady_gap` lies between these two, because it is aligned to steps.
    inner = np.searchsorted(
        starts_s, starts_s - (thresholds.BASELINE_STEPS - 2) * step_s
    )
    presence_s = np.maximum(
        starts_s - starts_s[inner], thresholds.MIN_PRESENCE_STEPS * step_s / 2
    )
    waits_s = np.minimum(gaps_s, thresholds.MAX_WINDOW_STEPS * step_s)
    return np.asarray(waits_s * requests >= thresholds.MIN_MISSED_SECONDS * presence_s)


def may_be_missed_run(cells: Array, gaps_s: Array, step_s: int) -> Array:
    """Return a mask of the histogram rows after which a periodic job may have missed its runs.

    This is a cheap filter with false positives; `missed_runs` decides.
    """
    is_run = np.append(True, gaps_s[:-1] > step_s)
    runs = np.cumsum(is_run) - 1
    intervals_s = np.append(
        np.zeros(_JOB_REGULARITY[0]), np.diff(cells["start_s"][is_run])
    )
    latest_s = np.array([intervals_s[runs + at] for at in range(_JOB_REGULARITY[0])])
    is_regular = latest_s.max(0) <= 2 * latest_s.min(0)
    return np.asarray(is_regular & (latest_s[0] > 0) & (gaps_s > 2 * latest_s[-1]))


def _is_silent(lasts_s: Array, silences: Sequence[Change]) -> Array:
    """Return a mask of the request times that are followed by an already detected gap."""
    is_silent = np.zeros(len(lasts_s), bool)
    for each in silences:
        # Coarser steps round the time of the last request differently.
        is_silent |= (lasts_s >= each.start_s - 1) & (lasts_s < each.progress.end_s - 1)
    return is_silent


def steady_gap(cells: Array, silences: Sequence[Change], step_s: int) -> Gap | None:
    """Estimate how long a service may lack requests after its last one before that is unusual.

    Earlier `silences` do not count as usual gaps. Return None if there is too little traffic to
    tell.
    """
    last_s = float(last_starts_s(cells).max())
    oldest_s = (last_s // step_s - thresholds.BASELINE_STEPS + 1) * step_s
    cells = cells[cells["start_s"] >= oldest_s]
    lasts_s = np.maximum.accumulate(last_starts_s(cells))
    gaps_s = cells["start_s"][1:] - lasts_s[:-1]
    is_silence = _is_silent(lasts_s[:-1], silences)
    first_s = float(cells["start_s"][0])
    steps, groups = np.unique(cells["start_s"] // step_s, return_inverse=True)
    seconds = np.minimum(cells["count"], np.floor(cells["length_s"]) + 1)
    seconds = np.minimum(np.bincount(groups, seconds), step_s)
    presence_s = last_s - first_s - gaps_s[is_silence].sum()
    usual_s = presence_s / seconds.sum()
    # In the evening, the rate can fall a long way within a few coarse steps.
    for count in (RECENT_STEPS,) if step_s == STEP_S else (RECENT_STEPS, _LATEST_STEPS):
        is_recent = (steps + 1) * step_s > last_s - count * step_s
        if step_s > STEP_S or not is_silence.any():
            length_s = min(presence_s, count * step_s)
            seen = seconds[is_recent].sum()
            expected = length_s / usual_s if usual_s else 0.0
            # Among a few requests, a lower rate is often chance, and would delay the alarm.
            if step_s == STEP_S or seen < expected - _DECLINE_SIGMAS * expected**0.5:
                usual_s = max(usual_s, length_s / seen)
    wait_s = max(
        _shortest_wait_s(usual_s, step_s),
        thresholds.MIN_GAP_RATIO * longest_usual_s(gaps_s[~is_silence], usual_s),
    )
    is_brief = step_s > STEP_S and presence_s < wait_s
    if is_brief or presence_s < thresholds.MIN_PRESENCE_STEPS * step_s:
        relapsed = [
            each
            for each in silences
            if (each.step_s, each.progress.status) == (step_s, Status.RECOVERED)
            and each.progress.end_s > oldest_s
        ]
        if not relapsed:
            return None
        # A service that came back only briefly is judged by its rate before the outage.
        usual_s = relapsed[-1].usual_gap_s
        wait_s = _shortest_wait_s(usual_s, step_s)
    if wait_s > thresholds.MAX_WINDOW_STEPS * step_s:
        return None
    return Gap(first_s, last_s, float(wait_s), float(usual_s))


def longest_usual_s(gaps_s: Array, usual_s: float) -> float:
    """Return the longest normal gap between requests.

    One or two very long gaps are ignored, because they are probably undetected outages.
    """
    is_outlier = gaps_s >= max(
        thresholds.MIN_GAP_S, thresholds.MIN_MISSED_SECONDS * usual_s
    )
    is_habit = np.count_nonzero(is_outlier) >= thresholds.MIN_AFFECTED
    return float(gaps_s[is_habit | ~is_outlier].max(initial=0))


def _shortest_wait_s(usual_s: float, step_s: int) -> float:
    """Return the shortest gap that is unusual for requests that come every `usual_s`.

    A gap that detection with shorter time steps can find is left to it.
    """
    if step_s == STEP_S:
        return max(thresholds.MIN_GAP_S, thresholds.MIN_MISSED_SECONDS * usual_s)
    finer_s = thresholds.RESOLUTIONS_S[thresholds.RESOLUTIONS_S.index(step_s) - 1]
    return max(thresholds.MAX_WINDOW_STEPS * finer_s, _MIN_QUIET_MISSED * usual_s)


def missed_runs(cells: Array, silences: Sequence[Change], step_s: int) -> Gap | None:
    """Estimate when a periodic operation is overdue, or return None if it does not run regularly."""
    lasts_s = np.maximum.accumulate(last_starts_s(cells))
    pauses_s = np.append(np.inf, cells["start_s"][1:] - lasts_s[:-1])
    is_run = pauses_s > step_s
    follows_silence = _is_silent(np.append(0, lasts_s[:-1]), silences)[is_run]
    runs_s = cells["start_s"][is_run]
    if len(runs_s) <= _JOB_REGULARITY[0] or follows_silence[1:].all():
        return None
    intervals_s = np.diff(runs_s)[~follows_silence[1:]]
    wait_s = thresholds.MISSED_PERIODS * float(intervals_s[-1])
    is_job = has_flag(cells[-1:], Flag.IS_JOB).all()
    if not is_job:
        # A client that polls may skip some rounds without any harm.
        wait_s = max(wait_s, thresholds.MAX_IDLE_S)
    oldest_s = lasts_s[-1] + wait_s - (LOOKBACK_STEPS - 2) * step_s
    count, tolerance = _JOB_REGULARITY if is_job else _REQUEST_REGULARITY
    is_recent = (runs_s[:-1] >= oldest_s)[~follows_silence[1:]]
    intervals_s = intervals_s[is_recent]
    # The runs of a sampled job are missing by chance.
    if len(intervals_s) < count or (cells["weight"] > cells["count"]).any():
        return None
    period_s = float(np.median(intervals_s))
    is_regular = np.abs(intervals_s - period_s).max() <= tolerance * period_s + 1
    if not (is_regular and _PERIOD_STEPS[0] <= period_s / step_s <= _PERIOD_STEPS[1]):
        return None
    return Gap(runs_s[-1] - count * period_s, float(lasts_s[-1]), wait_s, period_s)


def resumption(silence: Change, cells: Array) -> tuple[float, float]:
    """Return when requests resumed after a silence, and when enough had arrived to confirm it.

    Both times are infinite if they have not resumed.
    """
    count = 1 if silence.track.series.operation else _RESUMED_REQUESTS
    at = np.repeat(np.arange(len(cells)), np.minimum(cells["count"], count))
    firsts, lasts = at[: max(0, len(at) - count + 1)], at[count - 1 :]
    limit_s = min(
        count * _RESUMED_RATIO * silence.usual_gap_s,
        thresholds.BASELINE_STEPS * silence.step_s,
    )
    starts_s = cells["start_s"]
    found = np.flatnonzero(starts_s[lasts] - starts_s[firsts] <= limit_s)
    if not len(found):
        return math.inf, math.inf
    return float(starts_s[firsts[found[0]]]), float(starts_s[lasts[found[0]]])
