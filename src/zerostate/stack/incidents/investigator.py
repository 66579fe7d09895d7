"""The episodes of a cluster of changes, with the reasons that its evidence shows."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple, TypeVar, cast, final

import numpy as np

from zerostate.errors import ZeroStateError
from zerostate.stack.diagnosis.evidence import EvidenceReader
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.trace_analysis.changes.detector.records import Change, Reason
from zerostate.trace_analysis.changes.episodes import (
    Episode,
    explain_symptoms,
)
from zerostate.trace_analysis.changes.measure.timeline import Timeline
from zerostate.trace_analysis.changes.outlines import hanging_episode, unfinished
from zerostate.trace_analysis.changes.reasons.case import Case
from zerostate.trace_analysis.changes.revisions import merge_releases, with_reasons
from zerostate.trace_analysis.changes.saturation import Meters
from zerostate.trace_analysis.changes.symptoms import Symptom, symptoms
from zerostate.trace_analysis.changes.tracks import Effect

_MAX_CASES: Final = 10
"""Of more episodes at once, only the largest get reasons."""

_GROWTH: Final = 1.5, 1.1, 1.1
"""Until an episode is settled, its evidence is read again only when its affected requests,
or the log records or data points of its window, have grown by these factors."""

_MAX_REMEMBERED: Final = 32

_Result = TypeVar("_Result")

_log: Final = logging.getLogger(__name__)


class Inquiry(NamedTuple):
    """A cluster, the time that explains it, and the log records and data points in that."""

    changes: Sequence[Change]
    window_s: tuple[int, int]
    volume: tuple[int, int]
    is_settled: bool


@final
class Investigator:
    """Evidence that cannot be read never hides an episode, which then has no reasons."""

    def __init__(self, reader: EvidenceReader) -> None:
        self._reader = reader
        self._remembered: dict[Hashable, tuple[tuple[int, ...], object]] = {}
        self._is_complete = True

    def forget(self) -> None:
        self._remembered = {}

    async def episodes(
        self, timeline: Timeline, inquiry: Inquiry
    ) -> tuple[list[Episode], bool]:
        """Return the episodes, and whether all their evidence could be read."""
        self._is_complete, first = True, inquiry.changes[0]
        found = await asyncio.to_thread(_symptoms, timeline, inquiry.changes)
        codes = {
            code
            for e in found
            for side in ("origin", "callee")
            for code in np.unique(e.rows[side]).tolist()
        }
        servers = {each.series.server for each in found}
        services = frozenset(
            e.name
            for code, e in enumerate(timeline.origins)
            if code in codes or e.service in servers
        )
        read = partial(self._reader.meters, services, inquiry.window_s)
        meters = (
            await self._evidence((first.key, services), inquiry, found, read)
            or Meters()
        )
        pairs = await asyncio.to_thread(_explain, timeline, inquiry, found, meters)
        largest = np.argsort([-e.requests for e, _ in pairs], kind="stable")[
            :_MAX_CASES
        ]
        episodes = []
        for at, (episode, case) in enumerate(pairs):
            reasons: Sequence[Reason] | None = None
            origins = await asyncio.to_thread(getattr, case, "origins") if case else ()
            if case and at in largest:
                key = (
                    episode.environment,
                    episode.resource,
                    episode.effect,
                    episode.mechanism,
                    episode.start_s,
                )
                read_reasons = partial(self._reader.reasons, case)
                reasons = await self._evidence(
                    key, inquiry, case.symptoms, read_reasons
                )
            episodes.append(
                with_reasons(replace(episode, origins=tuple(origins)), reasons or ())
            )
        return merge_releases(episodes), self._is_complete

    async def _evidence(
        self,
        key: Hashable,
        inquiry: Inquiry,
        found: Sequence[Symptom],
        read: Callable[[], Awaitable[_Result]],
    ) -> _Result | None:
        sizes = sum(len(each.rows) for each in found), *inquiry.volume
        if not sizes[0]:
            return None
        old = self._remembered.pop(key, None)
        if (
            old
            and not inquiry.is_settled
            and (sizes <= np.multiply(old[0], _GROWTH)).all()
        ):
            self._remembered[key] = old
            return cast("_Result", old[1])
        try:
            result = await read()
        except ZeroStateError as error:
            _log.warning("cannot read the evidence of an incident: %s", error)
            self._is_complete = False
            return None
        except Exception:  # noqa: BLE001  # a bug in a source must not stop the evaluation
            _log.exception("cannot examine the evidence of an incident")
            return None
        if not inquiry.is_settled:
            self._remembered[key] = sizes, result
            if len(self._remembered) > _MAX_REMEMBERED:
                del self._remembered[next(iter(self._remembered))]
        return result


def _symptoms(timeline: Timeline, changes: Sequence[Change]) -> list[Symptom]:
    with CPU_LIMITER:
        if changes[0].track.effect is Effect.HANGING:
            return unfinished(timeline, changes[0])
        return symptoms(timeline, changes)


def _explain(
    timeline: Timeline, inquiry: Inquiry, found: Sequence[Symptom], meters: Meters
) -> Sequence[tuple[Episode, Case | None]]:
    with CPU_LIMITER:
        if inquiry.changes[0].track.effect is Effect.HANGING:
            return [hanging_episode(timeline, inquiry.changes[0], found, meters)]
        return explain_symptoms(timeline, found, meters, inquiry.window_s[1])
