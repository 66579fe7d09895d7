"""The matching of unspecific anomalies, such as slow requests or logged errors, with incidents.

They can confirm an incident's recovery. Any part that no incident explains is diagnosed
separately.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Change, History, Status
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.episodes.named_callees import named_callees
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.statistics import quantile
from zerostate.trace_analysis.incidents.measure.summaries import CELL
from zerostate.trace_analysis.incidents.measure.tracks import FAILURES, Effect, Observer
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    MINOR_RATIO,
    QUIET_S,
)
from zerostate.trace_analysis.reading.service_names import denotes

_MIN_WEIGHTS: Final = {
    Effect.SLOW: thresholds.MIN_BASELINE,
    Effect.LOGGING: thresholds.MIN_BASELINE,
}


class _Cover(NamedTuple):
    """A period in which an incident affected an operation; any operation if that is None."""

    start_s: float
    end_s: float
    operation: str | None
    has_failures: bool
    longest_s: float
    is_open: bool
    is_minor: bool

    def coincides(self, change: Change) -> bool:
        """Return whether a change, such as a drop in traffic, starts and ends with this period."""
        slack_s = thresholds.RECURRENCE_S
        if self.is_minor or abs(self.start_s - change.start_s) > slack_s:
            return False
        return self.is_open or change.closed_s <= self.end_s + 3 * slack_s

    def accounts_for(self, change: Change) -> bool:
        series, effect, *_ = change.track
        # Requests that begin to hang later, during a mild slowdown, are another fault.
        is_same_onset = change.start_s <= self.start_s + 2 * AFTERMATH_S
        is_as_severe = {
            Effect.FAILING: self.has_failures,
            Effect.SLOW: not self.is_minor
            or _added_s(change) <= MINOR_RATIO * self.longest_s,
            Effect.LOGGING: not self.is_minor,
            Effect.HANGING: self.has_failures
            or self.longest_s >= thresholds.LONG_WAIT_S
            or (is_same_onset and not self.is_minor),
        }
        return (
            (
                self.operation is None
                or series.operation in ("", self.operation)
                or effect is Effect.LOGGING
            )
            and is_as_severe.get(effect, True)
            and self.start_s <= change.progress.end_s + QUIET_S
            and self.end_s >= change.start_s - QUIET_S
        )


def _added_s(change: Change) -> float:
    """Return by how much the requests that revealed a slowdown exceeded their usual duration."""
    usual = np.frombuffer(change.baseline, CELL)
    return change.checkpoints[0].recent_s - quantile(usual["time_s"], usual["weight"])


def _covers(incident: Incident) -> Iterator[tuple[str, _Cover]]:
    """Yield each service involved in an incident, with the period and harm that it explains there."""
    main = incident.main
    is_silent = main.effect is Effect.SILENT
    end_s = np.inf if incident.is_open and is_silent else incident.end_s
    longest_s = max(
        [main.time_s, *(each.progress.recent_s for each in incident.changes)]
    )
    cover = _Cover(
        incident.start_s,
        end_s,
        "",
        is_open=incident.is_open,
        is_minor=incident.is_minor,
        has_failures=False,
        longest_s=np.inf if is_silent else longest_s,
    )
    for cause in incident.causes:
        yield cause.name, cover
    for each in incident.operations:
        # The first minutes of a long incident need not show every operation that it affects.
        operation = None if incident.outlasts_spans else each.series_operation
        yield (
            each.service,
            cover._replace(operation=operation, has_failures=each.failed > 0),
        )
    # Background work has no affected requests, and neither has an incident without spans.
    counted = {each.service.rpartition("/")[2] for each in incident.operations}
    for change in incident.changes:
        series, effect, *_ = change.track
        is_counted = series.service.rpartition("/")[2] in counted
        # A backlog counts the jobs of its workers, but not their failed polls.
        is_poll = main.is_backlog and effect is Effect.FAILING
        if not change.is_secondary and (is_poll or not is_counted):
            yield (
                series.service,
                cover._replace(
                    operation=series.operation, has_failures=effect in FAILURES
                ),
            )


def with_bypass(incident: Incident, changes: Iterable[Change]) -> Incident:
    """Set `is_bypassed` on an open incident if `changes` show that its requests succeed again.

    Failed calls are tracked by address. If an untraced dependency moves, as when a database
    fails over, that address is not called again, so its track never shows the recovery.
    """
    if not incident.is_open:
        return incident
    failed = {
        (each.service, each.series_operation)
        for each in incident.operations
        if each.failed
    }
    own = [
        each.progress
        for each in changes
        for series, effect, *_ in [each.track]
        if (series.signal, effect) == (Signal.REQUEST, Effect.FAILING)
        and series.environment == incident.main.environment
        and any(
            operation == series.operation and denotes(name, series.service)
            for name, operation in failed
        )
        and each.start_s <= incident.end_s <= each.progress.end_s + QUIET_S
    ]
    is_bypassed = bool(own) and all(each.status is Status.RECOVERED for each in own)
    return replace(incident, is_bypassed=is_bypassed)


def harmless_incidents(episodes: Iterable[Episode]) -> Iterator[Incident]:
    """Yield harmless slowdowns as minor incidents, so their slow callers are not reported either."""
    for each in episodes:
        if each.is_period and (
            each.hold_rule == "warm_up" or (each.hold_rule and each.is_minor)
        ):
            yield Incident([replace(each, is_minor=True)], [])


def unexplained(
    changes: Iterable[Change], incidents: Sequence[Incident], history: History
) -> Iterator[Change]:
    """Yield the parts of unspecific anomalies, such as logged errors, that no incident accounts for."""
    covers = defaultdict(list)
    names = defaultdict(list)
    for incident in incidents:
        for service, cover in _covers(incident):
            key = incident.main.environment, service.rpartition("/")[2]
            covers[key].append(cover)
            names[key].append(service)
    times_s = {key: np.array([e[:2] for e in own]).T for key, own in covers.items()}
    for change in changes:
        series = change.track.series
        key = series.environment, series.server.rpartition("/")[2]
        # A service may have thousands of incidents, of which few are near in time.
        starts_s, ends_s = times_s.get(key, np.empty((2, 0)))
        is_near = (starts_s <= change.progress.end_s + thresholds.RECURRENCE_S) & (
            ends_s >= change.start_s - thresholds.RECURRENCE_S
        )
        own = [
            covers[key][at]
            for at in np.flatnonzero(is_near)
            if denotes(names[key][at], series.server)
        ]
        if change.track.symptom:
            # Clients that wait or give up send fewer requests, but only while a fault lasts.
            if not any(each.coincides(change) for each in own):
                yield change
            continue
        ranges_s = [(e.start_s, e.end_s) for e in own if e.accounts_for(change)]
        if change.track.effect is Effect.LOGGING:
            ranges_s += _outages_of_callees(change, incidents, history)
        yield from _uncovered_parts(change, sorted(ranges_s), history)


def _outages_of_callees(
    change: Change, incidents: Iterable[Incident], history: History
) -> Iterator[tuple[float, float]]:
    """Yield the periods of the callees' outages that began when a service started logging errors."""
    own = change.track.series
    for each in incidents:
        # Logs are complete, whereas a sample misses the first failures.
        gaps_s = [e.usual_gap_s for e in each.changes if e.is_sampled]
        unseen_s = min(AFTERMATH_S, thresholds.MIN_GAP_RATIO * min(gaps_s, default=0))
        lag_s = each.start_s - change.start_s
        if -thresholds.ONSET_S <= lag_s <= thresholds.ONSET_S + unseen_s and (
            each.main.environment,
            each.main.effect,
        ) == (own.environment, Effect.FAILING):
            before = history.summary(
                thresholds.RESOLUTIONS_S[1],
                each.start_s - thresholds.BASELINE_S,
                each.start_s,
            )
            callees = {
                series.server for series in before.series if series[:2] == own[:2]
            }
            if each.main.subsystem in callees:
                yield each.start_s, each.end_s


def is_explained_by_callees(
    change: Change, episode: Episode, incidents: Iterable[Incident], history: History
) -> bool:
    """Return whether logged errors last only as long as the incidents of the callees that they name."""
    names = named_callees(episode)
    ranges_s = sorted(
        (each.start_s, each.end_s)
        for each in incidents
        if each.main.environment == episode.environment
        and not each.is_minor
        and each.start_s <= change.progress.end_s + QUIET_S
        and each.end_s >= change.start_s - QUIET_S
        and any(denotes(each.main.subsystem, name) for name in names)
    )
    return not any(_uncovered_parts(change, ranges_s, history))


@rule
def _uncovered_parts(
    change: Change, covers: Sequence[tuple[float, float]], history: History
) -> Iterator[Change]:
    """Yield the substantial parts of an anomaly that lie outside the time ranges in `covers`."""
    if not covers:
        yield change
        return
    # The ends of a change are uncertain, by more if it is small or its requests are rare.
    odds = change.odds[1]
    slack_s = max(
        AFTERMATH_S, 3 * change.step_s, -change.recovery * change.usual_gap_s / odds
    )
    first_s, last_s = change.start_s, change.progress.last_s
    for start_s, end_s in [*covers, (np.inf, np.inf)]:
        until_s = min(start_s - QUIET_S, last_s)
        is_known = change.alarm_s + change.step_s < until_s or first_s > change.start_s
        if is_known and until_s - first_s > slack_s:
            # The usual few stalls or logged errors can prolong a change beyond its fault.
            part = _part(change, first_s, until_s, history)
            if part.progress.weight >= _MIN_WEIGHTS.get(
                change.track.effect, thresholds.MIN_AFFECTED
            ):
                yield part
        first_s = max(first_s, end_s + QUIET_S)


def _weight_by(change: Change, at_s: float, history: History) -> float:
    """Return the estimated number of abnormal observations of a change up to the time `at_s`."""
    times_s = [change.start_s - 1, *(each.last_s for each in change.checkpoints)]
    weights = [0, *(each.weight for each in change.checkpoints)]
    at = bisect_right(times_s, at_s) - 1
    if at_s <= change.start_s or at == len(times_s) - 1:
        return 0 if at_s <= change.start_s else weights[at]
    summary = history.summary(change.step_s, times_s[at], at_s)
    cells = Observer(summary, change.track.effect).of(change.track)
    if not len(cells):  # The summaries have expired.
        return float(np.interp(at_s, times_s, weights))
    is_counted = (cells["start_s"] > times_s[at]) & (cells["start_s"] <= at_s)
    is_counted &= cells["level"] >= change.level
    return min(weights[at] + float(cells["weight"][is_counted].sum()), weights[at + 1])


def _part(change: Change, first_s: float, last_s: float, history: History) -> Change:
    """Return a copy of a detected change that is cut to a time range."""
    earlier, total = (_weight_by(change, each, history) for each in (first_s, last_s))
    progress = change.progress._replace(weight=total - earlier)
    if last_s < progress.last_s:
        progress = progress._replace(
            last_s=last_s, end_s=last_s, status=Status.RECOVERED
        )
    alarm_s = max(change.alarm_s, first_s // change.step_s * change.step_s)
    return replace(change, start_s=first_s, alarm_s=alarm_s, checkpoints=(progress,))
