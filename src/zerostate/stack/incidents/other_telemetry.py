"""The other telemetry that continues during a silence, and so shows that it still lasts."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple, final

from zerostate.stack.derived.feed import RECENT_S
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.summariser import Summariser
from zerostate.stack.store import LogQuery
from zerostate.trace_analysis.incidents.detector.records import Change, Hold
from zerostate.trace_analysis.incidents.holds.context import Signs
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MAX_IDLE_S,
    QUIET_S,
    SIGNS_S,
    STEP_S,
)
from zerostate.units import NS_PER_S

_MAX_PAUSE_S: Final = 3_600
"""After this long without any telemetry, later telemetry says nothing about a silence."""

_MAX_DELAY_S: Final = 900
"""Spans that arrive later than this come from an import or a replayed queue."""

_DELAY_SLACK_S: Final = 60

_LATE: Final = define(
    "held_for_late_spans",
    "Its spans {delay_s:?have recently arrived up to {delay_s:length} late}{delay_s:^may be"
    " among those that have yet to be evaluated}. It becomes an incident if none arrive.",
)


class _Delay(NamedTuple):
    """How late the spans of a service arrive, and when that was last seen."""

    length_s: float
    seen_s: float


@final
class OtherTelemetry:
    def __init__(self, sources: Sources, summariser: Summariser) -> None:
        self._sources, self._summariser = sources, summariser
        self._checked: dict[str, object] = {}
        self._signs_checked: dict[str, object] = {}
        self._open: dict[str, tuple[Change, float]] = {}
        """The open silences, and when each was first seen."""
        self._delays: dict[object, _Delay] = {}

    async def signs(self, change: Change, known: Signs, now_s: float) -> Signs:
        """Return whether metrics, logs or hanging requests continued after a service's requests stopped.

        `known` is the result of the previous call.
        """
        first_s = max(change.start_s + SIGNS_S[0], change.alarm_s)
        last_s = first_s + SIGNS_S[1]
        if not change.is_open:
            # A program that is restarted logs before its first request.
            last_s = min(last_s, change.progress.end_s - QUIET_S)
        is_due = not all(known) and first_s < last_s and not change.is_expired
        if not (is_due and self._has_news(self._signs_checked, change, last_s, now_s)):
            return known
        if not (known.of_environment or await self._latest_s(change, first_s, last_s)):
            return known
        own_s = await self._latest_s(
            change, first_s, last_s, change.track.series.service
        )
        return Signs(of_environment=True, of_service=own_s > 0)

    async def update(
        self,
        silences: Sequence[tuple[Change, Sequence[Hold]]],
        known: Mapping[str, float],
        now_s: float,
    ) -> dict[str, float]:
        """Return, for each open silence, the latest time at which other telemetry shows that it lasted."""
        found = {}
        for change, holds in silences:
            seen_s = max(known.get(change.key, 0), change.alarm_s)
            if ends_s := [
                each.until_s for each in holds if seen_s < each.until_s < now_s
            ]:
                # Nothing need have been recorded during a pause that was expected.
                last_s = await self._last_request_s(change, seen_s, now_s)
                seen_s = max([seen_s, *(each for each in ends_s if each < last_s)])
            if self._has_news(self._checked, change, seen_s + _MAX_PAUSE_S, now_s):
                while (later_s := await self._later(change, seen_s, now_s)) > seen_s:
                    seen_s = later_s
            found[change.key] = seen_s
        return found

    @rule
    def delayed(self, silences: Sequence[Change], now_s: float) -> dict[str, Hold]:
        """Return the holds of the silences that late spans may yet fill. Call it once a round."""
        self._learn_delays(silences, now_s)
        found = {}
        for change in silences:
            delay_s = self._delays.get(change.track, _Delay(0, 0)).length_s
            until_s = change.start_s + delay_s + _DELAY_SLACK_S
            if change.is_open and delay_s and now_s < until_s:
                found[change.key] = Hold("late_spans", _LATE(delay_s=delay_s), until_s)
            # A backlog is summarised newest first, and meanwhile looks like a gap.
            elif self._summariser.is_pending(change.start_s, change.alarm_s):
                found[change.key] = Hold("late_spans", _LATE(), now_s)
        return found

    def _learn_delays(self, silences: Iterable[Change], now_s: float) -> None:
        """Remember how late the spans were that have filled a gap since the last round."""
        current = {each.key: each for each in silences}
        self._delays = {
            k: e for k, e in self._delays.items() if e.seen_s > now_s - _MAX_PAUSE_S
        }
        still_open = {key: each for key, each in current.items() if each.is_open}
        starts_s = {each.track: each.start_s for each in still_open.values()}
        for key, (change, seen_s) in self._open.items():
            delay_s = now_s - change.start_s
            filled_s = (
                starts_s.get(change.track, now_s - change.wait_s) - change.start_s
            )
            # The parts of an import fill gaps too, but much faster than time passes.
            is_live = filled_s <= 2 * (now_s - seen_s) + STEP_S
            if key not in current and is_live and delay_s <= _MAX_DELAY_S:
                earlier_s = self._delays.get(change.track, _Delay(0, 0)).length_s
                self._delays[change.track] = _Delay(max(delay_s, earlier_s), now_s)
        self._open = {
            key: self._open.get(key, (each, now_s)) for key, each in still_open.items()
        }
        for checked in (self._checked, self._signs_checked):
            for key in checked.keys() - current.keys():
                del checked[key]

    def _has_news(
        self, checked: dict[str, object], change: Change, until_s: float, now_s: float
    ) -> bool:
        """Return whether telemetry up to a time may have arrived since the last call."""
        archive, arrivals = self._summariser.archive, self._sources.arrivals()
        minute = archive.minute_at(change.start_s)
        is_imported = minute is not None and minute.stored_s > now_s - RECENT_S
        if change.key in checked and not (is_imported or now_s < until_s + RECENT_S):
            return False
        spans = archive.version(until_s - _MAX_PAUSE_S, until_s)
        version = arrivals, self._reported_s(change), spans
        old, checked[change.key] = checked.get(change.key), version
        return arrivals is None or old != version

    async def _later(self, change: Change, seen_s: float, now_s: float) -> float:
        last_s = min(seen_s + max(_MAX_PAUSE_S, change.usual_gap_s), now_s)
        later_s = await self._last_request_s(change, seen_s, last_s)
        if later_s < last_s - MAX_IDLE_S / 5:
            later_s = max(later_s, await self._latest_s(change, seen_s, last_s))
        return later_s

    async def _last_request_s(
        self, change: Change, first_s: float, last_s: float
    ) -> float:
        environment = change.track.series.environment
        return await asyncio.to_thread(
            self._summariser.presence.last_request_s, environment, first_s, last_s
        )

    def _reported_s(self, change: Change) -> float:
        since_s = change.start_s - MAX_IDLE_S
        return self._summariser.hanging.reported_s(*change.track.series[:2], since_s)

    async def _latest_s(
        self, change: Change, first_s: float, last_s: float, service: str = ""
    ) -> float:
        """Return the time of the last data point, log record or hanging request in a range, or 0."""
        environment = change.track.series.environment
        start_ns, end_ns = int(first_s * NS_PER_S), int(last_s * NS_PER_S)
        reported_s = self._reported_s(change)
        times_ns = [int(reported_s * NS_PER_S) if reported_s >= first_s else 0]
        if metrics := self._sources.metrics:
            listing = await metrics.listing(service, start_ns, end_ns, environment)
            times_ns += [e.last_ns for own in listing.metrics.values() for e in own]
        if logs := self._sources.logs:
            query = LogQuery(
                service=service or None,
                environment=environment,
                start_ns=start_ns,
                end_ns=end_ns,
                limit=1,
            )
            times_ns += [each.record.time_ns for each in (await logs.find(query)).logs]
        return min(max(times_ns), end_ns) / NS_PER_S
