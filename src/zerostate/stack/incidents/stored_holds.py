"""The stored holds of changes, which are decided again while a change lasts."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.stack.derived.database import Database
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.archive import COARSE_S
from zerostate.stack.incidents.expired_text import TextEraser
from zerostate.stack.incidents.other_telemetry import OtherTelemetry
from zerostate.stack.incidents.summariser import Summariser
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.trace_analysis.incidents.detector.records import Change, Hold, Status
from zerostate.trace_analysis.incidents.detector.traffic import Traffic
from zerostate.trace_analysis.incidents.holds import overload
from zerostate.trace_analysis.incidents.holds.context import (
    PAST_S,
    PAST_STEP_S,
    HoldContext,
    Signs,
)
from zerostate.trace_analysis.incidents.holds.rules import applicable, holds_of
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Observer, Track
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.incidents.shared.thresholds import (
    DAY_S,
    EXPLAINED_S,
    STEP_S,
)

_MAX_JUDGED_S: Final = 3 * DAY_S
"""After this time, no rule learns anything new about a change, and its holds only lapse."""

_CACHED_SUMMARIES: Final = 12


class HoldRecord(NamedTuple):
    """The holds of a change, with what they were decided from.

    Attributes:
        period_s: The part of the change that was known.
        version: When the minutes on which it depends were last summarised, and their spans.
        is_inherited: Whether release 0.5.0 or an earlier one decided them.
    """

    period_s: tuple[float, float]
    version: tuple[float, int]
    signs: Signs
    holds: list[Hold]
    is_inherited: bool = False


@final
class StoredHolds:
    """The stored holds of all changes, which are re-evaluated while their step summaries exist.

    Attributes:
        current: The hold that applies to each change, by key.
        other_telemetry_s: For open silences, the time of the latest other telemetry.
    """

    def __init__(
        self,
        database: Database,
        sources: Sources,
        summariser: Summariser,
        problems: Problems,
    ) -> None:
        """Load the stored state. Blocks."""
        self._database, self._summariser = database, summariser
        self._problems = problems
        self._rejections_s = sources.rejections_s
        self._other_telemetry = OtherTelemetry(sources, summariser)
        self._records = database.records("holds", HoldRecord)
        self._is_stale = True
        self.other_telemetry_s = database.records("witnesses", float)
        self.current: dict[str, Hold] = {}

    def save_all(self) -> None:
        """Write the state to a new database. Blocks."""
        self._database.update_records("holds", {}, self._records)
        self._database.update_records("witnesses", {}, self.other_telemetry_s)

    def erase_text(self, eraser: TextEraser) -> None:
        """Rename the stored keys, which change when operation names are erased. Blocks.

        The holds themselves contain no text from telemetry.
        """
        self._save(
            {eraser.key(key): each for key, each in self._records.items()},
            {eraser.key(key): at_s for key, at_s in self.other_telemetry_s.items()},
        )

    def lapsed_s(self, change: Change) -> float:
        """Return when the last hold of a change lapses, or the time of its alarm if that is later."""
        record = self._records.get(change.key)
        holds = record.holds if record else ()
        return max([change.alarm_s, *(each.until_s for each in holds)])

    async def update(
        self, changes: Collection[Change], now_s: float, *, has_changed: bool
    ) -> bool:
        """Decide the holds, and return whether they or `other_telemetry_s` have changed.

        `has_changed` means that summaries have changed since the last call.
        """
        old = self.current, self.other_telemetry_s
        silences = [each for each in changes if each.track.effect is Effect.SILENT]
        signs = {}
        for change in silences:
            known = self._records.get(change.key)
            # Up to format 4, only the silences with other telemetry had an entry.
            earlier = (
                known.signs if known else Signs(change.key in self.other_telemetry_s)
            )
            signs[change.key] = await self._other_telemetry.signs(
                change, earlier, now_s
            )
        self._is_stale |= has_changed
        records = await asyncio.to_thread(self._decide_all, changes, signs, now_s)
        watched = [
            (each, records[each.key].holds)
            for each in silences
            if each.is_open and not any(e.is_final for e in records[each.key].holds)
        ]
        other_telemetry_s = await self._other_telemetry.update(
            watched, self.other_telemetry_s, now_s
        )
        if (records, other_telemetry_s) != (self._records, self.other_telemetry_s):
            await asyncio.to_thread(self._save, records, other_telemetry_s)
        delayed = self._other_telemetry.delayed(silences, now_s)
        self.current = {}
        for change in changes:
            lasted_s = max(_end_s(change), other_telemetry_s.get(change.key, 0))
            hold = applicable(records[change.key].holds, change.start_s, lasted_s)
            if not hold or hold.is_listed:
                hold = delayed.get(change.key, hold)
            if hold:
                self.current[change.key] = hold
        return old != (self.current, self.other_telemetry_s)

    def _save(
        self, records: dict[str, HoldRecord], other_telemetry_s: dict[str, float]
    ) -> None:
        self._database.update_records("holds", self._records, records)
        self._database.update_records(
            "witnesses", self.other_telemetry_s, other_telemetry_s
        )
        self._records, self.other_telemetry_s = records, other_telemetry_s

    def _decide_all(
        self, changes: Collection[Change], signs: Mapping[str, Signs], now_s: float
    ) -> dict[str, HoldRecord]:
        # A backlog changes the past in every round, so the past waits until it is complete.
        is_stale = self._is_stale and not self._summariser.backlog
        self._is_stale &= not is_stale
        rejections_s = list(self._rejections_s)
        past, found = _Past(self._summariser), dict[str, HoldRecord]()
        earlier = defaultdict[Track, list[Change]](list)
        outages = defaultdict[Track, list[Change]](list)
        for change in sorted(changes, key=lambda each: (each.start_s, each.key)):
            track, old = change.track, self._records.get(change.key)
            new = HoldRecord(
                (change.start_s, _known_s(change, now_s)),
                (0, 0),
                signs.get(change.key, Signs()),
                [],
            )
            is_same = old and (old.period_s, old.signs) == (new.period_s, new.signs)
            if old and ((is_same and not is_stale) or _is_past_verdict(old, new)):
                new = old
            else:
                new = new._replace(version=past.version(*new.period_s))
                has_summaries = past.has_summaries(change)
                if old and (not has_summaries or (is_same and new[1] <= old[1])):
                    new = old
                else:
                    context = past.hold_context(
                        change, new, earlier[track][:], outages[track][:]
                    )
                    stored = old.holds if old else []
                    with CPU_LIMITER:
                        holds = holds_of(context, stored, self._problems)
                    new = new._replace(holds=holds)
            if hold := overload.judge(change, rejections_s):
                others = (each for each in new.holds if each.rule != hold.rule)
                new = new._replace(holds=[hold, *others])
            found[change.key] = new
            if change.progress.status is Status.RECOVERED:
                earlier[track].append(change)
                hold = applicable(new.holds, change.start_s, _end_s(change))
                outages[track] += [change] * (not hold or hold.is_listed)
        return found


@final
class _Past:
    """A cache of past step summaries, shared by all hold rules during one round of evaluation."""

    def __init__(self, summariser: Summariser) -> None:
        self._summariser = summariser
        self._minutes = summariser.archive.minutes
        self._versions: np.typing.NDArray[np.float64] | None = None
        summary, cache = summariser.archive.summary, lru_cache(_CACHED_SUMMARIES)
        self._traffic_of_minutes = cache(lambda *period: Traffic(summary(*period)))
        self._observer = cache(lambda *key: Observer(summary(*key[:3]), key[3]))

    def _traffic(self, step_s: int, first_s: float, end_s: float) -> Traffic:
        """Summaries have whole minutes, so the services of one outage share a single read."""
        return self._traffic_of_minutes(
            step_s, math.floor(first_s / 60) * 60, math.ceil(end_s / 60) * 60
        )

    def has_summaries(self, change: Change) -> bool:
        minute = self._summariser.archive.minute_at(change.start_s)
        if minute is None or (minute.is_coarse and change.step_s < COARSE_S):
            return False
        return not (minute.is_pruned and change.step_s == STEP_S)

    def version(self, start_s: float, end_s: float) -> tuple[float, int]:
        """Return a version of the telemetry on which the holds of a period depend.

        It increases when new telemetry is summarised, but not when old telemetry expires.
        """
        if self._versions is None:
            rows = ((n, e.stored_s, e.spans + e.logs) for n, e in self._minutes.items())
            self._versions = np.array(sorted(rows), float).reshape(-1, 3)
        limits = (start_s - PAST_S) // 60, end_s / 60
        own = self._versions[slice(*np.searchsorted(self._versions[:, 0], limits))]
        stored_s = float(own[:, 1].max(initial=0))
        return stored_s, int(own[own[:, 1] == stored_s, 2].sum())

    def hold_context(
        self,
        change: Change,
        record: HoldRecord,
        earlier: Sequence[Change],
        outages: Sequence[Change],
    ) -> HoldContext:
        return HoldContext(
            change=change,
            now_s=record.period_s[1],
            observer=self._observer,
            traffic=self._traffic,
            versions=self._summariser.presence.versions,
            earlier=earlier,
            outages=outages,
            signs=record.signs,
        )


def _is_past_verdict(old: HoldRecord, new: HoldRecord) -> bool:
    """Return whether holds that an earlier ZeroState release decided are final, and must be retained."""
    start_s, known_s = old.period_s
    is_finished = old.period_s == new.period_s or known_s - start_s > EXPLAINED_S
    return old.is_inherited and is_finished


def _end_s(change: Change) -> float:
    """Return the last abnormal request, or the end of a silence that is over."""
    is_silence = change.track.effect is Effect.SILENT
    return change.progress.end_s if is_silence else change.progress.last_s


def _known_s(change: Change, now_s: float) -> float:
    """Return the time up to which a change's telemetry is used to decide its holds.

    It is rounded down more coarsely as an open change ages, so that old changes are re-evaluated
    less often.
    """
    is_growing = change.is_open and change.track.effect is Effect.SILENT
    age_s = min(
        (now_s if is_growing else _end_s(change)) - change.start_s, _MAX_JUDGED_S
    )
    if change.is_open and age_s > 0:
        interval_s = min(2 ** math.floor(math.log2(age_s / 8)), PAST_STEP_S)
        age_s -= age_s % interval_s
    return max(
        change.start_s + age_s, change.alarm_s + change.step_s * (not is_growing)
    )
