"""The merging of the episodes of one fault into an incident."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents import thresholds
from zerostate.trace_analysis.incidents.blame import Mechanism
from zerostate.trace_analysis.incidents.decisions import rule
from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.episodes import MAX_CAUSES, Episode
from zerostate.trace_analysis.incidents.incident import IDLE_GAPS, Incident, is_similar
from zerostate.trace_analysis.incidents.network import tasks
from zerostate.trace_analysis.incidents.thresholds import QUIET_S
from zerostate.trace_analysis.incidents.tracks import Effect

_MAX_ESCALATION_S: Final = 1_800

_WEAK_REASONS: Final = ("log", "instance", "version")
"""These vary between the episodes of one fault."""


def assemble(
    episodes: Iterable[Episode],
    changes: Mapping[str, Change],
    witnessed_s: Mapping[str, float],
    latest: Iterable[Episode] = (),
) -> list[Incident]:
    """Merge episodes into incidents. Both mappings are by the keys of changes.

    `latest` are the episodes of the last minutes of long changes.
    """
    by_change = {key: each for each in latest for key in each.changes}

    def incident_of(own: Sequence[Episode]) -> Incident:
        keys = [key for each in own for key in each.changes if key in changes]
        seen_s = max((witnessed_s.get(key, 0) for key in keys), default=0)
        return Incident(
            own,
            [changes[key] for key in dict.fromkeys(keys)],
            seen_s,
            latest={key: by_change[key] for key in keys if key in by_change},
        )

    # The episodes of each fault, and their end. An intermittent one may have thousands.
    by_subsystem: defaultdict[tuple[str, str], list[tuple[list[Episode], float]]]
    by_subsystem = defaultdict(list)
    for episode in sorted(episodes, key=lambda each: (each.start_s, each.changes)):
        earlier = by_subsystem[episode.environment, episode.subsystem]
        own, end_s, alone = list[Episode](), 0.0, incident_of([episode])
        for at in range(len(earlier) - 1, max(-1, len(earlier) - MAX_CAUSES), -1):
            if _continues(earlier[at][0][-1], earlier[at][1], alone):
                own, end_s = earlier.pop(at)
                break
        own.append(episode)
        earlier.append((own, max(end_s, alone.end_s)))
    found = [incident_of(own) for faults in by_subsystem.values() for own, _ in faults]
    return sorted(found, key=lambda each: (each.start_s, each.id))


@rule
def _continues(last: Episode, end_s: float, later: Incident) -> bool:
    """Return whether a single episode continues a fault, given its last episode and its end."""
    episode, pause_s = later.main, later.start_s - end_s
    gap_s = min(
        (e.usual_gap_s for e in later.changes if e.track.effect is not Effect.SILENT),
        default=0,
    )
    if pause_s > max(thresholds.RECURRENCE_S, IDLE_GAPS * gap_s):
        return False
    is_of_peer = any(each.peer for each in episode.origins)
    if is_of_peer and episode.chart.series.operation.startswith(tasks.PREFIXES):
        # A peer's errors start with the code of their reason.
        codes = {each.error.partition(": ")[0] for each in (episode, last)}
        is_alike = _has_subject_of(episode, last) and episode.state == last.state
        return is_alike and len(codes) == 1
    return _is_same_fault(last, episode, pause_s)


def _has_subject_of(episode: Episode, other: Episode) -> bool:
    """Compare the text, because that is all that earlier versions have stored."""
    return str(episode.subject) == str(other.subject)


@rule
def _is_same_fault(last: Episode, episode: Episode, pause_s: float) -> bool:
    is_deployment = Mechanism.DEPLOYMENT in (episode.mechanism, last.mechanism)
    if episode.effect is not last.effect:
        # A lasting fault must not absorb the later incidents of its subsystem.
        is_recent = episode.start_s - last.start_s <= _MAX_ESCALATION_S
        is_own_fault = is_deployment or Effect.LOGGING in (episode.effect, last.effect)
        if episode.effect is Effect.SILENT:
            is_own_fault |= not last.may_lead_to_silence(episode.start_s)
        return pause_s <= QUIET_S and is_recent and not is_own_fault
    if not is_deployment and pause_s <= QUIET_S:
        return True
    is_same = _has_subject_of(episode, last) or episode.track == last.track
    # A release cannot have caused what preceded it.
    is_same &= last.mechanism is Mechanism.DEPLOYMENT
    if is_deployment and not (is_same or episode.error):
        return False
    if pause_s > QUIET_S and (
        _follows_rollback(last, episode) or _have_other_reasons(last, episode)
    ):
        return False
    # One error is one fault, whichever routes happen to be called.
    if message_key(episode.error):
        return message_key(episode.error) == message_key(last.error)
    shared = {each[:2] for each in last.operations} & {
        each[:2] for each in episode.operations
    }
    is_alike = episode.error == last.error and (
        episode.effect is not Effect.SLOW or is_similar(episode.time_s, last.time_s)
    )
    is_same_signal = episode.chart.series.signal is last.chart.series.signal
    return is_alike and is_same_signal and (bool(shared) or episode.track == last.track)


@rule
def _have_other_reasons(one: Episode, other: Episode) -> bool:
    """Return whether two episodes are both explained, and no reason applies to both."""
    keys, other_keys = (
        {
            (e.kind, message_key(e.text))
            for e in each.reasons
            if e.kind not in _WEAK_REASONS
        }
        for each in (one, other)
    )
    return bool(keys and other_keys) and keys.isdisjoint(other_keys)


@rule
def _follows_rollback(release: Episode, episode: Episode) -> bool:
    """Return whether the version that an episode blames served none of a later one's requests."""
    # The process with the most affected requests comes first.
    blamed = {(each.service, each.version) for each in release.origins[:1]}
    serving = {(each.service, each.version) for each in episode.origins}
    return (
        release.mechanism is Mechanism.DEPLOYMENT
        and episode.mechanism is not Mechanism.DEPLOYMENT
        and bool(blamed and serving)
        and serving.isdisjoint(blamed)
    )
