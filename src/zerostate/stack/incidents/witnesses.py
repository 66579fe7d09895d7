"""The other telemetry that continues during a silence, and so shows that it is an outage."""

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple, final

from zerostate.stack.incidents.sources import Sources
from zerostate.stack.incidents.summariser import RECENT_S, Summariser
from zerostate.stack.store import LogQuery
from zerostate.trace_analysis.changes.detector.records import DOUBTFUL, Change, Witness
from zerostate.trace_analysis.changes.thresholds import MAX_IDLE_S, QUIET_S
from zerostate.trace_analysis.changes.tracks import Effect, Track
from zerostate.units import NS_PER_S

_WITNESS_S: Final = 60, 180
"""The time after the last request in which metrics or logs must continue. A program that is
stopped exports them once more, and one that is restarted logs before its first request."""

_MAX_PAUSE_S: Final = 3_600
"""After this long without any telemetry, later telemetry says nothing about a silence."""


_MAX_DELAY_S: Final = 900
"""Spans that arrive later than this come from an import or a replayed queue."""

_DELAY_SLACK_S: Final = 60


class _Delay(NamedTuple):
    """How late the spans of a service arrive, and when that was last seen."""

    length_s: float
    seen_s: float


@final
class Witnesses:
    def __init__(self, sources: Sources, summariser: Summariser) -> None:
        self._sources, self._summariser = sources, summariser
        self._checked: dict[str, object] = {}
        self._open: dict[str, Change] = {}
        self._delays: dict[Track, _Delay] = {}

    async def update(
        self, changes: Iterable[Change], known: dict[str, float], now_s: float
    ) -> dict[str, float]:
        """Return the time until which each silence that is an outage has been witnessed."""
        found, checked = {}, dict[str, object]()
        arrivals = self._sources.arrivals()
        silences = [each for each in changes if each.track.effect is Effect.SILENT]
        self._learn_delays(silences, now_s)
        for change in silences:
            if change.witness in DOUBTFUL or self._may_be_late(change, now_s):
                continue
            seen_s = known.get(change.key, 0)
            # A backlog is summarised newest first, and meanwhile looks like a gap.
            if not seen_s and self._summariser.is_pending(
                change.start_s, change.alarm_s
            ):
                continue
            if not seen_s and change.witness is Witness.SPANS:
                seen_s = change.alarm_s
            at_s = seen_s or change.start_s
            version = (
                arrivals,
                self._reported_s(change),
                self._summariser.archive.version(at_s, at_s + _MAX_PAUSE_S),
            )
            has_news = arrivals is None or self._checked.get(change.key) != version
            checked[change.key] = version
            if has_news and self._may_change(change, at_s, now_s):
                seen_s = seen_s or await self._first(change)
                while seen_s and change.is_open:
                    later_s = await self._later(change, seen_s, now_s)
                    if later_s <= seen_s:
                        break
                    seen_s = later_s
            if seen_s:
                found[change.key] = seen_s
        self._checked = checked
        return found

    def _learn_delays(self, silences: Sequence[Change], now_s: float) -> None:
        """Remember how late the spans were that have filled a gap since the last round."""
        keys = {each.key for each in silences}
        self._delays = {
            k: e for k, e in self._delays.items() if e.seen_s > now_s - _MAX_PAUSE_S
        }
        for key, change in self._open.items():
            if key not in keys and (delay_s := now_s - change.start_s) <= _MAX_DELAY_S:
                earlier_s = self._delays.get(change.track, _Delay(0, 0)).length_s
                self._delays[change.track] = _Delay(max(delay_s, earlier_s), now_s)
        self._open = {each.key: each for each in silences if each.is_open}

    def _may_be_late(self, change: Change, now_s: float) -> bool:
        delay = self._delays.get(change.track)
        return bool(
            change.is_open
            and delay
            and now_s - change.start_s < delay.length_s + _DELAY_SLACK_S
        )

    def _may_change(self, change: Change, at_s: float, now_s: float) -> bool:
        """Return whether telemetry for the time after `at_s` may still be arriving."""
        minute = self._summariser.archive.minutes.get(int(change.start_s // 60))
        is_new = minute is not None and minute.stored_s > now_s - RECENT_S
        return (
            is_new
            or change.key not in self._checked
            or now_s - at_s < _MAX_PAUSE_S + RECENT_S
        )

    async def _first(self, change: Change) -> float:
        first_s = max(change.start_s + _WITNESS_S[0], change.alarm_s)
        last_s = first_s + _WITNESS_S[1] - _WITNESS_S[0]
        if not change.is_open:
            last_s = min(last_s, change.progress.end_s - QUIET_S)
        return (
            await self._other_signals(change, first_s, last_s)
            if first_s < last_s
            else 0
        )

    async def _later(self, change: Change, seen_s: float, now_s: float) -> float:
        last_s = min(seen_s + max(_MAX_PAUSE_S, change.usual_gap_s), now_s)
        environment = change.track.series.environment
        later_s = await asyncio.to_thread(
            self._summariser.presence.last_request_s, environment, seen_s, last_s
        )
        if later_s < last_s - MAX_IDLE_S / 5:
            later_s = max(later_s, await self._other_signals(change, seen_s, last_s))
        return later_s

    def _reported_s(self, change: Change) -> float:
        since_s = change.start_s - MAX_IDLE_S
        return self._summariser.hanging.reported_s(*change.track.series[:2], since_s)

    async def _other_signals(
        self, change: Change, first_s: float, last_s: float
    ) -> float:
        """Return the time of the last data point, log record or hanging request in a range, or 0."""
        environment = change.track.series.environment
        start_ns, end_ns = int(first_s * NS_PER_S), int(last_s * NS_PER_S)
        reported_s = self._reported_s(change)
        times_ns = [int(reported_s * NS_PER_S) if reported_s >= first_s else 0]
        if metrics := self._sources.metrics:
            listing = await metrics.listing("", start_ns, end_ns, environment)
            times_ns += [e.last_ns for own in listing.metrics.values() for e in own]
        if logs := self._sources.logs:
            query = LogQuery(
                environment=environment, start_ns=start_ns, end_ns=end_ns, limit=1
            )
            times_ns += [each.record.time_ns for each in (await logs.find(query)).logs]
        return min(max(times_ns), end_ns) / NS_PER_S
