"""The abrupt and lasting loss of most of the requests to an entry point.

The requests are counted in blocks of five minutes. A callee follows its callers, and a
gradual decline, as in the evening, lowers the expected rate as it goes.
"""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.detector.batch import StepBatch
from zerostate.trace_analysis.incidents.detector.progress import ended
from zerostate.trace_analysis.incidents.detector.records import Change, Progress
from zerostate.trace_analysis.incidents.detector.traffic import totals
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.statistics import rate_evidence
from zerostate.trace_analysis.incidents.measure.summaries import Flag, has_flag
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.reading.columns.spans import Array

_NAME: Final = "traffic_loss"
_STATE: Final = "missing most of its traffic"
_DESCRIPTION: Final = define(
    _NAME, "its requests fell from about {usual:about} to {rate:about} per minute"
)

_STEP_S: Final = 60
_BLOCK_S: Final = 300
_LOW_BLOCKS: Final = 3
_BASELINE_BLOCKS: Final = 12, 18
"""The fewest and the most blocks with which the low ones are compared."""

_REMAINING_SHARE: Final = 0.4
"""The low blocks have at most this share of the requests of a weak block of the baseline."""

_RESUMED_SHARE: Final = 0.6
"""Two blocks with this share of the earlier requests end a loss."""


class _Blocks(NamedTuple):
    """Request counts in five-minute blocks.

    `weights` are corrected for sampling and `counts` are not. `silent_s` is the time in known
    silences.
    """

    edges_s: Array
    weights: Array
    counts: Array
    silent_s: Array


def advance(changes: Sequence[Change], batch: StepBatch) -> list[Change]:
    """Return the changes, after closing the drops in traffic that have ended and adding new ones."""
    if batch.step_s != _STEP_S:
        return list(changes)
    result = [each for each in changes if each.track.symptom != _NAME]
    losses = [each for each in changes if each.track.symptom == _NAME]
    silences = [e for e in (*batch.finer, *result) if e.track.effect is Effect.SILENT]
    services = (e for e in batch.traffic.watched() if not e.series.operation)
    tracks = [each._replace(symptom=_NAME) for each in services]
    for track in dict.fromkeys([*(each.track for each in losses), *tracks]):
        own = sorted((e for e in losses if e.track == track), key=lambda e: e.start_s)
        gaps = [each for each in silences if each.track.series == track.series]
        with batch.problems.isolate("the detection of lost traffic"):
            own = _scan(track, own, gaps, batch)
        result += own
    return result


def _scan(
    track: Track, losses: Sequence[Change], silences: Sequence[Change], batch: StepBatch
) -> list[Change]:
    cells = batch.traffic.requests(track)
    cells = cells[~has_flag(cells, Flag.IS_JOB | Flag.IS_ORPHAN)]
    first, end = -(-batch.first_s // _BLOCK_S), int(batch.until_s // _BLOCK_S)
    edges_s = np.arange(first, end + 1) * _BLOCK_S
    weights = totals(cells, edges_s)
    found = [_followed(each, weights, edges_s, batch) for each in losses]
    if len(weights) <= _LOW_BLOCKS + _BASELINE_BLOCKS[1]:
        return found
    silent_s = np.zeros(len(weights))
    for each in silences:
        end_s = math.inf if each.is_open else each.progress.end_s
        silent_s += np.diff(np.clip(edges_s, each.start_s, end_s)).astype(float)
    blocks = _Blocks(edges_s, weights, totals(cells, edges_s, "count"), silent_s)
    lows = np.lib.stride_tricks.sliding_window_view(weights, _LOW_BLOCKS).mean(1)
    # The block before the low ones may have the start of the loss.
    is_drop = (lows[2:] > 0) & (lows[2:] < _REMAINING_SHARE * weights[: len(lows) - 2])
    for at in (np.flatnonzero(is_drop) + 2).tolist():
        is_new = edges_s[at + _LOW_BLOCKS] > batch.since_s
        is_free = not found or found[-1].closed_s <= edges_s[at]
        loss = _loss(track, cells, blocks, at, found) if is_new and is_free else None
        if loss and not _is_called(track, edges_s[at], batch):
            found.append(_followed(loss, weights, edges_s, batch))
    return found


@rule
def _loss(
    track: Track, cells: Array, blocks: _Blocks, at: int, losses: Sequence[Change]
) -> Change | None:
    """Return a change if traffic fell significantly from the five-minute block `at` on, or None."""
    edges_s, weights, recorded, silent_s = blocks
    own, earlier = (
        slice(at, at + _LOW_BLOCKS),
        slice(max(0, at - 1 - _BASELINE_BLOCKS[1]), at - 1),
    )
    low, end_s = weights[own], float(edges_s[at + _LOW_BLOCKS])
    # The baseline excludes earlier changes, and the time before the service's first request.
    is_usual = silent_s == 0
    for each in losses:
        is_usual &= (edges_s[1:] <= each.start_s) | (
            edges_s[:-1] >= each.progress.end_s
        )
    has_begun = np.cumsum(weights[earlier]) > 0
    baseline = weights[earlier][has_begun & is_usual[earlier]]
    # A long silence is a change of its own.
    is_silence = silent_s[own].sum() >= _BLOCK_S
    if (
        is_silence
        or has_begun.sum() < _BASELINE_BLOCKS[0]
        or len(baseline) < _LOW_BLOCKS
    ):
        return None
    weak, usual = np.sort(baseline)[1], float(np.median(baseline[-_LOW_BLOCKS:]))
    # With sampling, the recorded requests are the evidence.
    unit = low.sum() / recorded[own].sum()
    counts = low.sum() / unit, weak * len(baseline) / unit
    if (
        not low[1:].any()
        or low.mean() > _REMAINING_SHARE * weak
        or low.max() > _RESUMED_SHARE * weak
        or rate_evidence(counts, (len(low), len(baseline))) < thresholds.MIN_EVIDENCE
    ):
        return None
    minutes_s = np.arange(edges_s[at - 1], edges_s[at + 1] + 1, _STEP_S)
    # The first low block may still have some of the earlier requests.
    remaining = float(low[1:].mean())
    middle = (usual + remaining) / 2 * _STEP_S / _BLOCK_S
    excess = np.append(0, np.cumsum(totals(cells, minutes_s) - middle))
    start_s = float(minutes_s[excess.argmax()])
    rates = np.array([usual, remaining]) * 60 / _BLOCK_S
    return Change(
        track=track,
        step_s=_STEP_S,
        start_s=start_s,
        alarm_s=end_s - _STEP_S,
        checkpoints=(Progress(end_s, start_s, start_s, start_s),),
        usual_gap_s=_BLOCK_S / usual,
        baseline_s=float(len(baseline) * _BLOCK_S),
        wait_s=end_s - start_s,
        share=1 - remaining / usual,
        is_sampled=bool(unit > 1),
        state=_STATE,
        description=_DESCRIPTION(usual=rates[0], rate=rates[1]),
    )


@rule
def _is_called(track: Track, before_s: float, batch: StepBatch) -> bool:
    """Return whether other services sent most of a service's requests before a time."""
    traffic, (environment, service) = batch.traffic, track.series[:2]
    calls = traffic.of(
        code
        for code, each in enumerate(traffic.series)
        if each.signal in (Signal.TRANSIT, Signal.RECEIPT)
        and each.environment == environment
        and (each.subsystem if each.signal is Signal.TRANSIT else each.service)
        == service
    )
    edges_s = before_s - np.array([_BASELINE_BLOCKS[0], 1]) * _BLOCK_S
    called, served = (totals(e, edges_s)[0] for e in (calls, traffic.requests(track)))
    return bool(2 * called > served)


def _followed(loss: Change, weights: Array, edges_s: Array, batch: StepBatch) -> Change:
    if not loss.is_open:
        return loss
    is_back = weights >= _RESUMED_SHARE * _BLOCK_S / loss.usual_gap_s
    is_back &= edges_s[:-1] > loss.alarm_s
    starts_s = edges_s[:-2][is_back[:-1] & is_back[1:]]
    resumed_s = float(starts_s[0]) if len(starts_s) else math.inf
    proven_s = resumed_s + 2 * _BLOCK_S - 1
    adopted_s = loss.start_s + thresholds.ADOPTION_S
    return ended(loss, resumed_s, proven_s, batch, adopted_s)
