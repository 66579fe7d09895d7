"""The gaps in the requests of a steady service, or in the runs of a periodic job.

Every unusual gap is a change. The package `holds` decides whether it is an outage.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby

import numpy as np

from zerostate.trace_analysis.incidents.detector.gaps import (
    Gap,
    may_be_missed_run,
    may_be_silence,
    missed_runs,
    resumption,
    steady_gap,
)
from zerostate.trace_analysis.incidents.detector.period import StepBatch
from zerostate.trace_analysis.incidents.detector.progress import ended
from zerostate.trace_analysis.incidents.detector.records import Change, Progress
from zerostate.trace_analysis.incidents.detector.traffic import silence_track
from zerostate.trace_analysis.incidents.measure.spans import Array
from zerostate.trace_analysis.incidents.measure.summaries import last_starts_s
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import rule


def advance(changes: Sequence[Change], batch: StepBatch) -> list[Change]:
    """Return the changes, after closing the silences that end in a period and adding new ones."""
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
        gap = _unusual_gap(track, cells[: at + 1], earlier, batch.step_s)
        if gap and not _is_renamed_by_upgrade(track, gap, batch):
            change = _change(track, gap, batch.step_s)
            if batch.since_s <= change.alarm_s and last_s + gap.wait_s < next_s:
                found.append(followed(change))
    return found


@rule
def _unusual_gap(
    track: Track, requests: Array, earlier: Sequence[Change], step_s: int
) -> Gap | None:
    judge = missed_runs if track.series.operation else steady_gap
    return judge(requests, earlier, step_s)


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
    """Yield each long gap in requests: the preceding cell's index, the start, the end and a flag.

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
    may_be_unusual = may_be_missed_run if track.series.operation else may_be_silence
    is_suspect = may_be_unusual(cells, gaps_s, batch.step_s)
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
