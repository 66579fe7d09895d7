"""An incident: all occurrences of one fault, with its current status, counts and causes."""

import hashlib
import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import accumulate
from typing import Final, NamedTuple, Self

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import (
    Change,
    Hold,
    Reason,
    Status,
)
from zerostate.trace_analysis.incidents.episodes.developments import differs, subject_of
from zerostate.trace_analysis.incidents.episodes.episode import (
    MAX_CAUSES,
    Cause,
    Episode,
)
from zerostate.trace_analysis.incidents.grouping.affected import OperationImpact
from zerostate.trace_analysis.incidents.impact.windows import reach_s
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, FAILURES, Effect
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.facts import Fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    QUIET_S,
)

IDLE_GAPS: Final = 10
"""A rare operation has no data after this many of its usual intervals."""


_CALLS: Final = (Signal.CALL, Signal.CONNECTION)

_BUSIER_RATIO: Final = 4


OF_THE_REQUESTS: Final = ("attribute", "line")
"""These reasons describe the requests of one episode, and may be false for the others."""


def short_hash(environment: str, subsystem: str) -> str:
    text = f"{environment}\0{subsystem}".encode(errors="replace")
    return hashlib.blake2b(text, digest_size=4).hexdigest()


class Severity(NamedTuple):
    """Whether requests now fail, the share that does, and the time added to each request."""

    is_failing: bool = False
    failed_share: float = 0
    delay_s: float = 0

    def at_least(self, other: "Severity") -> "Severity":
        return Severity._make(map(max, self, other))


@dataclass(frozen=True)
class Incident:
    """The occurrences (`episodes`) of one fault by start, and the changes that revealed them.

    Attributes:
        other_telemetry_s: For its open silences, the time of the latest other telemetry.
        is_bypassed: Whether its requests succeed again, without the calls that failed.
        latest: For its long changes, by key, the episode of their last minutes.
        hold: Why its notification is withheld.
        due_s: When the last hold of its changes lapsed, if they had any.
        id: The id that its lifecycle has assigned.
    """

    episodes: Sequence[Episode]
    changes: Sequence[Change]
    other_telemetry_s: float = 0
    is_bypassed: bool = False
    latest: Mapping[str, Episode] = field(default_factory=dict)
    hold: Hold | None = None
    due_s: float = 0
    id: str = ""

    @property
    def derived_id(self) -> str:
        """The id for a new incident: the time of its first alarm, and a hash of environment and subsystem."""
        first = self.episodes[0]
        return (
            f"{int(first.alarm_s):08x}{short_hash(first.environment, first.subsystem)}"
        )

    @property
    def reported_changes(self) -> set[str]:
        """The keys of the changes that decide when it ends, or whose requests it counts."""
        counted = {key for each in self.episodes for key in each.counted_changes}
        return counted | {each.key for each in self.changes}

    def named(self, incident_id: str) -> Self:
        return self if incident_id == self.id else replace(self, id=incident_id)

    @cached_property
    def _present(self) -> Sequence[Episode]:
        """The episodes that are still going on, or else all."""
        open_s = {
            each.key: max(AFTERMATH_S, IDLE_GAPS * each.usual_gap_s / (each.share or 1))
            for each in self._open
        }
        return [
            episode
            for episode in self.episodes
            if any(
                self._end_of(episode) >= self.end_s - open_s[key]
                for key in open_s.keys() & episode.changes
            )
        ] or self.episodes

    @cached_property
    def _largest(self) -> Episode:
        # The times of a nested change are relative to a slowdown that the incident includes.
        nested = {each.key for each in self.changes if each.is_nested}
        outer = [
            e
            for e in self._present
            if not (e.is_minor or (e.changes and nested.issuperset(e.changes)))
        ]
        return max(
            outer or self._present,
            key=lambda e: (
                not e.is_minor,
                e.failed_requests,
                e.is_period and e.effect not in DELAYS,
                e.requests * e.time_s,
                e.requests,
            ),
        )

    def _latest_of(self, episode: Episode) -> Episode:
        """Return the separate diagnosis of a long episode's last minutes, or else the episode itself."""
        own = [self.latest[key] for key in episode.changes if key in self.latest]
        if episode.is_period:
            # A change that began long before a period has last minutes that are its first.
            own = [
                each for each in own if each.start_s >= episode.start_s + AFTERMATH_S
            ]
        return max(own, key=lambda e: (e.failed_requests, e.requests), default=episode)

    @cached_property
    def development(self) -> Episode | None:
        """The diagnosis of the largest episode's last minutes, if the fault has changed since it began."""
        latest = self._latest_of(self._largest)
        return latest if differs(self._largest, latest) else None

    @cached_property
    def main(self) -> Episode:
        """The occurrence of the fault whose diagnosis describes the incident.

        This is the largest one, or its last minutes if the incident is open and the fault has
        changed.
        """
        first, latest = self._largest, self.development
        if not (latest and self.is_open):
            return first
        circumstance = latest.circumstance
        if isinstance(circumstance, Fact):
            circumstance = circumstance.revised("detail", is_latest=True)
        return replace(
            latest, circumstance=circumstance, healthy_example=first.healthy_example
        )

    @cached_property
    def severity(self) -> Severity:
        latest = [
            max((each, self._latest_of(each)), key=lambda e: e.known_s)
            for each in self._present
        ]
        failed = sum(
            e.progress.weight for e in self._open if e.track.effect in FAILURES
        )
        # The share of a silence is that of the missing requests. A single job has none.
        missing = (
            each.share
            for each in self._open
            if each.track.effect is Effect.SILENT
            and not each.track.series.operation
            and self.main.effect is Effect.SILENT
        )
        if self.main.has_stopped_workers and not self.resumed_s:
            return Severity(is_failing=True, failed_share=1)
        return Severity(
            self.main.effect not in DELAYS or failed >= thresholds.MIN_BASELINE,
            min(1, max([sum(each.failed_share for each in latest), *missing])),
            sum(each.delay_s for each in latest),
        )

    @property
    def resumed_s(self) -> float:
        """When its stopped workers consumed again, or 0, also if they have stopped repeatedly."""
        is_single = sum(each.has_stopped_workers for each in self.episodes) == 1
        return self.main.resumed_s if is_single else 0

    @cached_property
    def topic(self) -> str:
        """A hash that changes when the cause changes, a reason is first found, or the fault changes."""
        development = self.development and subject_of(self.development)
        return short_hash(self.causes[0].name, repr((bool(self.reasons), development)))

    @property
    def is_minor(self) -> bool:
        """Whether it has harmed no request noticeably, in its first minutes or in its last."""
        return all(
            each.is_minor and self._latest_of(each).is_minor for each in self.episodes
        )

    @property
    def start_s(self) -> float:
        return self.episodes[0].start_s

    @cached_property
    def periods_s(self) -> list[tuple[float, float]]:
        """The time ranges in which the fault occurred, joined where they overlap or nearly do."""
        periods: list[tuple[float, float]] = []
        for episode in self.episodes:
            start_s, end_s = episode.start_s, self._end_of(episode)
            if periods and start_s <= periods[-1][1] + QUIET_S:
                start_s, earlier_s = periods.pop()
                end_s = max(end_s, earlier_s)
            periods.append((start_s, end_s))
        return periods

    @property
    def end_s(self) -> float:
        return self.periods_s[-1][1]

    @cached_property
    def failures_around_s(self) -> tuple[float, float]:
        """For a slowdown, how long its subsystem failed before the first delay and after the last."""
        delays = [e for e in self.changes if e.track.effect in DELAYS]
        servers = self.main.subsystem, self.main.track.series.server
        own = (e for e in self.changes if e.track.series.server in servers)
        failures = [e for e in own if e.track.effect in FAILURES]
        # An exhausted pool or a backlog persists while it makes requests fail.
        is_wait = self.main.chart.series.signal in (Signal.CONNECTION, Signal.QUEUE)
        if self.main.effect not in DELAYS or is_wait or not (delays and failures):
            return 0, 0
        first_s, last_s = extent_s(delays)
        failing_s, failed_s = extent_s(failures)
        before_s = min(first_s, failed_s) - max(failing_s, self.start_s)
        after_s = min(failed_s, self.end_s) - max(last_s, failing_s)
        return before_s * (before_s > QUIET_S), after_s * (after_s > QUIET_S)

    @cached_property
    def _by_key(self) -> dict[str, Change]:
        return {each.key: each for each in self.changes}

    def _end_of(self, episode: Episode) -> float:
        ends_s = [episode.end_s]
        for change in filter(None, map(self._by_key.get, episode.changes)):
            if change.track.effect is Effect.SILENT:
                ends_s.append(
                    self.other_telemetry_s if change.is_open else change.progress.end_s
                )
            elif change.progress.last_s >= episode.known_s:
                ends_s.append(
                    min(change.progress.end_s, change.progress.seen_s + QUIET_S)
                )
        return max(ends_s)

    @cached_property
    def outlasts_spans(self) -> bool:
        """Whether the incident continued beyond the window whose spans were read to diagnose it."""
        return any(self._end_of(each) > each.known_s for each in self.episodes)

    @cached_property
    def _open(self) -> list[Change]:
        """The ongoing anomalies that keep the incident open.

        A rarely used operation that looks healthy again does not, once the others have recovered.
        """
        closed = sorted((e for e in self.changes if not e.is_open), key=reach_s)
        recovered = [e for e in closed if e.progress.status is Status.RECOVERED]
        weights = [0, *accumulate(e.progress.weight for e in reversed(recovered))][::-1]

        def is_over(change: Change) -> bool:
            """Return whether far busier changes have recovered, or another has outlasted it."""
            # A change also closes when a worse one takes its place, which is no recovery.
            since_s = max(reach_s(change) - QUIET_S, change.start_s)
            at = bisect_left(recovered, since_s, key=reach_s)
            is_outweighed = weights[at] >= _BUSIER_RATIO * change.progress.weight > 0
            is_sole = not closed or reach_s(closed[-1]) < reach_s(change)
            is_recent = reach_s(change) >= self.end_s - QUIET_S
            return is_outweighed or not (is_sole or is_recent)

        return [
            each
            for each in self.changes
            if each.is_open and not (each.progress.recovery and is_over(each))
        ]

    @property
    def is_open(self) -> bool:
        return bool(self._open)

    @property
    def ongoing_until_s(self) -> float:
        """The time after which the incident has no data, unless more arrives."""
        until_s = -math.inf
        for change in self._open:
            seen_s, idle_s = change.progress.seen_s, IDLE_GAPS * change.usual_gap_s
            if change.track.series.signal in _CALLS:
                seen_s = max(seen_s, change.progress.end_s)
            if change.track.effect is Effect.SILENT:
                seen_s, idle_s = self.other_telemetry_s, 0
            idle_s = max(thresholds.MAX_IDLE_S, idle_s, 2 * change.step_s)
            until_s = max(until_s, seen_s + idle_s)
        return until_s

    def status(self, now_s: float) -> Status:
        if now_s <= self.ongoing_until_s:
            return Status.ONGOING
        is_unconfirmed = not self.is_bypassed or any(
            each.track.series.signal not in _CALLS for each in self._open
        )
        if self._open and is_unconfirmed:
            return Status.NO_DATA
        is_adopted = any(
            each.progress.status is Status.ADOPTED for each in self.changes
        )
        return Status.ADOPTED if is_adopted else Status.RECOVERED

    @cached_property
    def _growth(self) -> tuple[float, float]:
        """The factors that extrapolate counts from the analysed spans to the entire incident.

        The first is for failed requests, and the second for the other affected ones.
        """
        if not self.outlasts_spans:
            return 1, 1
        factors: list[float] = []
        keys = {key for each in self.counted for key in each.changes}
        changes = [each for each in self.changes if each.key in keys]
        outer = {each.track for each in changes if not each.is_nested}
        for at, is_failure in enumerate((True, False)):
            # A pool counts the same observations as its series.
            totals: defaultdict[object, list[float]] = defaultdict(lambda: [0, 0])
            for change in changes:
                series, effect, is_pooled, _ = change.track
                is_repeated = change.is_nested and change.track in outer
                if (effect in FAILURES) is is_failure and not is_repeated:
                    totals[series.signal, series.server, effect, change.step_s][
                        is_pooled
                    ] += change.progress.weight
            seen = sum(each.abnormal[at] for each in self.counted)
            factor = sum(map(max, totals.values())) / seen if seen else 0
            # Only the spans of several episodes can overlap, and count an observation twice.
            factors.append(
                max(1, factor) if seen and len(self.counted) == 1 else factor
            )
        return factors[0] or factors[1] or 1, factors[1] or factors[0] or 1

    @property
    def counted(self) -> Sequence[Episode]:
        """The occurrences of the fault whose requests are added up.

        Minor ones would count requests twice, so they are used only if there are no others.
        """
        return [each for each in self.episodes if not each.is_minor] or self.episodes

    def _grown(self, affected: float, failed: float) -> tuple[int, int]:
        failures = failed * self._growth[0]
        return round(failures + (affected - failed) * self._growth[1]), round(failures)

    @cached_property
    def requests(self) -> tuple[int, int]:
        """The affected requests at their entry points, and the failed ones among them."""
        affected = sum(each.requests for each in self.counted)
        stored = (e for each in self.counted for e in each.operations if e.is_entry)
        failed = sum(each.failed_requests for each in self.episodes)
        if np.sum(
            [(0, 0), *((e.affected, e.failed) for e in stored)], axis=0
        ).tolist() != [affected, failed]:
            return self._grown(affected, failed)
        # An extrapolated total must round like the rows of its table.
        entries = [each for each in self.operations if each.is_entry]
        return sum(e.affected for e in entries), sum(e.failed for e in entries)

    @cached_property
    def is_estimate(self) -> bool:
        """Whether the counts come from a sample, or are extrapolated from the first minutes."""
        is_one_to_one = all(
            each.abnormal
            == (each.failed_requests, each.requests - each.failed_requests)
            for each in self.episodes
        )
        is_extrapolated = not is_one_to_one and any(each != 1 for each in self._growth)
        return is_extrapolated or any(each.is_estimate for each in self.episodes)

    @cached_property
    def operations(self) -> list[OperationImpact]:
        parts = defaultdict(list)
        for impact in (each for episode in self.counted for each in episode.operations):
            parts[impact.service, impact.operation, impact.is_entry].append(impact)
        found = []
        for key, own in parts.items():
            affected, failed, total = np.sum(
                [each[3:6] for each in own], axis=0
            ).tolist()
            grown, failures = self._grown(affected, failed)
            total = round(total * grown / max(affected, 1))
            impact = OperationImpact(*key, grown, failures, total)
            found.append(impact._replace(proxy_operation=own[0].proxy_operation))
        return sorted(found, key=lambda each: (-each.failed, -each.affected, each))

    @cached_property
    def causes(self) -> list[Cause]:
        causes: dict[str, Cause] = {}
        for episode in (self.main, *self.episodes):
            for cause in episode.causes:
                causes.setdefault(cause.name, cause)
        return list(causes.values())[:MAX_CAUSES]

    @cached_property
    def names(self) -> list[str]:
        """The names of the incident's subsystem, its causes and the affected services, in this order."""
        return [
            self.main.subsystem,
            *(each.name for each in self.causes),
            *(name for each in self.episodes for name, _ in each.path),
            *(each.service for each in self.operations),
        ]

    @cached_property
    def reasons(self) -> list[Reason]:
        """The reasons of the main episode, followed by reasons of other kinds from the other episodes."""
        found: dict[str, Reason] = {}
        is_revised = self.development and self.is_open
        for episode in (self.main, *(() if is_revised else self._present)):
            for reason in episode.reasons:
                if episode is self.main or reason.kind not in OF_THE_REQUESTS:
                    found.setdefault(reason.kind, reason)
        return list(found.values())


def extent_s(changes: Sequence[Change]) -> tuple[float, float]:
    return min(e.start_s for e in changes), max(e.progress.end_s for e in changes)
