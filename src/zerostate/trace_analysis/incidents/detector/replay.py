"""The repetition of detection for times whose data has changed, as when spans arrive late."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol, TypeAlias, final

from zerostate.trace_analysis.incidents.detector.batch import StepBatch
from zerostate.trace_analysis.incidents.detector.detection import advance
from zerostate.trace_analysis.incidents.detector.records import (
    CHECKPOINT_STEPS,
    Change,
    History,
)
from zerostate.trace_analysis.incidents.measure.tracks import OUTCOMES
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.incidents.shared.thresholds import (
    EXPORT_DELAY_S,
    LOOKBACK_STEPS,
    RESOLUTIONS_S,
    STEP_S,
)

Interval: TypeAlias = tuple[float, float]


class Archive(History, Protocol):
    def batch_end_s(self, step_s: int, first_s: float) -> float:
        """Return the time up to which the cells from `first_s` can be held in memory."""

    def require(self, step_s: int, first_s: float, end_s: float) -> bool:
        """Return whether a range's step summaries are available; if not, schedule their rebuilding."""

    def can_replay(self, change: Change) -> bool:
        """Return whether the summaries from which a change was found still exist."""

    def obsolete_steps(self, step_s: int, first_s: float, end_s: float) -> list[int]:
        """Return the time steps in a range whose summaries another version of the code computed."""


@dataclass
class Position:
    """How far detection has come for each step length, and the time ranges that it must repeat."""

    done_s: dict[int, float] = field(default_factory=dict)
    stale: dict[int, list[Interval]] = field(default_factory=dict)

    def invalidate(self, intervals: Iterable[Interval], finer_s: int = 0) -> None:
        """Schedule time ranges for repeated detection, at every step length above `finer_s`."""
        new = list(intervals)
        for step_s in (each for each in RESOLUTIONS_S if each > finer_s):
            merged: list[Interval] = []
            for first_s, end_s in sorted([*self.stale.get(step_s, ()), *new]):
                if merged and first_s <= merged[-1][1] + step_s:
                    merged[-1] = merged[-1][0], max(end_s, merged[-1][1])
                else:
                    merged.append((first_s, end_s))
            self.stale[step_s] = merged


@final
class Replay:
    """One run of detection at the time `now_s`, over new data and over data that has changed."""

    def __init__(
        self,
        archive: Archive,
        accepted: Mapping[str, Sequence[float]],
        now_s: float,
        check: Callable[[], None],
        problems: Problems,
    ) -> None:
        """`check` is called between batches, and may raise an exception to stop the round."""
        self._archive: Final = archive
        self._accepted: Final = accepted
        self._now_s: Final = now_s
        self._check: Final = check
        self._problems: Final = problems

    def run(
        self, changes: Iterable[Change], position: Position, newest_s: float = -math.inf
    ) -> list[Change]:
        """Detect changes up to now, re-evaluate time ranges whose data changed, and advance `position`.

        During a backlog, `newest_s` is the end of the summaries. A re-evaluation may have to run
        until then, so it is deferred until the changed range is as long as the time between it and
        `newest_s`.
        """
        earlier, result = list(changes), list[Change]()
        for step_s in RESOLUTIONS_S:
            old = own = [each for each in earlier if each.step_s == step_s]
            # Only the finest steps are evaluated before they are complete.
            until_s = self._now_s
            if step_s > STEP_S:
                until_s = (until_s - EXPORT_DELAY_S) // step_s * step_s
            done_s = position.done_s.get(step_s, until_s)
            stale, waiting = list[Interval](), list[Interval]()
            for first_s, end_s in position.stale.pop(step_s, ()):
                if first_s < done_s:
                    is_due = end_s - first_s >= newest_s - end_s
                    (stale if is_due else waiting).append((first_s, end_s))
            stale.append((min(done_s, until_s), math.inf))
            while stale:
                if replayed := self._replay(own, result, step_s, stale, until_s):
                    own, reached_s = replayed
                    stale = [each for each in stale if each[1] > reached_s]
                else:
                    first_s, end_s = stale.pop(0)
                    waiting.append((first_s, min(end_s, until_s)))
            if waiting:
                position.stale[step_s] = sorted(waiting)
            position.done_s[step_s] = until_s
            position.invalidate(_differences(old, own, self._now_s), step_s)
            result = [*result, *own]
        return result

    def _replay(
        self,
        old: list[Change],
        finer: Sequence[Change],
        step_s: int,
        stale: Sequence[Interval],
        until_s: float,
    ) -> tuple[list[Change], float] | None:
        """Repeat detection from the first changed data on, until it agrees with `old` again.

        Return the changes and the time reached, or None if histograms must be rebuilt first.
        """
        since_s = int(stale[0][0] // step_s * step_s)
        lookback_s, grid_s = LOOKBACK_STEPS * step_s, CHECKPOINT_STEPS * step_s
        if since_s >= until_s:
            return old, math.inf
        fixed = [
            each
            for each in old
            if (each.is_expired and each.closed_s > since_s)
            or (each.rewound(since_s) is None and not self._can_find_again(each))
        ]
        old = [each for each in old if each not in fixed]
        new = _rewound(old, since_s)
        while since_s < until_s:
            self._check()
            stale_s = _stale_until_s(stale, since_s, lookback_s)
            end_s = self._archive.batch_end_s(step_s, since_s)
            end_s = min(end_s, max(stale_s, 2 * since_s - stale[0][0]), until_s)
            end_s = min((end_s // grid_s + 1) * grid_s, until_s)
            if not self._archive.require(step_s, since_s - lookback_s, end_s):
                # As much again is restored, so that a long replay starts over only a few times.
                self._archive.require(step_s, end_s, 2 * end_s - stale[0][0])
                return None
            batch = StepBatch(
                step_s=step_s,
                since_s=since_s,
                until_s=end_s,
                history=self._archive,
                finer=finer,
                accepted=self._accepted,
                obsolete_steps=self._archive.obsolete_steps(
                    step_s, since_s - lookback_s, end_s
                ),
                problems=self._problems,
            )
            new, since_s = advance(new, batch), int(end_s)
            if end_s >= until_s:
                break
            if end_s >= _stale_until_s(stale, end_s, lookback_s):
                recent = {each for each in new if each.closed_s > end_s - lookback_s}
                if recent == {
                    e for e in _rewound(old, end_s) if e.closed_s > end_s - lookback_s
                }:
                    later = [each for each in old if each.closed_s > end_s - lookback_s]
                    return [*(e for e in new if e not in recent), *later, *fixed], end_s
        return [*new, *fixed], math.inf

    def _can_find_again(self, change: Change) -> bool:
        """Return whether repeated detection could rediscover a change, because its summaries are usable."""
        step_s = change.step_s
        first_s = change.start_s // step_s * step_s
        if change.track.effect in OUTCOMES and self._archive.obsolete_steps(
            step_s, first_s, first_s + step_s
        ):
            return False
        return self._archive.can_replay(change)


def _stale_until_s(stale: Sequence[Interval], at_s: float, lookback_s: int) -> float:
    """Return the time up to which changed data can influence detection that has reached `at_s`.

    That is `lookback_s` after the end of the `stale` ranges that begin by ``at_s +
    lookback_s``.
    """
    ends_s = (end_s for first_s, end_s in stale if first_s <= at_s + lookback_s)
    return max(ends_s) + lookback_s


def _rewound(changes: Iterable[Change], until_s: float) -> list[Change]:
    return [own for each in changes if (own := each.rewound(until_s)) is not None]


def _differences(
    old: Sequence[Change], new: Sequence[Change], now_s: float
) -> list[Interval]:
    """Return the time ranges that only one of two detection results considers abnormal."""
    before, after = (
        {(each.key, each.start_s): min(each.closed_s, now_s) for each in changes}
        for changes in (old, new)
    )
    found = []
    for key in before.keys() | after.keys():
        ends_s = before.get(key, key[1]), after.get(key, key[1])
        if ends_s[0] != ends_s[1]:
            found.append((min(ends_s), max(ends_s)))
    return found
