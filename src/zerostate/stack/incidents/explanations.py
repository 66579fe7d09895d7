"""The stored explanations of changes, and the incidents that they add up to."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from operator import le
from time import monotonic
from typing import Final, NamedTuple, final

from zerostate.errors import QueryDeadlineError, ZeroStateError
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.feed import RECENT_S
from zerostate.stack.derived.limits import SLICE_S
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.episode_builder import EpisodeBuilder, EpisodeQuery
from zerostate.stack.incidents.error_logs import log_episode
from zerostate.stack.incidents.expired_text import TextEraser
from zerostate.stack.incidents.summariser import Summariser
from zerostate.stack.incidents.volumes import Volumes
from zerostate.stack.store.context.cancellation import SLOW_READ_ERRORS
from zerostate.trace_analysis.incidents.detector.records import Change, Hold
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.episodes.named_callees import named_callees
from zerostate.trace_analysis.incidents.episodes.without_spans import (
    chart_of,
    chart_step_s,
    episode_without_spans,
)
from zerostate.trace_analysis.incidents.impact.windows import clusters, window_s
from zerostate.trace_analysis.incidents.lifecycle.harmless import harmless_changes
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.lifecycle.present import (
    latest_window,
    up_to_date,
    without_later_faults,
)
from zerostate.trace_analysis.incidents.lifecycle.recurrence import assemble
from zerostate.trace_analysis.incidents.lifecycle.rounds import IncidentRecord
from zerostate.trace_analysis.incidents.lifecycle.unexplained import (
    harmless_incidents,
    is_explained_by_callees,
    unexplained,
    with_bypass,
)
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.messages import CONTEXT_MINUTES
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    BASELINE_S,
    EXPORT_DELAY_S,
)

_LATEST: Final = "+latest"
"""The suffix of the key under which the last minutes of a cluster are stored."""

_SIMULTANEOUS_S: Final = 120
"""Without their spans, changes that start this close together are taken for one fault."""

_SECONDARY: Final = (Signal.REQUEST, Signal.UNFINISHED, Signal.LOG)


class Outcome(NamedTuple):
    """The result of diagnosis: incidents, changes held as harmless, and the keys of handled changes."""

    incidents: list[tuple[Incident, Chart]]
    holds: list[tuple[Change, Hold]]
    accounted: set[str]


class _Explained(NamedTuple):
    """The stored diagnosis of related changes, with the inputs that show whether it is outdated.

    Attributes:
        volume: The log records and the data points in the window.
    """

    window_s: tuple[int, int]
    version: int
    inputs: list[tuple[str, float, float, int, bool]]
    is_settled: bool
    episodes: list[Episode]
    volume: tuple[int, int] = (0, 0)


class _Charted(NamedTuple):
    """A chart, with what it was computed from.

    Attributes:
        version: Its step, its end, and the version of its summaries.
        later_version: The version of the following minutes, whose spans may end its
            requests or consume its messages.
    """

    version: tuple[int, int, int]
    chart: Chart
    later_version: int = 0


@final
class StoredExplanations:
    """The stored diagnoses of changes, which are recomputed from spans when their inputs change.

    Attributes:
        backlog: The spans that remained to be read for the past after the last round.
    """

    def __init__(
        self,
        database: Database,
        sources: Sources,
        summariser: Summariser,
        problems: Problems,
    ) -> None:
        """Load the stored state. Blocks."""
        self._database, self._sources, self._summariser = database, sources, summariser
        self._archive = summariser.archive
        self._problems = problems
        self._evidence = EvidenceReader(sources.analysis, sources.logs, sources.metrics)
        self._builder = EpisodeBuilder(self._evidence, problems)
        self._volumes = Volumes(self._evidence, sources.journals)
        self._arrivals: object = None
        self._earlier_arrivals: object = None
        self._awaits_signals = False
        self._skips_reads = False
        self._unread: list[Change] = []
        self._deadline_s = math.inf
        self._deferred: set[int] = set()
        self.backlog = 0
        self._explained = database.records("episodes", _Explained)
        self._charts = database.records("charts", _Charted)
        self._explained_at: dict[str, tuple[float, int]] = {}
        """When each cluster was last explained, and the version of its minutes until its end."""

    @property
    def is_settled(self) -> bool:
        """Whether the diagnoses are final unless spans change, so that later rounds can reuse them."""
        is_settled = all(each.is_settled for each in self._explained.values())
        return is_settled and not (self._awaits_signals or self.backlog)

    def save_all(self) -> None:
        """Write the state to a new database. Blocks."""
        self._database.update_records("episodes", {}, self._explained)
        self._database.update_records("charts", {}, self._charts)

    def erase_text(self, eraser: TextEraser) -> None:
        """Remove the text of expired telemetry from the stored state. Blocks."""
        explained = {
            eraser.key(key): each._replace(
                inputs=[(eraser.key(own[0]), *own[1:]) for own in each.inputs],
                episodes=list(map(eraser.episode, each.episodes)),
            )
            for key, each in self._explained.items()
        }
        charts = {
            key: each._replace(chart=eraser.chart(each.chart))
            for key, each in self._charts.items()
        }
        self._database.update_records("episodes", self._explained, explained)
        self._database.update_records("charts", self._charts, charts)
        self._explained, self._charts = explained, charts

    def _storage_key(self, first: Change) -> str:
        """Return the key under which the diagnosis of related changes is stored.

        This is the key of the first change. If its spans have expired, the diagnosis cannot be
        repeated, so the key of a stored one that includes this change is used.
        """
        key, has_spans = first.key, int(first.start_s // 60) in self._summariser.counts
        if has_spans or key in self._explained:
            return key
        for stored_key, each in self._explained.items():
            if stored_key.endswith(_LATEST):
                continue
            followed = (own for episode in each.episodes for own in episode.changes)
            if key in followed or any(key == own[0] for own in each.inputs):
                return stored_key
        return key

    async def incidents(
        self,
        changes: Sequence[Change],
        other_telemetry_s: Mapping[str, float],
        records: Collection[IncidentRecord],
        now_s: float,
    ) -> Outcome:
        """Explain the changes that have no hold."""
        self._earlier_arrivals, self._arrivals = (
            self._arrivals,
            self._sources.arrivals(),
        )
        self._awaits_signals, self._deadline_s = False, math.inf
        self._deferred, self._unread = set(), []
        # Further reads of a slow store would delay the notification by minutes.
        self._skips_reads = self._summariser.is_outpaced
        found, explained = dict[str, Change](), dict[str, _Explained]()
        episodes, latest, incidents = list[Episode](), list[Episode](), list[Incident]()
        by_stage = defaultdict(list)
        for change in changes:
            by_stage[_stage(change)].append(change)
        for stage, own in sorted(by_stage.items()):
            parts = own
            if stage:
                harmless = harmless_incidents(_episodes_of(explained))
                rest = unexplained(own, [*incidents, *harmless], self._archive)
                parts = await asyncio.to_thread(list, rest)
            found |= {each.key: each for each in parts}
            # Only the changes of subsystems and of whole requests are explained together.
            groups = clusters(parts) if stage <= 1 else ([each] for each in parts)
            for cluster in sorted(groups, key=lambda each: -each[0].start_s):
                first, last = await self._explain_cluster(cluster, explained, now_s)
                if await self._logs_an_incident(cluster[0], first, incidents):
                    del found[cluster[0].key]
                    continue
                last = without_later_faults(last, cluster, episodes)
                episodes += up_to_date(first, last, found, other_telemetry_s)
                latest += last
            if parts:
                incidents = assemble(
                    episodes, found, other_telemetry_s, latest, records
                )
        if not self._awaits_signals:
            self._volumes = Volumes(self._evidence, self._sources.journals)
        incidents = [with_bypass(each, changes) for each in incidents]
        counts = self._summariser.counts
        self.backlog = sum(counts.get(each, 1) for each in self._deferred)
        holds = harmless_changes(found, incidents, _episodes_of(explained))
        if self.backlog:
            # Until the past is explained, it is unknown which of its explanations are obsolete.
            explained, holds = self._explained | explained, []
        charts = await asyncio.to_thread(self._store, explained, incidents)
        if all(each.is_settled for each in explained.values()):
            self._summariser.reader.release_windows()
        # A secondary change that was not explained belongs to the incident that covers it.
        accounted = {each.key for each in changes if each.is_secondary} - found.keys()
        accounted.update(key for each in incidents for key in each.reported_changes)
        accounted.update(each.key for each, _ in holds)
        return Outcome(list(zip(incidents, charts, strict=True)), holds, accounted)

    async def _logs_an_incident(
        self, change: Change, episodes: Sequence[Episode], incidents: Sequence[Incident]
    ) -> bool:
        """Return whether a change consists of error logs about the cause of one of `incidents`."""
        if not (episodes and named_callees(episodes[0])):
            return False
        return await asyncio.to_thread(
            is_explained_by_callees, change, episodes[0], incidents, self._archive
        )

    def episodes(self) -> list[Episode]:
        """Return all stored episodes, including those that are no incident."""
        return _episodes_of(self._explained)

    def forget(self, minutes: Iterable[int]) -> None:
        """Drop the explanations that have read any of the minutes. Blocks."""
        deleted = set(minutes)
        kept = {
            key: each
            for key, each in self._explained.items()
            if deleted.isdisjoint(range(each.window_s[0] // 60, each.window_s[1] // 60))
        }
        self._database.update_records("episodes", self._explained, kept)
        self._explained = kept
        self._builder.forget()

    async def forget_logs(self) -> None:
        """Drop the reasons that may quote deleted log records.

        An unchanged number of records does not prove that none was deleted, since others may have
        arrived. Such reasons are retained only if that number is unchanged and their spans have
        expired, so that they could not be recomputed.
        """
        kept = dict(self._explained)
        for key, each in self._explained.items():
            reasons = (reason for e in each.episodes for reason in e.reasons)
            if not any(reason.query.signal == "logs" for reason in reasons):
                continue
            records, _ = await self._evidence.volume(*each.window_s)
            has_spans = self._archive.version(*each.window_s) >= each.version
            if has_spans or records != each.volume[0]:
                episodes = [
                    replace(
                        e,
                        reasons=tuple(r for r in e.reasons if r.query.signal != "logs"),
                    )
                    for e in each.episodes
                ]
                kept[key] = each._replace(episodes=episodes, volume=(0, 0), inputs=[])
        await asyncio.to_thread(
            self._database.update_records, "episodes", self._explained, kept
        )
        self._explained = kept
        self._builder.forget()

    async def _explain_cluster(
        self, cluster: Sequence[Change], explained: dict[str, _Explained], now_s: float
    ) -> tuple[list[Episode], list[Episode]]:
        """Diagnose the first and the last minutes of related changes, and return the episodes of each.

        The results are also added to `explained`.
        """
        key, found = self._storage_key(cluster[0]), list[list[Episode]]()
        first_s, _ = range_s = window_s(cluster, self._summariser.counts)
        healthy_s = first_s, int(cluster[0].start_s // 60) * 60
        for own, query in (
            (key, EpisodeQuery(cluster, range_s)),
            (key + _LATEST, EpisodeQuery(*latest_window(cluster), healthy_s)),
        ):
            new = await self._explain(own, query, now_s) if query.changes else None
            explained |= {own: new} if new else {}
            found.append([e for e in new.episodes if not e.hold_rule] if new else [])
        return found[0], found[1]

    async def _explain(
        self, key: str, query: EpisodeQuery, now_s: float
    ) -> _Explained | None:
        cluster, (first_s, end_s) = query.changes, query.window_s
        hanging = self._summariser.hanging.summaries
        is_hanging = any(first_s <= minute * 60 < end_s for minute in hanging)
        inputs = [
            (
                e.key,
                e.start_s,
                min(e.progress.end_s if is_hanging else e.progress.last_s, end_s),
                e.level,
                e.closed_s > end_s,
            )
            for e in cluster
        ]
        is_settled = now_s > end_s + 2 * EXPORT_DELAY_S
        version = self._archive.version(first_s, end_s)
        new = _Explained((first_s, end_s), version, inputs, is_settled, [])
        old = self._explained.get(key)
        # Once spans have expired, they cannot improve an explanation.
        if old is not None and (
            self._archive.version(*old.window_s) < old.version
            or self._awaits_settling(key, old, new, cluster)
        ):
            return old
        if old is not None and self._is_inherited(old, cluster):
            return old._replace(is_settled=True)
        is_same = old is not None and old[:4] == new[:4]
        is_live = now_s < end_s + RECENT_S if query.healthy_s else not is_settled
        is_due = is_live or monotonic() < self._deadline_s
        if is_same or is_due:
            volume = await self._volume(new, old if is_same else None, now_s)
            new = new._replace(volume=volume)
        if old is not None and is_same and all(map(le, new.volume, old.volume)):
            return old
        if not is_due:
            # The past is explained in slices, so that new data does not wait for it.
            self._deferred.update(range(first_s // 60, end_s // 60))
            # Without its inputs, it stays due when no more logs or metrics arrive.
            return old and old._replace(inputs=[])
        if self._archive.minute_at(cluster[0].start_s) is None and (
            query.healthy_s or not any(each.is_open for each in cluster)
        ):
            return None
        # Evidence that keeps timing out would otherwise use up every slice.
        is_retry = old is not None and not old.is_settled and old[:3] == new[:3]
        if not (is_live or is_retry):
            self._deadline_s = min(self._deadline_s, monotonic() + SLICE_S)
        failed = [episode_without_spans(each, is_failed=True) for each in cluster]
        episodes, is_complete = [] if query.healthy_s else failed, True
        with self._problems.isolate("the explanation of an incident"):
            query = query._replace(volume=new.volume, is_settled=is_settled)
            try:
                episodes, is_complete = await self._episodes(query, now_s)
            except SLOW_READ_ERRORS:
                episodes, is_complete = self._while_unread(query, old, episodes), False
        self._explained_at[key] = now_s, self._archive.version(first_s, _end_s(cluster))
        if not (is_complete or is_settled):
            # Otherwise the next round would find the same inputs, and not retry.
            new = new._replace(inputs=[])
        return new._replace(episodes=episodes, is_settled=is_settled and is_complete)

    def _while_unread(
        self, query: EpisodeQuery, old: _Explained | None, unexplained: list[Episode]
    ) -> list[Episode]:
        """Return the episodes of a query whose spans could not be read in this round.

        Only spans show whether simultaneous changes share a cause. The first is reported,
        because changes that name a subsystem are explained first.
        """
        change = query.changes[0]
        is_covered = any(_may_share_cause(change, each) for each in self._unread)
        self._skips_reads = True
        episodes = old.episodes if old else []
        episodes = episodes or ([] if is_covered else unexplained)
        if episodes:
            self._unread.append(change)
        return episodes

    def _awaits_settling(
        self, key: str, old: _Explained, new: _Explained, cluster: Sequence[Change]
    ) -> bool:
        """Return whether a fault that has ended can keep its diagnosis until its time range is complete.

        Only healthy requests are still arriving, and the final diagnosis will include them.
        """
        last_s = _end_s(cluster)
        explained_s, version = self._explained_at.get(key, (0, 0))
        return (
            not new.is_settled
            and (old.window_s, old.inputs) == (new.window_s, new.inputs)
            and explained_s > last_s + AFTERMATH_S
            and self._archive.version(new.window_s[0], last_s) == version
        )

    def _is_inherited(self, old: _Explained, cluster: Sequence[Change]) -> bool:
        """Return whether an earlier release has explained these changes from the same spans."""
        return (
            (old.is_settled or not any(each.is_open for each in cluster))
            and any(not each.is_period for each in old.episodes)
            and {each.key for each in cluster} <= {each[0] for each in old.inputs}
            and self._archive.version(*old.window_s) == old.version
        )

    async def _volume(
        self, new: _Explained, old: _Explained | None, now_s: float
    ) -> tuple[int, int]:
        """Count the log records and data points of a window, while more of them may arrive."""
        minutes = self._archive.minutes
        stored_s = (minutes[n].stored_s for n in self._archive.numbers(*new.window_s))
        is_recent = max(stored_s, default=0) > now_s - RECENT_S
        self._awaits_signals |= is_recent
        has_arrivals = (
            self._arrivals is None or self._arrivals != self._earlier_arrivals
        )
        if old is not None and not (is_recent and has_arrivals):
            return old.volume
        try:
            return await self._volumes.count(new.window_s)
        except ZeroStateError:
            return old.volume if old else (0, 0)

    async def _episodes(
        self, query: EpisodeQuery, now_s: float
    ) -> tuple[list[Episode], bool]:
        """Return the episodes of a query, and whether all their evidence could be read."""
        first, counts = query.changes[0], self._summariser.counts
        if first.track.effect is Effect.LOGGING:
            return [await log_episode(self._sources.logs, first, self._archive)], True
        minute, hanging = int(first.start_s // 60), self._summariser.hanging
        if first.description or (
            minute not in counts and minute not in hanging.summaries
        ):
            return [] if query.healthy_s else list(
                map(episode_without_spans, query.changes)
            ), True
        if self._skips_reads:
            raise QueryDeadlineError("an earlier read of this round was too slow")
        (first_s, end_s), reader = query.window_s, self._summariser.reader
        parts = await reader.window(first_s, end_s, counts, now_s)
        if query.healthy_s:
            parts += await reader.window(*query.healthy_s, counts, now_s)
        starts_s = hanging.charges.rows["request_start_s"]
        parts.append(hanging.charges.where((starts_s >= first_s) & (starts_s < end_s)))
        return await self._builder.episodes(parts, query, now_s)

    def _store(
        self, explained: dict[str, _Explained], incidents: Sequence[Incident]
    ) -> list[Chart]:
        charts = {
            each.derived_id: self._chart(each)
            for each in incidents
            if each.outlasts_spans or each.development or len(each.periods_s) > 1
        }
        self._database.update_records("episodes", self._explained, explained)
        self._database.update_records("charts", self._charts, charts)
        self._explained, self._charts = explained, charts
        for key in self._explained_at.keys() - explained.keys():
            del self._explained_at[key]
        return [
            charts[e.derived_id].chart if e.derived_id in charts else e.main.chart
            for e in incidents
        ]

    def _chart(self, incident: Incident) -> _Charted:
        start_s, end_s = incident.start_s, incident.end_s
        step_s = chart_step_s(start_s, end_s)
        last_s = int(end_s) // step_s * step_s
        version = (
            step_s,
            last_s,
            self._archive.version(2 * start_s - end_s - BASELINE_S, last_s),
        )
        later_version = self._archive.version(last_s, last_s + 60 * CONTEXT_MINUTES)
        old = self._charts.get(incident.derived_id)
        # Once its own spans expire, later ones cannot improve a chart.
        if (
            old is not None
            and old.version[:2] == version[:2]
            and (old.version, old.later_version) >= (version, later_version)
        ):
            return old
        chart = incident.main.chart
        with self._problems.isolate("the chart of an incident"):
            chart = chart_of(incident.main.track, start_s, end_s, self._archive)
        return _Charted(version, chart, later_version)


def _end_s(cluster: Sequence[Change]) -> float:
    return max(each.progress.end_s for each in cluster)


def _stage(change: Change) -> int:
    """Return the stage in which a change is diagnosed; those that name a subsystem come first.

    A change of a later stage, such as logged errors, is reported only if no earlier incident
    explains it.
    """
    if change.track.symptom:
        return len(_SECONDARY) + 1
    signal = change.track.series.signal
    return _SECONDARY.index(signal) + 1 if signal in _SECONDARY else 0


def _episodes_of(explained: Mapping[str, _Explained]) -> list[Episode]:
    return [episode for each in explained.values() for episode in each.episodes]


def _may_share_cause(change: Change, other: Change) -> bool:
    return (
        change.track.series.environment == other.track.series.environment
        and abs(change.start_s - other.start_s) <= _SIMULTANEOUS_S
    )
