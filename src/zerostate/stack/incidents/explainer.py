"""The stored explanations of changes, and the incidents that they add up to."""

import asyncio
import math
from collections.abc import Iterable, Sequence
from dataclasses import replace
from operator import le
from time import monotonic
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.errors import ZeroStateError
from zerostate.stack.incidents.database import Database
from zerostate.stack.incidents.error_logs import log_episode
from zerostate.stack.incidents.expired_text import TextEraser
from zerostate.stack.incidents.investigator import Inquiry, Investigator
from zerostate.stack.incidents.sources import Sources
from zerostate.stack.incidents.summariser import RECENT_S, SLICE_S, Summariser
from zerostate.stack.incidents.witnesses import Witnesses
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.trace_analysis.changes.detector.records import Change
from zerostate.trace_analysis.changes.episodes import Chart, Episode
from zerostate.trace_analysis.changes.incidents import Incident, clusters, window_s
from zerostate.trace_analysis.changes.measure.charges import Charges, Signal
from zerostate.trace_analysis.changes.measure.messages import CONTEXT_MINUTES
from zerostate.trace_analysis.changes.measure.timeline import Timeline
from zerostate.trace_analysis.changes.outlines import (
    chart_of,
    chart_step_s,
    outline,
)
from zerostate.trace_analysis.changes.recurrence import assemble
from zerostate.trace_analysis.changes.remainders import unexplained, with_bypass
from zerostate.trace_analysis.changes.thresholds import BASELINE_S, EXPORT_DELAY_S
from zerostate.trace_analysis.changes.tracks import Effect

_STAGES: Final = ((Signal.REQUEST,), (Signal.UNFINISHED,), (Signal.LOG,))
"""The secondary signals. Each is reported only where the earlier ones show nothing."""


class _Explained(NamedTuple):
    """The episodes of a cluster, with what they were computed from.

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
class Explainer:
    """Spans are read only while the start of a change is new. Later, its summaries suffice.

    Attributes:
        backlog: The spans that remained to be read for the past after the last round.
    """

    def __init__(
        self, database: Database, sources: Sources, summariser: Summariser
    ) -> None:
        """Load the stored state. Blocks."""
        self._database, self._sources, self._summariser = database, sources, summariser
        self._archive = summariser.archive
        self._witnesses = Witnesses(sources, summariser)
        self._investigator = Investigator(sources.evidence)
        self._arrivals: object = None
        self._earlier_arrivals: object = None
        self._awaits_signals = False
        self._deadline_s = math.inf
        self._deferred: set[int] = set()
        self.backlog = 0
        self._explained = database.facts("episodes", _Explained)
        self._charts = database.facts("charts", _Charted)
        self.witnessed_s = database.facts("witnesses", float)

    @property
    def is_settled(self) -> bool:
        """Whether the explanations can change only with the spans, and not with time."""
        is_settled = all(each.is_settled for each in self._explained.values())
        return is_settled and not (self._awaits_signals or self.backlog)

    def save_all(self) -> None:
        """Write the state to a new database. Blocks."""
        self._database.update_facts("episodes", {}, self._explained)
        self._database.update_facts("charts", {}, self._charts)
        self._database.update_facts("witnesses", {}, self.witnessed_s)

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
        witnessed_s = {eraser.key(key): at_s for key, at_s in self.witnessed_s.items()}
        self._database.update_facts("episodes", self._explained, explained)
        self._database.update_facts("charts", self._charts, charts)
        self._database.update_facts("witnesses", self.witnessed_s, witnessed_s)
        self._explained, self._charts, self.witnessed_s = explained, charts, witnessed_s

    def _storage_key(self, first: Change) -> str:
        """Return the key of the explanation of a cluster, given its first change.

        Without spans it cannot be made again, so it must survive a new first change.
        """
        key, has_spans = first.key, int(first.start_s // 60) in self._summariser.counts
        if has_spans or key in self._explained:
            return key
        for stored_key, each in self._explained.items():
            followed = (own for episode in each.episodes for own in episode.changes)
            if key in followed or any(key == own[0] for own in each.inputs):
                return stored_key
        return key

    async def witness(self, changes: Iterable[Change], now_s: float) -> bool:
        """Update `witnessed_s`, and return whether it has changed."""
        old = self.witnessed_s
        self.witnessed_s = await self._witnesses.update(changes, old, now_s)
        if self.witnessed_s != old:
            await asyncio.to_thread(
                self._database.update_facts, "witnesses", old, self.witnessed_s
            )
        return self.witnessed_s != old

    async def incidents(
        self, changes: Sequence[Change], now_s: float
    ) -> list[tuple[Incident, Chart]]:
        """Return the incidents of all changes, by start."""
        self._earlier_arrivals, self._arrivals = (
            self._arrivals,
            self._sources.arrivals(),
        )
        self._awaits_signals, self._deadline_s = False, math.inf
        self._deferred = set()
        found = [
            each
            for each in changes
            if not each.is_secondary
            and (each.track.effect is not Effect.SILENT or each.key in self.witnessed_s)
        ]
        explained = await self._explain(clusters(found), now_s)

        def assembled() -> list[Incident]:
            episodes = (e for each in explained.values() for e in each.episodes)
            return assemble(
                episodes, {each.key: each for each in found}, self.witnessed_s
            )

        incidents = assembled()
        for signals in _STAGES:
            own = [each for each in changes if each.track.series.signal in signals]
            remainders = unexplained(own, incidents, self._archive)
            if own and (parts := await asyncio.to_thread(list, remainders)):
                found += parts
                groups = (
                    clusters(parts)
                    if Signal.REQUEST in signals
                    else ([e] for e in parts)
                )
                explained |= await self._explain(groups, now_s)
                incidents = assembled()
        incidents = [with_bypass(each, changes) for each in incidents]
        counts = self._summariser.counts
        self.backlog = sum(counts.get(each, 1) for each in self._deferred)
        if self.backlog:
            # Until the past is explained, it is unknown which of its explanations are obsolete.
            explained = self._explained | explained
        charts = await asyncio.to_thread(self._store, explained, incidents)
        return list(zip(incidents, charts, strict=True))

    def forget(self, minutes: Iterable[int]) -> None:
        """Drop the explanations that have read any of the minutes. Blocks."""
        deleted = set(minutes)
        kept = {
            key: each
            for key, each in self._explained.items()
            if deleted.isdisjoint(range(each.window_s[0] // 60, each.window_s[1] // 60))
        }
        self._database.update_facts("episodes", self._explained, kept)
        self._explained = kept
        self._investigator.forget()

    async def forget_logs(self) -> None:
        """Drop the reasons that may quote deleted log records.

        A window may have gained as many records as it lost, so an unchanged count is
        trusted only if the spans that could restore the reasons have expired.
        """
        kept = dict(self._explained)
        for key, each in self._explained.items():
            reasons = (reason for e in each.episodes for reason in e.reasons)
            if not any(reason.query.signal == "logs" for reason in reasons):
                continue
            records, _ = await self._sources.evidence.volume(*each.window_s)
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
            self._database.update_facts, "episodes", self._explained, kept
        )
        self._explained = kept
        self._investigator.forget()

    async def _explain(
        self, groups: Iterable[Sequence[Change]], now_s: float
    ) -> dict[str, _Explained]:
        result = {}
        for cluster in sorted(groups, key=lambda each: -each[0].start_s):
            key = self._storage_key(cluster[0])
            first_s, end_s = window_s(cluster, self._summariser.counts)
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
            if old is not None and self._archive.version(*old.window_s) < old.version:
                result[key] = old
                continue
            is_same = old is not None and old[:4] == new[:4]
            is_due = not is_settled or monotonic() < self._deadline_s
            volume = (0, 0)
            if is_same or is_due:
                volume = await self._volume(new, old if is_same else None, now_s)
            if old is not None and is_same and all(map(le, volume, old.volume)):
                result[key] = old
            elif not is_due:
                # The past is explained in slices, so that new data does not wait for it.
                self._deferred.update(range(first_s // 60, end_s // 60))
                # Without its inputs, it stays due when no more logs or metrics arrive.
                result |= {key: old._replace(inputs=[])} if old else {}
            elif int(cluster[0].start_s // 60) in self._archive.minutes:
                # Evidence that keeps timing out would otherwise use up every slice.
                is_retry = old is not None and not old.is_settled and old[:3] == new[:3]
                if is_settled and not is_retry:
                    self._deadline_s = min(self._deadline_s, monotonic() + SLICE_S)
                new = new._replace(volume=volume)
                episodes, is_complete = await self._episodes(cluster, new, now_s)
                if not (is_complete or is_settled):
                    # Otherwise the next round would find the same inputs, and not retry.
                    new = new._replace(inputs=[])
                result[key] = new._replace(
                    episodes=episodes, is_settled=is_settled and is_complete
                )
        return result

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
            return await self._sources.evidence.volume(*new.window_s)
        except ZeroStateError:
            return old.volume if old else (0, 0)

    async def _episodes(
        self, cluster: Sequence[Change], explained: _Explained, now_s: float
    ) -> tuple[list[Episode], bool]:
        """Return the episodes of a cluster, and whether all their evidence could be read."""
        first, counts = cluster[0], self._summariser.counts
        if first.track.effect is Effect.LOGGING:
            return [await log_episode(self._sources.logs, first)], True
        minute = int(first.start_s // 60)
        if minute not in counts and minute not in self._summariser.hanging.summaries:
            return list(map(outline, cluster)), True
        parts = await self._summariser.reader.window(*explained.window_s, counts, now_s)
        hanging, (first_s, end_s) = self._summariser.hanging.charges, explained.window_s
        starts_s = hanging.rows["request_start_s"]
        parts.append(hanging.where((starts_s >= first_s) & (starts_s < end_s)))
        timeline = await asyncio.to_thread(_timeline, parts, first, now_s)
        inquiry = Inquiry(
            cluster, explained.window_s, explained.volume, explained.is_settled
        )
        return await self._investigator.episodes(timeline, inquiry)

    def _store(
        self, explained: dict[str, _Explained], incidents: Sequence[Incident]
    ) -> list[Chart]:
        charts = {
            each.id: self._chart(each)
            for each in incidents
            if each.outlasts_spans or len(each.periods_s) > 1
        }
        self._database.update_facts("episodes", self._explained, explained)
        self._database.update_facts("charts", self._charts, charts)
        self._explained, self._charts = explained, charts
        return [
            charts[e.id].chart if e.id in charts else e.main.chart for e in incidents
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
        old = self._charts.get(incident.id)
        # Once its own spans expire, later ones cannot improve a chart.
        if (
            old is not None
            and old.version[:2] == version[:2]
            and (old.version, old.later_version) >= (version, later_version)
        ):
            return old
        chart = chart_of(incident.main.track, start_s, end_s, self._archive)
        return _Charted(version, chart, later_version)


def _timeline(parts: Sequence[Charges], change: Change, now_s: float) -> Timeline:
    with CPU_LIMITER:
        charges = Charges.join(parts)
        environment, rows = change.track.series.environment, charges.rows
        is_own = np.array(
            [each.environment == environment for each in charges.series], bool
        )
        # After a request from a clock that is ahead, all other spans would seem overdue.
        is_wanted = is_own[rows["series"]] & (rows["request_start_s"] < now_s + 1)
        return Timeline(charges.where(is_wanted).compacted())
