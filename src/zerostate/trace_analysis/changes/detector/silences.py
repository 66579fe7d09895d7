"""The gaps in the requests of a steady service, or in the runs of a periodic job.

A gap is an outage only if the rest of the system goes on. The demand for a service is the
successful requests of the operations that called it. If it has no callers, its health checks
and the other services without callers take their place.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, final

import numpy as np

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes import thresholds
from zerostate.trace_analysis.changes.detector.gaps import (
    RECENT_S,
    Gap,
    may_be_missed_run,
    may_be_silence,
    missed_runs,
    resumption,
    steady_gap,
)
from zerostate.trace_analysis.changes.detector.progress import acceptance_s
from zerostate.trace_analysis.changes.detector.records import (
    Change,
    History,
    Progress,
    Status,
    Witness,
)
from zerostate.trace_analysis.changes.measure.arrays import encode
from zerostate.trace_analysis.changes.measure.charges import Series, Signal
from zerostate.trace_analysis.changes.measure.spans import Array, by_start
from zerostate.trace_analysis.changes.measure.summaries import (
    OTHER_OPERATIONS,
    Flag,
    Summary,
    has_flag,
    last_starts_s,
)
from zerostate.trace_analysis.changes.thresholds import STEP_S
from zerostate.trace_analysis.changes.tracks import Effect, Track

_PROBE: Final = re.compile(conventions.PROBE_NAMES)

_EDGES: Final = (Signal.TRANSIT, Signal.RECEIPT)

_SCHEDULE_SLACK_S: Final = 900


def silence_track(series: Series, operation: str = "") -> Track:
    environment, service = series[:2]
    own = Series(environment, service, operation, Signal.OWN, service, service)
    return Track(own, Effect.SILENT)


@final
class Silences:
    """The silences of one resolution. A track without an operation stands for its service."""

    def __init__(
        self, summary: Summary, step_s: int, history: History, finer: Sequence[Change]
    ) -> None:
        self._series, self._step_s, self._history = summary.series, step_s, history
        self._finer = {
            (e.track, e.start_s // 1) for e in finer if e.track.effect is Effect.SILENT
        }
        is_used = summary.has_signal(
            Signal.REQUEST, Signal.TRANSIT, Signal.CALL, Signal.RECEIPT
        )
        cells = summary.cells[is_used[summary.cells["series"]]]
        # Spans without a parent are the remains of unfinished requests, unless their service
        # has no others, like a worker that polls under the span of its process.
        services = encode((each[:2] for each in self._series), {})[cells["series"]]
        is_request = summary.has_signal(Signal.REQUEST)[cells["series"]]
        is_served = is_request & ~has_flag(cells, Flag.IS_ORPHAN | Flag.IS_JOB)
        has_requests = np.isin(services, services[is_served])
        cells = cells[~(has_flag(cells, Flag.IS_ORPHAN) & has_requests)]
        self._cells = cells.take(np.argsort(cells["series"], kind="stable"))
        self._bounds = np.searchsorted(
            self._cells["series"], np.arange(len(self._series) + 1)
        )
        self._members: defaultdict[Track, list[int]] = defaultdict(list)
        for code, series in enumerate(self._series):
            if series.signal is Signal.REQUEST and not _PROBE.search(series.operation):
                self._members[silence_track(series)].append(code)
                if series.operation not in ("", OTHER_OPERATIONS):
                    self._members[silence_track(series, series.operation)].append(code)

    def advance(
        self,
        changes: Sequence[Change],
        times_s: tuple[int, float],
        accepted: Mapping[str, Sequence[float]],
    ) -> list[Change]:
        """Return `changes` and the silences that become unusual in a period, up to date."""
        found = [self._followed(each, times_s[1], accepted) for each in changes]
        for track, codes in self._members.items():
            is_local = (
                track.series.environment.lower() in conventions.LOCAL_ENVIRONMENTS
            )
            if not is_local and (track.series.operation or self._step_s == STEP_S):
                own = [each for each in found if each.track == track]
                # Each new silence is followed before the next gap is judged.
                for change in self._new(track, self._of(codes), own, times_s):
                    own.append(self._followed(change, times_s[1], accepted))
                    found.append(own[-1])
        return found

    def _of(self, codes: Iterable[int]) -> Array:
        parts = (np.arange(*self._bounds[code : code + 2]) for code in codes)
        at = np.concatenate([np.empty(0, int), *parts])
        return by_start(self._cells.take(at))

    def _followed(
        self, change: Change, until_s: float, accepted: Mapping[str, Sequence[float]]
    ) -> Change:
        if not change.is_open:
            return change
        cells = self._of(self._members.get(change.track, ()))
        resumed_s, proven_s = resumption(
            change, cells[cells["start_s"] > change.start_s + 1]
        )
        known_s = min(proven_s, acceptance_s(change, accepted))
        if known_s >= until_s:
            return change
        at_s = max(change.progress.at_s, (known_s // self._step_s + 1) * self._step_s)
        status = Status.RECOVERED if known_s == proven_s else Status.ADOPTED
        end_s = resumed_s if status is Status.RECOVERED else known_s
        return change.continued([Progress(at_s, end_s, end_s, end_s, status=status)])

    def _new(
        self,
        track: Track,
        cells: Array,
        changes: Sequence[Change],
        times_s: tuple[int, float],
    ) -> Iterator[Change]:
        step_s, (since_s, until_s) = self._step_s, times_s
        lasts_s = np.maximum.accumulate(last_starts_s(cells))
        nexts_s = np.append(cells["start_s"][1:], until_s)
        gaps_s = nexts_s - lasts_s
        is_long = gaps_s >= max(thresholds.MIN_SILENCE_S, 2 * step_s)
        if not len(cells) or not (is_long := is_long & (nexts_s >= since_s)).any():
            return
        may_be_unusual = may_be_missed_run if track.series.operation else may_be_silence
        is_suspect = may_be_unusual(cells, gaps_s, step_s)
        for at in np.flatnonzero(is_long).tolist():
            last_s = float(lasts_s[at])
            earlier = [each for each in changes if each.start_s <= last_s]
            # The quick test cannot tell the track's usual gaps from its earlier silences.
            if not (is_suspect[at] or earlier) or any(
                each.is_open or last_s < each.progress.end_s for each in earlier
            ):
                continue
            # The pauses between batches are usual gaps.
            earlier = [each for each in earlier if each.witness is not Witness.BATCH]
            if track.series.operation:
                gap = missed_runs(cells[: at + 1], earlier, step_s)
            else:
                gap = steady_gap(cells[: at + 1], earlier)
            if gap is None or (track, last_s // 1) in self._finer:
                continue
            alarm_s = (last_s + gap.wait_s) // step_s * step_s
            is_due = since_s <= alarm_s and last_s + gap.wait_s < nexts_s[at]
            if is_due and (witness := self._witness(track, gap, earlier)):
                progress = Progress(alarm_s + step_s, last_s, last_s, last_s)
                yield Change(
                    track=track,
                    step_s=step_s,
                    start_s=last_s,
                    alarm_s=alarm_s,
                    checkpoints=(progress,),
                    usual_gap_s=gap.usual_s,
                    witness=witness,
                )

    def _witness(
        self, track: Track, gap: Gap, earlier: Sequence[Change]
    ) -> Witness | None:
        """Return what makes a gap an outage, or None if it is explained otherwise."""
        if self._is_renamed(track, gap) or self._is_scheduled(track, gap):
            return None
        witness = self._other_traffic(track, gap)
        if self._is_batch(track, gap, earlier):
            return Witness.BATCH if witness is Witness.SPANS else None
        return witness

    def _other_traffic(self, track: Track, gap: Gap) -> Witness | None:
        environment, service, operation, *_ = track.series
        starts_s = self._cells["start_s"]
        is_before = (starts_s >= gap.first_s) & (starts_s <= gap.last_s)
        before = {
            code: self._series[code]
            for code in np.unique(self._cells["series"][is_before]).tolist()
            if self._series[code].environment == environment
        }
        calls = {
            code: each
            for code, each in before.items()
            if each.signal in _EDGES and each.resource == service != each.service
        }
        if not calls or (operation and self._is_job(track)):
            return self._witness_without_callers(track, gap, before)
        # A single operation stops with its callers, and the queue shows a stopped consumer.
        if operation or all(each.signal is Signal.RECEIPT for each in calls.values()):
            return None
        addresses = {
            (environment, each.service, each.address) for each in calls.values()
        }
        unanswered = [
            code
            for code, each in enumerate(self._series)
            if each.signal is Signal.CALL and (*each[:2], each.resource) in addresses
        ]
        if self._continues([*calls, *unanswered], gap):
            return Witness.CALLS_SUCCEED
        callers = {each[1:3] for each in calls.values()}
        demand = (
            c
            for c, e in before.items()
            if e.signal is Signal.REQUEST and e[1:3] in callers
        )
        return Witness.SPANS if self._continues(demand, gap) else None

    def _witness_without_callers(
        self, track: Track, gap: Gap, before: Mapping[int, Series]
    ) -> Witness | None:
        # Consumers keep working on their backlog after all traffic has stopped.
        callees = {
            e.resource
            for e in before.values()
            if e.signal in _EDGES and e.resource != e.service
        }
        others = defaultdict(list)
        for code, each in before.items():
            is_independent = each.service not in callees or _PROBE.search(
                each.operation
            )
            if (
                each.signal is Signal.REQUEST
                and is_independent
                and code not in self._members[track]
            ):
                others[each.service].append(code)
        is_periodic = bool(track.series.operation)
        if not (is_periodic or gap.is_relapse) and self._is_one_off(
            [c for own in others.values() for c in own], gap
        ):
            return None
        if not is_periodic and self._still_calls(track, gap, before):
            return Witness.CALLS_SUCCEED
        if any(self._continues(codes, gap) for codes in others.values()):
            return Witness.SPANS
        # If the other requests became rare too, sampling may have dropped the job's runs.
        is_established = (
            gap.is_relapse
            or gap.last_s - gap.first_s >= thresholds.MIN_SERVICE_PRESENCE_S
        )
        return (
            Witness.NEEDED if is_established and not (is_periodic and others) else None
        )

    def _still_calls(
        self, track: Track, gap: Gap, before: Mapping[int, Series]
    ) -> bool:
        """Return whether the callees of a service go on serving calls that no caller records."""
        calls = {code: e for code, e in before.items() if e.signal is Signal.TRANSIT}
        own = [
            code for code, each in calls.items() if each.service == track.series.service
        ]
        callees = {calls[code].resource for code in own}
        served = (
            c
            for c, e in before.items()
            if e.signal is Signal.REQUEST and e.service in callees
        )
        recorded = (code for code, each in calls.items() if each.resource in callees)
        unrecorded = self._rates(served, gap) - self._rates(recorded, gap)
        return bool(
            2 * (unrecorded[1:].min() - unrecorded[0]) >= self._rates(own, gap)[0] > 0
        )

    def _is_job(self, track: Track) -> bool:
        return bool(has_flag(self._of(self._members[track]), Flag.IS_JOB).any())

    def _is_one_off(self, others: list[int], gap: Gap) -> bool:
        """Return whether a service started shortly before its gap, long after the others."""
        oldest_s = (gap.last_s // STEP_S - thresholds.BASELINE_STEPS + 1) * STEP_S
        starts_s = self._of(others)["start_s"]
        is_earlier = (starts_s >= oldest_s) & (starts_s < gap.first_s - gap.wait_s)
        return bool(is_earlier.any())

    def _is_batch(self, track: Track, gap: Gap, earlier: Sequence[Change]) -> bool:
        """Return whether a service's jobs began after a pause, and have now finished."""
        cells = self._of(self._members[track])
        is_last = (cells["start_s"] > gap.last_s - RECENT_S) & (
            cells["start_s"] <= gap.last_s
        )
        if (
            track.series.operation
            or not has_flag(cells[is_last], Flag.IS_JOB | Flag.IS_ORPHAN).all()
        ):
            return False
        pause_s = gap.wait_s
        if has_flag(cells[is_last], Flag.IS_ORPHAN).any():
            # A worker that polls also pauses for a restart, but not as long as a script.
            pause_s, earlier = max(pause_s, thresholds.MIN_SERVICE_PRESENCE_S), ()
        first_s = gap.last_s - thresholds.MAX_BATCH_S
        summary = self._history.summary(60, first_s, gap.last_s)
        past = Silences(summary, 60, self._history, ())
        own = past._of(past._members.get(track, ()))
        # The pause may also precede the first job, while other services were running.
        since_s = max(first_s, past._cells["start_s"].min(initial=gap.last_s))
        if gap.last_s - since_s < thresholds.MIN_SERVICE_PRESENCE_S:
            return True  # The data may begin with a batch.
        # Older silences are known only if the same period happens to include them.
        oldest_s = gap.last_s + gap.wait_s - thresholds.LOOKBACK_STEPS * STEP_S
        earlier = [each for each in earlier if each.closed_s > oldest_s]
        own = own[(own["start_s"] >= since_s) & (own["start_s"] <= gap.last_s)]
        lasts_s = np.maximum.accumulate(np.append(since_s, last_starts_s(own)))[:-1]
        return any(
            not any(e.start_s - 60 <= at_s < e.progress.end_s for e in earlier)
            for at_s in lasts_s[own["start_s"] - lasts_s >= pause_s].tolist()
        )

    def _continues(self, codes: Iterable[int], gap: Gap) -> bool:
        """Return whether series keep half of their rate of successes during a gap."""
        rates = self._rates(codes, gap)
        return bool(2 * rates[1:].min() >= rates[0] > 0)

    def _rates(self, codes: Iterable[int], gap: Gap) -> Array:
        """Return the successes per step before a gap, and in each half of its wait."""
        cells = self._of(codes)
        cells = cells[~has_flag(cells, Flag.REQUEST_FAILED | Flag.FAILED)]
        # Only entire steps, and each half of the wait, because requests in flight outlast
        # a general stop.
        step_s = self._step_s
        first_s = max(gap.first_s, gap.last_s - max(RECENT_S, gap.wait_s))
        start, end = gap.last_s // step_s, (gap.last_s + gap.wait_s) // step_s
        edges = np.array([first_s // step_s, start + 1, (start + end + 1) // 2, end])
        totals = np.append(0, np.cumsum(cells["weight"], dtype=float))
        weights = np.diff(totals[np.searchsorted(cells["start_s"], edges * step_s)])
        return np.asarray(weights / np.maximum(np.diff(edges), 1))

    def _is_renamed(self, track: Track, gap: Gap) -> bool:
        """Return whether a new service or operation took over when this one stopped."""
        environment, service, operation, *_ = track.series
        names = {self._series[code].operation for code in self._members[track]}
        for other, codes in self._members.items():
            is_alike = bool(other.series.operation) == bool(operation)
            if (
                other == track
                or not is_alike
                or other.series.environment != environment
            ):
                continue
            is_related = bool(operation) and other.series.service == service
            if is_related or names & {self._series[code].operation for code in codes}:
                starts_s = self._of(codes)["start_s"]
                first_s = starts_s[starts_s >= gap.first_s].min(initial=np.inf)
                is_new = first_s > max(
                    gap.last_s - thresholds.BASELINE_S, gap.first_s + gap.wait_s
                )
                if (
                    is_new
                    and first_s
                    < (gap.last_s + gap.wait_s) // self._step_s * self._step_s
                ):
                    return True
        return False

    def _is_scheduled(self, track: Track, gap: Gap) -> bool:
        """Return whether a long pause began at this time a day or a week earlier."""
        length_s = max(gap.wait_s, 4 * _SCHEDULE_SLACK_S)
        for shift_s in thresholds.SCHEDULES_S:
            if shift_s <= length_s:
                continue
            at_s, step_s = gap.last_s - shift_s, max(self._step_s, 60)
            times_s = at_s - _SCHEDULE_SLACK_S, at_s + length_s
            summary = self._history.summary(step_s, *times_s)
            earlier = Silences(summary, step_s, self._history, ())
            cells = earlier._of(earlier._members.get(track, ()))
            cells = cells[cells["start_s"] < times_s[1]]
            if (
                len(cells)
                and abs(last_starts_s(cells).max() - at_s) <= _SCHEDULE_SLACK_S
            ):
                return True
        return False
