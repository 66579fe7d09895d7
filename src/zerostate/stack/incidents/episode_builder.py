"""The diagnosis of related changes: their episodes, with reasons from spans, logs and metrics."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple, TypeVar, cast, final

import numpy as np

from zerostate.errors import ZeroStateError
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.trace_analysis.incidents.detector.records import Change, Reason
from zerostate.trace_analysis.incidents.episodes.developments import is_timeless
from zerostate.trace_analysis.incidents.episodes.episode import (
    Episode,
    explain_symptoms,
)
from zerostate.trace_analysis.incidents.episodes.revisions import with_reasons
from zerostate.trace_analysis.incidents.episodes.without_spans import (
    hanging_episode,
    unfinished,
)
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom, symptoms
from zerostate.trace_analysis.incidents.measure.charges import Charges
from zerostate.trace_analysis.incidents.measure.saturation import ComparedRanges, Meters
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.reasons.context import ReasonContext
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.incidents.shared.thresholds import AFTERMATH_S

_MAX_CASES: Final = 10
"""Of more episodes at once, only the largest get reasons."""

_GROWTH: Final = 1.5, 1.1, 1.1
"""Until an episode is settled, its evidence is read again only when its affected requests,
or the log records or data points of its window, have grown by these factors."""

_MAX_REMEMBERED: Final = 32

_Result = TypeVar("_Result")

_log: Final = logging.getLogger(__name__)


class EpisodeQuery(NamedTuple):
    """The changes to diagnose together, and the time range whose telemetry is read for them.

    Attributes:
        healthy_s: The time before the changes, if `window_s` has only their last minutes.
        volume: The log records and the data points in the window.
    """

    changes: Sequence[Change]
    window_s: tuple[int, int]
    healthy_s: tuple[int, int] | None = None
    volume: tuple[int, int] = (0, 0)
    is_settled: bool = False


@final
class EpisodeBuilder:
    """A builder that turns changes into episodes, and reads the evidence for their reasons.

    If the evidence cannot be read, the episode is still returned, without reasons.
    """

    def __init__(self, reader: EvidenceReader, problems: Problems) -> None:
        self._reader, self._problems = reader, problems
        self._remembered: dict[Hashable, tuple[tuple[int, ...], object]] = {}
        self._meters: tuple[Hashable, Meters] | None = None
        self._is_complete = True

    def forget(self) -> None:
        self._remembered = {}
        self._meters = None
        self._reader.forget()

    async def episodes(
        self, parts: Sequence[Charges], query: EpisodeQuery, now_s: float
    ) -> tuple[list[Episode], bool]:
        """Return the episodes, and whether all their evidence could be read."""
        self._is_complete, first = True, query.changes[0]
        timeline = await asyncio.to_thread(_timeline, parts, query, now_s)
        found = await asyncio.to_thread(_symptoms, timeline, query.changes)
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
        read = partial(self._read_meters, services, query)
        meters = Meters()
        if not query.healthy_s:
            key: Hashable = first.key, services
            meters = await self._evidence(key, query, found, read) or meters
        pairs = await asyncio.to_thread(_explain, timeline, query, found, meters)
        largest = np.argsort([-e.requests for e, _ in pairs], kind="stable")[
            :_MAX_CASES
        ]
        episodes = []
        for at, (episode, context) in enumerate(pairs):
            reasons: Sequence[Reason] | None = None
            origins = (
                await asyncio.to_thread(getattr, context, "origins") if context else ()
            )
            if context and at in largest:
                key = (
                    episode.environment,
                    episode.subsystem,
                    episode.effect,
                    episode.mechanism,
                    episode.start_s,
                )
                read_reasons = partial(self._reader.reasons, context)
                # The telemetry that its window gains later says nothing about a finished period.
                is_finished = episode.end_s < now_s - AFTERMATH_S
                own = query._replace(volume=(0, 0)) if is_finished else query
                reasons = await self._evidence(key, own, context.symptoms, read_reasons)
                if reasons and self._has_grown(key, context.symptoms):
                    reasons = list(map(_as_partial, reasons))
            if query.healthy_s:
                reasons = list(filter(is_timeless, reasons or ()))
                episode = replace(episode, healthy_example=None)  # noqa: PLW2901  # the same episode
            episodes.append(
                with_reasons(replace(episode, origins=tuple(origins)), reasons or ())
            )
        return episodes, self._is_complete

    async def _read_meters(
        self, services: frozenset[str], query: EpisodeQuery
    ) -> Meters:
        """Return the resource metrics of services, cached until new data points arrive."""
        _, points = query.volume
        key = services, query.window_s[0], points
        # The count is also 0 if its query has failed.
        if self._meters is None or self._meters[0] != key or not points:
            self._meters = key, await self._reader.meters(services, query.window_s)
        return self._meters[1]

    def _has_grown(self, key: Hashable, found: Sequence[Symptom]) -> bool:
        """Return whether more requests are affected than when their evidence was read."""
        old = self._remembered.get(key)
        return old is not None and sum(len(each.rows) for each in found) > old[0][0]

    async def _evidence(
        self,
        key: Hashable,
        query: EpisodeQuery,
        found: Sequence[Symptom],
        read: Callable[[], Awaitable[_Result]],
    ) -> _Result | None:
        sizes = sum(len(each.rows) for each in found), *query.volume
        if not sizes[0]:
            return None
        old = self._remembered.pop(key, None)
        if (
            old
            and not query.is_settled
            and (sizes <= np.multiply(old[0], _GROWTH)).all()
        ):
            self._remembered[key] = old
            return cast("_Result", old[1])
        result = None
        try:
            with self._problems.isolate("the search for the reasons of an incident"):
                result = await read()
        except ZeroStateError as error:
            _log.warning("cannot read the evidence of an incident: %s", error)
            self._is_complete = False
            return None
        if result is not None and not query.is_settled:
            self._remembered[key] = sizes, result
            if len(self._remembered) > _MAX_REMEMBERED:
                del self._remembered[next(iter(self._remembered))]
        return result


def _as_partial(reason: Reason) -> Reason:
    """Mark the counts in a reason's evidence as coming from a sample of the affected requests."""
    if isinstance(proof := reason.proof, str):
        return reason
    for kind in (proof.kind, "of_failed"):
        proof = proof.revised(
            kind, is_sampled=True, are_others_sampled=True, is_minimum=True
        )
    return reason._replace(proof=proof)


def _timeline(parts: Sequence[Charges], query: EpisodeQuery, now_s: float) -> Timeline:
    with CPU_LIMITER:
        charges = Charges.join(parts)
        environment, rows = query.changes[0].track.series.environment, charges.rows
        is_own = np.array(
            [each.environment == environment for each in charges.series], bool
        )
        # After a request from a clock that is ahead, all other spans would seem overdue.
        is_wanted = is_own[rows["series"]] & (rows["request_start_s"] < now_s + 1)
        charges = charges.where(is_wanted).compacted()
        if query.healthy_s:
            # Any release in the time that is left out would seem to have started the fault.
            origins = [each._replace(version="") for each in charges.origins]
            charges = replace(charges, origins=origins)
        return Timeline(charges)


def _symptoms(timeline: Timeline, changes: Sequence[Change]) -> list[Symptom]:
    with CPU_LIMITER:
        if changes[0].track.effect is Effect.HANGING:
            return unfinished(timeline, changes[0])
        return symptoms(timeline, changes)


def _explain(
    timeline: Timeline, query: EpisodeQuery, found: Sequence[Symptom], meters: Meters
) -> Sequence[tuple[Episode, ReasonContext | None]]:
    with CPU_LIMITER:
        if query.changes[0].track.effect is Effect.HANGING:
            return [hanging_episode(timeline, query.changes[0], found, meters)]
        pairs = explain_symptoms(timeline, found, meters, query.window_s[1])
        if not (healthy_s := query.healthy_s):
            return pairs
        return [
            (
                e,
                context
                and replace(
                    context, ranges=ComparedRanges(context.ranges.during_s, healthy_s)
                ),
            )
            for e, context in pairs
        ]
