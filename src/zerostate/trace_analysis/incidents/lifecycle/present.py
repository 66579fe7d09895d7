"""The second diagnosis of a long fault from its latest minutes, so that it describes the present.

A fault is first diagnosed from the spans of its first minutes. Later, its error or its tenant
may change, and one of its effects may outlast the supposed cause.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.episodes.without_spans import (
    episode_without_spans,
)
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    DAY_S,
    EXPLAINED_REQUESTS,
    EXPORT_DELAY_S,
    MIN_AFFECTED,
    MIN_BASELINE,
    MIN_GAP_RATIO,
    QUIET_S,
)

_MIN_LATEST_S: Final = 120
_MAX_AGE_S: Final = 300
"""The latest window moves by a minute at first, and by this much after an hour."""


def latest_window(cluster: Sequence[Change]) -> tuple[list[Change], tuple[int, int]]:
    """Return the recently active changes among related ones, and the range of their last minutes.

    The list is empty if the changes are too short to need a second diagnosis.
    """
    timed = [
        each
        for each in cluster
        if each.track.effect not in (Effect.SILENT, Effect.LOGGING, Effect.HANGING)
    ]
    last_s = max((each.progress.last_s for each in timed), default=0)
    grid_s = 60 if last_s - cluster[0].start_s < 12 * _MAX_AGE_S else _MAX_AGE_S
    # By then, the spans of these minutes have arrived, so they are explained only once.
    end_s = int((last_s - 2 * EXPORT_DELAY_S - 1) // grid_s) * grid_s
    timed = [e for e in timed if e.start_s < end_s <= e.progress.last_s + _MIN_LATEST_S]
    gap_s = min((each.usual_gap_s for each in timed), default=0)
    length_s = (
        int(min(max(_MIN_LATEST_S, EXPLAINED_REQUESTS * gap_s), DAY_S)) // 60 * 60
    )
    is_long = any(each.start_s <= end_s - 2 * length_s for each in timed)
    return timed if is_long else [], (end_s - length_s, end_s)


def without_later_faults(
    latest: Sequence[Episode], cluster: Sequence[Change], explained: Sequence[Episode]
) -> list[Episode]:
    """Drop the diagnoses of a long fault's last minutes that only repeat a later, known slowdown."""
    return [
        each
        for each in latest
        if not any(
            other.start_s > cluster[-1].start_s
            and other.effect is each.effect is Effect.SLOW
            and (other.environment, other.subsystem)
            == (each.environment, each.subsystem)
            and other.start_s <= each.end_s
            and (other.end_s >= min(each.start_s, other.known_s - QUIET_S))
            and not other.is_minor
            for other in explained
        )
    ]


def up_to_date(
    episodes: Sequence[Episode],
    latest: Sequence[Episode],
    changes: Mapping[str, Change],
    other_telemetry_s: Mapping[str, float],
) -> Iterator[Episode]:
    """Yield the diagnoses of related anomalies, corrected by those of their last minutes.

    An anomaly is reported separately if it has outlasted its cause, or was harmless only at
    first.
    """
    unowned = set(changes).intersection(k for each in latest for k in each.changes)
    for episode in episodes:
        own = [changes[key] for key in episode.changes if key in changes]
        later = [
            each for each in own if _outlasts(each, episode, own, other_telemetry_s)
        ]
        silences = [each for each in later if each.track.effect is Effect.SILENT]
        # Without the spans of its latest window, a change stays where it is.
        split = {each.key for each in silences} | {
            key
            for each in latest
            if each.subsystem != episode.subsystem and _is_substantial(each)
            for key in each.changes
            if changes.get(key) in later
        }
        yield from (
            replace(episode_without_spans(e), is_period=episode.is_period)
            for e in silences
        )
        kept = [key for key in episode.changes if key not in split]
        unowned.difference_update(kept)
        yield replace(episode, changes=kept) if split else episode
    for each in filter(_is_substantial, latest):
        if unowned.issuperset(each.changes) and each.changes:
            start_s = min(changes[key].start_s for key in each.changes)
            yield replace(each, start_s=start_s, failing_s=each.failing_s and start_s)


def _is_substantial(episode: Episode) -> bool:
    return episode.requests >= (MIN_AFFECTED if episode.error else MIN_BASELINE)


@rule
def _outlasts(
    change: Change,
    episode: Episode,
    own: Sequence[Change],
    other_telemetry_s: Mapping[str, float],
) -> bool:
    """Return whether an anomaly went on long after the fault to which it was attributed had ended."""
    series, effect, *_ = change.track
    servers = episode.subsystem, episode.track.series.server
    is_silent = effect is Effect.SILENT
    skips_silences = is_silent and episode.effect is not Effect.SILENT

    def is_cause(each: Change) -> bool:
        is_skipped = skips_silences and each.track.effect is Effect.SILENT
        return each.track.series.server in servers and not is_skipped

    # A backlog takes a while to drain.
    if is_cause(change) or series.signal is Signal.QUEUE:
        return False
    causes = list(filter(is_cause, own))
    end_s = other_telemetry_s.get(change.key, 0) if change.is_open else 0
    end_s = max(end_s, change.progress.end_s)
    slack_s = AFTERMATH_S + is_silent * MIN_GAP_RATIO * change.usual_gap_s
    # The other changes of a service that has died stay open, for lack of requests.
    has_died = is_silent and series.server == episode.subsystem
    return bool(causes) and all(
        (has_died or not each.is_open) and each.progress.end_s + slack_s < end_s
        for each in causes
    )
