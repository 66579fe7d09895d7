"""The merging of repeated occurrences of one fault into one incident."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.episodes.episode import MAX_CAUSES, Episode
from zerostate.trace_analysis.incidents.episodes.revisions import combined
from zerostate.trace_analysis.incidents.impact.losses import is_similar
from zerostate.trace_analysis.incidents.lifecycle.incident import (
    IDLE_GAPS,
    Incident,
    short_hash,
)
from zerostate.trace_analysis.incidents.lifecycle.rounds import IncidentRecord, Kind
from zerostate.trace_analysis.incidents.measure import network_tasks
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, FAILURES, Effect
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    HARM_RATIO,
    ONSET_S,
    QUIET_S,
    STALL_S,
)

_MAX_ESCALATION_S: Final = 1_800

_WEAK_REASONS: Final = ("log", "instance", "version", "dependency")
"""These do not identify a fault. The first three vary between its episodes, and the last
only indicates where an error arose, which is the same for all faults of that dependency."""


def assemble(
    episodes: Iterable[Episode],
    changes: Mapping[str, Change],
    other_telemetry_s: Mapping[str, float],
    latest: Iterable[Episode],
    records: Iterable[IncidentRecord],
) -> list[Incident]:
    """Merge the occurrences of each fault into an incident.

    Both mappings are by the keys of detected changes. `latest` has the diagnoses of the last
    minutes of long faults.
    """
    extents_s = {
        (each.marks[0], each.start_s): each.end_s
        for each in records
        if each.marks and each.state not in (Kind.MERGED, Kind.WITHDRAWN)
    }
    distinct = _distinct(episodes)
    by_change = {key: each for each in latest for key in each.changes}

    def incident_of(own: Sequence[Episode]) -> Incident:
        keys = [key for each in own for key in each.changes if key in changes]
        seen_s = max((other_telemetry_s.get(key, 0) for key in keys), default=0)
        return Incident(
            own,
            [changes[key] for key in dict.fromkeys(keys)],
            seen_s,
            latest={
                key: by_change[key]
                for key in keys
                if key in by_change
                and not (own[0].is_minor and _is_reported(by_change[key], distinct))
            },
        )

    # The episodes of each fault, and their end. An intermittent one may have thousands.
    by_subsystem: defaultdict[tuple[str, str], list[tuple[list[Episode], float]]]
    by_subsystem = defaultdict(list)
    for episode in _severe_first(distinct):
        earlier = by_subsystem[episode.environment, episode.subsystem]
        own, end_s, alone = list[Episode](), 0.0, incident_of([episode])
        for at in range(len(earlier) - 1, max(-1, len(earlier) - MAX_CAUSES), -1):
            members, until_s = earlier[at]
            last = next(
                e for e in reversed(members) if e.is_minor is members[0].is_minor
            )
            is_joined = _as_recorded(members[0], episode, extents_s)
            if _continues(last, until_s, alone) if is_joined is None else is_joined:
                own, end_s = earlier.pop(at)
                break
        own.append(episode)
        earlier.append((own, max(end_s, alone.end_s)))
    found = [incident_of(own) for faults in by_subsystem.values() for own, _ in faults]
    return sorted(found, key=lambda each: (each.start_s, each.id))


def _distinct(episodes: Iterable[Episode]) -> list[Episode]:
    """Return diagnoses in order of start, merging those that describe the same occurrence of a fault."""
    found: list[Episode] = []
    positions: dict[object, int] = {}
    for episode in sorted(episodes, key=lambda each: (each.start_s, each.changes)):
        kind = (
            episode.effect,
            episode.is_minor,
            episode.mechanism is Mechanism.DEPLOYMENT,
        )
        key = episode.environment, episode.subsystem, kind, message_key(episode.error)
        if key in positions and _are_twins(twin := found[positions[key]], episode):
            other, main = sorted(
                (twin, episode), key=lambda e: (not e.is_period, e.known_s, e.requests)
            )
            found[positions[key]] = combined(main, other)
        else:
            positions[key] = len(found)
            found.append(episode)
    return found


def _severe_first(episodes: Sequence[Episode]) -> list[Episode]:
    """Move each minor episode behind a severe one of its kind that starts just after it.

    A minor episode can join an incident, but never be its first. `episodes` are sorted by start.
    """
    severe_s = defaultdict[tuple[str, str, Effect], list[float]](list)
    for each in episodes:
        if not each.is_minor:
            severe_s[each.environment, each.subsystem, each.effect].append(each.start_s)

    def position(episode: Episode) -> tuple[float, bool]:
        starts_s = severe_s[episode.environment, episode.subsystem, episode.effect]
        at = bisect_left(starts_s, episode.start_s)
        limit_s = min(episode.start_s + AFTERMATH_S, episode.end_s)
        is_moved = at < len(starts_s) and starts_s[at] <= limit_s
        return starts_s[at] if is_moved else episode.start_s, episode.is_minor

    return sorted(episodes, key=position)


def _is_reported(latest: Episode, episodes: Iterable[Episode]) -> bool:
    """Return whether one of `episodes` already reports the noticeable harm that `latest` shows."""
    return not latest.is_minor and any(
        (each.environment, each.subsystem, each.effect)
        == (latest.environment, latest.subsystem, latest.effect)
        and not each.is_minor
        and each.start_s <= latest.end_s
        and each.end_s >= min(latest.start_s, each.known_s - QUIET_S)
        for each in episodes
    )


def _are_twins(first: Episode, second: Episode) -> bool:
    # An episode of an earlier release may start long before its period.
    is_together = second.start_s <= first.start_s + AFTERMATH_S or not first.is_period
    is_concurrent = is_together and second.start_s <= first.end_s - ONSET_S
    is_new = first.is_period or second.is_period
    return is_concurrent and is_new and bool(first.operations and second.operations)


def _as_recorded(
    first: Episode, episode: Episode, extents_s: Mapping[tuple[str, float], float]
) -> bool | None:
    """Return whether an earlier ZeroState release put both episodes in one incident, or None.

    None means that no stored record decides it.
    """
    mark = short_hash(first.environment, first.subsystem)
    if first.is_period or episode.is_period or (mark, first.start_s) not in extents_s:
        return None
    is_first = episode.start_s > first.start_s and (mark, episode.start_s) in extents_s
    return not is_first and episode.start_s <= extents_s[mark, first.start_s]


@rule
def _continues(last: Episode, end_s: float, later: Incident) -> bool:
    """Return whether `later` is a recurrence of the fault `last`, whose incident ended at `end_s`."""
    episode, pause_s = later.main, later.start_s - end_s
    gap_s = min(
        (e.usual_gap_s for e in later.changes if e.track.effect is not Effect.SILENT),
        default=0,
    )
    if pause_s > max(thresholds.RECURRENCE_S, IDLE_GAPS * gap_s):
        return False
    is_of_peer = any(each.peer for each in episode.origins)
    if is_of_peer and episode.chart.series.operation.startswith(network_tasks.PREFIXES):
        # A peer's errors start with the code of their reason.
        codes = {each.error.partition(": ")[0] for each in (episode, last)}
        is_alike = _has_subject_of(episode, last) and episode.state == last.state
        return is_alike and len(codes) == 1
    if episode.is_minor is not last.is_minor:
        # Nothing mild dates or prolongs something severe.
        return episode.is_minor and later.end_s <= end_s + QUIET_S
    is_recovery = later.end_s <= end_s + thresholds.RECURRENCE_S
    return _is_same_fault(last, episode, pause_s) and (
        is_recovery or not _is_milder_sequel(last, episode)
    )


def _is_milder_sequel(last: Episode, episode: Episode) -> bool:
    """Return whether failures gave way to a slowdown that no longer stalls most requests."""
    is_moderate = episode.effect in DELAYS and episode.delay_s < STALL_S
    return last.effect in FAILURES and is_moderate


def _has_subject_of(episode: Episode, other: Episode) -> bool:
    """Return whether two episodes have the same subject, such as one version of a service.

    The text is compared, because earlier releases stored nothing else.
    """
    return str(episode.subject) == str(other.subject)


@rule
def _is_same_fault(last: Episode, episode: Episode, pause_s: float) -> bool:
    """Return whether two faults of one service or dependency, `pause_s` apart, have the same reason."""
    is_deployment = Mechanism.DEPLOYMENT in (episode.mechanism, last.mechanism)
    if episode.effect is not last.effect:
        is_separate = is_deployment or (
            pause_s < -QUIET_S and _is_beside(last, episode)
        )
        return pause_s <= QUIET_S and not is_separate and _leads_to(last, episode)
    # A release cannot have caused what preceded it.
    is_same_release = last.mechanism is Mechanism.DEPLOYMENT and (
        _has_subject_of(episode, last) or episode.track == last.track
    )
    if is_deployment and not (is_same_release or episode.error):
        return False
    if (
        pause_s <= QUIET_S
        and not is_deployment
        and not _is_added(last, episode, pause_s)
    ):
        return True
    if _have_other_reasons(last, episode):
        return False
    # One error is one fault, whichever routes happen to be called.
    if episode.error_key and last.error_key:
        return episode.error_key == last.error_key
    shared = {(e.service, e.series_operation) for e in last.operations} & {
        (e.service, e.series_operation) for e in episode.operations
    }
    is_alike = episode.error == last.error and (
        episode.effect is not Effect.SLOW
        or episode.is_minor
        or is_similar(episode.time_s, last.time_s)
    )
    # Stopped workers and a stuck one are different faults.
    is_alike &= not episode.is_backlog or episode.state == last.state
    is_same_signal = episode.chart.series.signal is last.chart.series.signal
    return is_alike and is_same_signal and (bool(shared) or episode.track == last.track)


def _is_beside(last: Episode, episode: Episode) -> bool:
    """Return whether a later fault affects only other operations of the same service."""
    service = episode.chart.series.service
    earlier, later = (
        {e.series_operation for e in each.operations if e.service == service}
        for each in (last, episode)
    )
    is_later = episode.start_s > last.start_s + thresholds.AFTERMATH_S
    return is_later and bool(earlier and later) and earlier.isdisjoint(later)


def _leads_to(last: Episode, episode: Episode) -> bool:
    """Return whether `last` can have turned into `episode`, as a long stall turns into failures."""
    if episode.start_s - last.start_s > _MAX_ESCALATION_S or Effect.LOGGING in (
        episode.effect,
        last.effect,
    ):
        return False
    if episode.effect is Effect.SILENT:
        return last.may_lead_to_silence(episode.start_s)
    if (
        last.effect not in DELAYS
        or episode.effect in DELAYS
        or _reasons_of(last) & _reasons_of(episode)
    ):
        return True
    return last.time_s >= STALL_S and last.mechanism is not Mechanism.STALLED_CALLER


def _is_added(last: Episode, episode: Episode, pause_s: float) -> bool:
    """Return whether `episode` may be another fault on top of `last`, which has not ended."""
    if episode.effect not in DELAYS:
        low, high = sorted((last.failed_share, episode.failed_share))
        return pause_s < -ONSET_S or 0 < HARM_RATIO * low <= high
    is_elsewhere = episode.chart.series != last.chart.series or _have_other_reasons(
        last, episode
    )
    return is_elsewhere and episode.time_s >= HARM_RATIO * last.time_s


def _reasons_of(episode: Episode) -> set[tuple[str, str]]:
    return {
        (e.kind, message_key(e.text))
        for e in episode.reasons
        if e.kind not in _WEAK_REASONS
    }


@rule
def _have_other_reasons(one: Episode, other: Episode) -> bool:
    """Return whether two faults both have known reasons, and none applies to both."""
    keys, other_keys = _reasons_of(one), _reasons_of(other)
    return bool(keys and other_keys) and keys.isdisjoint(other_keys)
