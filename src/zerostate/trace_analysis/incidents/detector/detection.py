"""The detection of times at which latency, failures or traffic differ from their healthy past.

Each such time is recorded as a `Change`. The result depends only on the stored histograms, and
not on how they are divided into batches.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.incidents.detector import silences, traffic_loss
from zerostate.trace_analysis.incidents.detector.alarms import (
    SignificantWindow,
    Test,
    significant_tracks,
    significant_windows,
)
from zerostate.trace_analysis.incidents.detector.batch import StepBatch
from zerostate.trace_analysis.incidents.detector.materiality import (
    Alarm,
    is_material,
    is_steady_growth,
)
from zerostate.trace_analysis.incidents.detector.progress import (
    abnormal_of,
    follow,
    open_change,
)
from zerostate.trace_analysis.incidents.detector.records import IGNORED, Change, Status
from zerostate.trace_analysis.incidents.detector.replacements import with_traced_calls
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.scales import Scale
from zerostate.trace_analysis.incidents.measure.statistics import quantile
from zerostate.trace_analysis.incidents.measure.summaries import CELL, Summary
from zerostate.trace_analysis.incidents.measure.tracks import (
    DELAYS,
    HIT,
    OUTCOMES,
    Effect,
    Observer,
    Track,
    effects_at,
    min_rise,
    scale_of,
    tracks_of,
)
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import requirement, rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_EVIDENCE,
    MIN_FAILED_CHECKS,
    QUIET_S,
    STEP_S,
)
from zerostate.trace_analysis.reading.columns.arrays import concatenate
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.tables.conventions import NETWORK_CHECKS

_CHUNK_CELLS: Final = 20_000
"""Short tracks are first tested in chunks of this size, which takes a fraction of the time."""

_MAX_SLOW_DRIFT: Final = 0.3
"""A busy host moves up to this share of the requests into the usual tail of their durations."""

_ASSUMED_SUCCESSES: Final = 100
"""Failed checks of a peer need no history. A recovery is judged against this many successes."""


def _differences(changes: Sequence[Change], batch: StepBatch) -> list[Change]:
    """Detect and update the changes in which unusually many requests are slow, fail or hang."""
    effects = effects_at(batch.step_s)
    result, by_effect = [], defaultdict(list)
    for change in changes:
        if change.track.effect in effects and not change.track.symptom:
            by_effect[change.track.effect].append(change)
        else:
            result.append(change)
    for effect in effects:
        result += _Detector(batch.summary, effect, batch).advance(by_effect[effect])
    return result


SYMPTOMS: Final[Sequence[Callable[[Sequence[Change], StepBatch], list[Change]]]] = (
    _differences,
    silences.advance,
    traffic_loss.advance,
)
"""Each function updates and adds its own changes, and returns the others unchanged."""


def advance(changes: Sequence[Change], batch: StepBatch) -> list[Change]:
    """Run detection over further time steps, and return the updated and the newly found changes."""
    past = [each for each in changes if each.closed_s <= batch.first_s]
    recent = [each for each in changes if each.closed_s > batch.first_s]
    for symptom in SYMPTOMS:
        with batch.problems.isolate("the detection of a symptom"):
            recent = symptom(recent, batch)
    return past + recent


@final
class _Detector:
    """The detection of one kind of problem, such as slowness or failures, in a batch of time steps."""

    def __init__(self, summary: Summary, effect: Effect, batch: StepBatch) -> None:
        self._batch, self._series = batch, summary.series
        self._observer = Observer(summary, effect)
        # Failures that another version did not recognise would seem new.
        self._obsolete_steps = batch.obsolete_steps if effect in OUTCOMES else ()
        self._checks = _checks_by_peer(summary, effect, batch.step_s)
        self._finer: defaultdict[int, list[Change]] = defaultdict(list)
        for change in batch.finer:
            if change.closed_s > batch.first_s and change.start_s < batch.until_s:
                for code in self._observer.members.get(change.track, ()):
                    self._finer[code].append(change)

    def advance(self, changes: Sequence[Change]) -> Iterator[Change]:
        by_track = defaultdict(list)
        for change in sorted(changes, key=lambda each: each.alarm_s):
            by_track[change.track].append(change)
        active = self._observer.active(self._batch.since_s)
        tracks = [each for each in active if each not in by_track]
        isolate, part = self._batch.problems.isolate, "the detection in a series"
        # If the joint test fails, each track is tested alone.
        with isolate(part):
            tracks = list(self._significant_tracks(tracks))
        for track in dict.fromkeys([*by_track, *tracks, *self._checks]):
            own = by_track[track]
            with isolate(part):
                outer = self._scan(track, [e for e in own if not e.is_nested])
                own = outer + self._nested(outer, [e for e in own if e.is_nested])
            yield from own

    def _cells(self, track: Track) -> Array:
        """Return the histogram rows to test, without times that shorter steps already found abnormal."""
        cells, step_s = self._observer.of(track), self._batch.step_s
        members = self._observer.members.get(track, ())
        if not (codes := [code for code in members if code in self._finer]):
            return cells
        steps_s = cells["start_s"] // step_s * step_s
        is_covered = np.zeros(len(cells), bool)
        for code in codes:
            is_own = (cells["series"] == code) | (track.effect is Effect.LOGGING)
            for change in self._finer[code]:
                first = np.searchsorted(steps_s, change.start_s - step_s, "right")
                end = np.searchsorted(steps_s, change.closed_s)
                is_covered[first:end] |= is_own[first:end]
        return cells.compress(~is_covered)

    def _comparable(self, cells: Array, track: Track) -> Array:
        """Drop the histogram rows that cannot be compared, such as obsolete or untimed ones."""
        if self._obsolete_steps:
            cells = cells[~np.isin(self._steps(cells), self._obsolete_steps)]
        is_slow = track.effect is Effect.SLOW
        return cells.compress(cells["is_timed"] > 0) if is_slow else cells

    def _test(self, track: Track, since_s: float) -> Test:
        step_s = self._batch.step_s
        scale = scale_of(track.series.signal, track.effect, step_s)
        is_timed = track.effect is Effect.SLOW and step_s <= thresholds.RESOLUTIONS_S[1]
        rise, first_step = min_rise(track, step_s), int(since_s // step_s)
        drift = _MAX_SLOW_DRIFT if track.effect in DELAYS else thresholds.MIN_SHARE
        return Test(scale, rise, first_step, is_timed, track.is_pooled, drift)

    def _steps(self, cells: Array) -> Array:
        return np.asarray(cells["start_s"] // self._batch.step_s, np.int64)

    def _significant_tracks(self, tracks: Sequence[Track]) -> Iterator[Track]:
        """Yield the tracks that differ significantly from their past, even if too little to matter.

        A track is one thing that is tested, such as the latency of one route's queries.
        """
        by_test = defaultdict(list)
        for track in tracks:
            by_test[self._test(track, self._batch.since_s)].append(track)
        for test, own in by_test.items():
            for chunk in self._chunks(own):
                cells, tested = concatenate(list(chunk.values())), list(chunk)
                owners = np.repeat(np.arange(len(chunk)), [*map(len, chunk.values())])
                found = significant_tracks(owners, self._steps(cells), cells, test)
                yield from (tested[at] for at in found)

    def _chunks(self, tracks: Sequence[Track]) -> Iterator[dict[Track, Array]]:
        """Yield tracks with their histogram rows, in chunks of about `_CHUNK_CELLS` rows."""
        chunk, size = {}, 0
        for track in tracks:
            chunk[track] = self._comparable(self._cells(track), track)
            size += len(chunk[track])
            if size >= _CHUNK_CELLS:
                yield chunk
                chunk, size = {}, 0
        if size:
            yield chunk

    def _nested(self, outer: Sequence[Change], known: list[Change]) -> list[Change]:
        """Detect a severe slowdown that begins while a milder one is still going on.

        The milder one is compared with the time before it, so it would absorb any later fault.
        """
        if not outer or (track := outer[0].track).series.signal is Signal.QUEUE:
            return known
        return self._scan(track, known, outer) if track.effect is Effect.SLOW else known

    def _scan(
        self, track: Track, changes: list[Change], outer: Sequence[Change] = ()
    ) -> list[Change]:
        """Extend or close the ongoing change of one track, and detect any new changes after it."""
        cells = self._cells(track)
        while True:
            if changes and changes[-1].is_open:
                followed = follow(changes.pop(), cells, self._batch)
                changes += followed
                if len(followed) > 1:
                    continue
                if changes[-1].is_open:
                    return changes
            last = changes[-1] if changes else None
            new = (
                self._next_nested(cells, last, outer)
                if outer
                else self._next(track, cells, last)
            )
            if new is None:
                return changes
            changes.append(with_traced_calls(new, cells, self._batch.summary))

    def _next_nested(
        self, cells: Array, last: Change | None, outer: Sequence[Change]
    ) -> Change | None:
        starts_s = cells["start_s"]
        for each in outer:
            is_inside = (starts_s >= each.start_s) & (starts_s < each.closed_s)
            if each.closed_s > self._batch.since_s and is_inside.any():
                earlier = last if last and last.start_s >= each.start_s else None
                if new := self._next(
                    each.track, cells[is_inside], earlier, is_nested=True
                ):
                    return replace(new, is_nested=True)
        return None

    def _next(
        self,
        track: Track,
        cells: Array,
        last: Change | None,
        *,
        is_nested: bool = False,
    ) -> Change | None:
        since_s, earliest_s = float(self._batch.since_s), -math.inf
        observed, cells = cells, self._comparable(cells, track)
        steps = self._steps(cells)
        if last is not None:
            since_s, earliest_s = max(since_s, last.closed_s), last.progress.last_s
            if last.progress.status is Status.RECOVERED:
                cells, steps = self._after(last, cells, steps)
            else:
                is_kept = cells["start_s"] >= last.start_s
                cells, steps = cells[is_kept], steps[is_kept]
        failure = None
        # Failures that an operator has accepted are the baseline.
        is_accepted = last is not None and last.progress.status is Status.ADOPTED
        if track in self._checks and not is_accepted:
            failure = _failed_checks(track, cells, self._checks[track], since_s)
        test = self._test(track, since_s)
        if is_nested:
            test = test._replace(
                scale=test.scale._replace(ratio=thresholds.LASTING_SLOWDOWN_RATIO)
            )
        for significant in significant_windows(steps, cells, test):
            window, baseline = cells[significant.window], cells[significant.baseline]
            if failure and failure.window["start_s"][-1] <= window["start_s"][-1]:
                break
            if self._is_accepted(track, baseline, window):
                continue
            if not (
                limits := self._limits(track, significant, window, baseline, test.scale)
            ):
                continue
            is_abnormal, _ = abnormal_of(window, *limits)
            alarm = Alarm(
                track,
                self._batch.step_s,
                significant.evidence,
                window,
                window[is_abnormal],
                baseline,
                is_aftermath=window["start_s"][0]
                < earliest_s + thresholds.RECURRENCE_S,
            )
            is_continued = is_nested and is_steady_growth(alarm)
            if not is_continued and is_material(alarm):
                alarm = alarm._replace(missing_share=_missing_share(alarm, observed))
                return open_change(alarm, limits, self._series, earliest_s)
        return failure and open_change(failure, (HIT, {}), self._series, earliest_s)

    def _after(self, last: Change, cells: Array, steps: Array) -> tuple[Array, Array]:
        """Return the histogram rows and their steps in which to seek the change after `last`.

        The healthy history that was saved with `last` replaces everything up to its end, so
        that its fault does not count as normal.
        """
        step = int(last.progress.last_s // last.step_s)
        is_later = steps > step
        first_step = (last.start_s - last.baseline_s) // last.step_s
        if any(first_step < each <= step for each in self._obsolete_steps):
            return cells[is_later], steps[is_later]
        frozen = np.frombuffer(last.baseline, CELL).copy()
        codes = self._batch.codes
        owners = np.array([*(codes.get(each, -1) for each, _ in last.limits), -1])
        frozen["series"] = owners[frozen["series"]]
        frozen["start_s"] = (step + 1) * last.step_s - last.baseline_s
        frozen_steps = np.full(len(frozen), step - thresholds.MIN_BASELINE_STEPS)
        return concatenate([frozen, cells[is_later]]), np.append(
            frozen_steps, steps[is_later]
        )

    @rule
    def _is_accepted(self, track: Track, baseline: Array, window: Array) -> bool:
        """Return whether the baseline is outdated, because a change has since become the new normal.

        Only changes that were found with shorter time steps are considered.
        """
        return any(
            change.progress.status is Status.ADOPTED
            and baseline["start_s"].min() < change.closed_s <= window["start_s"][-1]
            for code in self._observer.members.get(track, ())
            for change in self._finer.get(code, ())
        )

    @staticmethod
    @requirement
    def _limits(
        track: Track,
        significant: SignificantWindow,
        window: Array,
        baseline: Array,
        scale: Scale,
    ) -> tuple[int, dict[int, int]] | None:
        """Return the histogram bucket from which values are abnormal, and overrides for single series.

        If a track combines several operations, each is judged by its own past. Otherwise more
        requests to an operation that is always slow would look like a change. None rejects the
        alarm.
        """
        if not track.is_pooled:
            return significant.level, {}
        is_slow, limits = track.effect is Effect.SLOW, {}
        for code in np.unique(baseline["series"][baseline["series"] >= 0]).tolist():
            own = baseline[baseline["series"] == code]
            usual = quantile(own["level"], own["weight"])
            if is_slow:
                highest = quantile(
                    own["level"], own["weight"], thresholds.TAIL_QUANTILE
                )
                limit = scale.level(scale.limit(scale.value(usual + 1)))
                limits[code] = max(int(limit), int(highest) + 1)
            elif usual >= HIT:
                limits[code] = IGNORED
        level = IGNORED if is_slow else significant.level
        is_abnormal, is_known = abnormal_of(window, level, limits)
        weights = window["weight"]
        hits = weights[is_abnormal].sum()
        is_mixture = hits < weights[window["level"] >= significant.level].sum() / 2
        if not (is_slow or is_mixture):
            is_mixture = _follows_mix(window, baseline, significant.level)
        return None if is_mixture or not is_known.any() else (level, limits)


def _follows_mix(window: Array, baseline: Array, level: int) -> bool:
    """Return whether the usual shares of the series account for most of a rise in their joint share."""
    is_hit = baseline["level"] >= level
    usual = np.average(is_hit, weights=baseline["weight"])
    expected = np.full(len(window), usual)
    for code in np.intersect1d(window["series"], baseline["series"]).tolist():
        is_own = baseline["series"] == code
        own = np.average(is_hit[is_own], weights=baseline["weight"][is_own])
        expected[window["series"] == code] = own
    share, explained = (
        np.average(each, weights=window["weight"])
        for each in (window["level"] >= level, expected)
    )
    return bool(explained - usual > (share - usual) / 2)


def _missing_share(alarm: Alarm, cells: Array) -> float:
    """Return the share of messages without a delivery during the baseline of an alarm."""
    if alarm.track.series.signal is not Signal.QUEUE:
        return 0
    starts_s = alarm.baseline["start_s"]
    cells = cells[
        (cells["start_s"] >= starts_s[0]) & (cells["start_s"] <= starts_s[-1])
    ]
    missing = float(cells["weight"][cells["is_timed"] == 0].sum())
    return missing / (missing + float(alarm.baseline["weight"].sum()))


def _checks_by_peer(
    summary: Summary, effect: Effect, step_s: int
) -> dict[Track, list[int]]:
    """Group the series of the task network's health checks by the peer that is checked.

    The key stands for all calls to that peer, so successful tasks prove a recovery too.
    """
    pools: dict[Track, list[int]] = {}
    if effect is Effect.FAILING and step_s == STEP_S:
        for code, series in enumerate(summary.series):
            if series.operation in NETWORK_CHECKS and series.signal is Signal.CALL:
                _, pool = tracks_of(series, effect)
                pools.setdefault(pool, []).append(code)
    return pools


@rule
def _failed_checks(
    track: Track, cells: Array, codes: list[int], since_s: float
) -> Alarm | None:
    """Return an alarm for the first time from `since_s` on at which a peer kept failing checks.

    No history is needed, because a healthy peer passes every check. `cells` are the histogram
    rows of all calls to the peer, and `codes` identifies the checks among them.
    """
    steps_s = cells["start_s"] // STEP_S * STEP_S
    has_failed = (cells["level"] >= HIT) & np.isin(cells["series"], codes)
    for step_s in np.unique(steps_s[has_failed & (steps_s >= since_s)]).tolist():
        is_recent = (steps_s > step_s - QUIET_S) & (steps_s <= step_s)
        failed = cells[is_recent & has_failed]
        if failed["count"].sum() >= MIN_FAILED_CHECKS:
            baseline = np.zeros(1, CELL)
            baseline["start_s"] = step_s - QUIET_S
            baseline["count"] = baseline["weight"] = _ASSUMED_SUCCESSES
            window = cells[is_recent]
            return Alarm(track, STEP_S, MIN_EVIDENCE, window, failed, baseline)
    return None
