"""Finalisation of service graph edges that span several segments."""

from bisect import bisect_left
from collections.abc import Mapping
from itertools import accumulate
from typing import Final, final

from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.rollups.rollup_codec import (
    EncodedServiceGraph,
    decode_service_graph,
    encode_service_graph,
)
from zerostate.stack.store.segments.rollups.service_graph import finalise_calls
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.units import NS_PER_S

_PAIRING_WINDOW_NS: Final = 2 * 3600 * NS_PER_S
"""Maximum delay between storing the two ends of a call: an hour for late arrival, and
another until the memtable is sealed."""

_MAX_WINDOW_BYTES: Final = 4 * 2**20
"""Maximum size of the stored ends in the pairing window, which shrinks to fit. Every
service graph query pairs the ends again, at about a second and 200 MB per million. This
is 200,000 ends, or about 1.5 million typical spans. Finalisation reads three windows."""

_BATCH_NS: Final = 1800 * NS_PER_S
_MAX_BATCH_SEGMENTS: Final = 100
"""Time range and size limit of a batch. Batching amortises reading the neighbouring segments."""

_MAX_BATCHES_PER_ROUND: Final = 4
"""Enough for the highest ingest rate, without delaying flushes for long."""


@final
class ServiceGraphFinaliser:
    """A background job that pairs and deletes stored call ends. Not thread-safe.

    A segment's pending calls are counted once it has left the pairing window. Its ends
    are deleted once all segments that may need them are finalised.
    """

    def __init__(self, catalog: Catalog, segment_set: SegmentSet) -> None:
        self._catalog: Final = catalog
        self._segment_set: Final = segment_set
        self._watermark_ns = 0
        """Watermark: segments stored up to this time have no pending calls."""

    def finalise(self, now_ns: int) -> None:
        """Finalise the oldest segments that have left the pairing window.

        Raises:
            StoreUnavailableError: The catalog cannot be read or written.
        """
        for _ in range(_MAX_BATCHES_PER_ROUND):
            if not self._finalise_next_batch(now_ns):
                break

    def _finalise_next_batch(self, now_ns: int) -> bool:
        sizes = self._catalog.ends_bytes()
        # Backfilling runs newest first, and the watermark must not pass its segments.
        if sizes and self._catalog.without_rollup():
            return False
        segments = sorted(
            (
                segment
                for segment in self._segment_set.current.segments
                if segment.number in sizes
            ),
            key=lambda segment: segment.stored_ns,
        )
        settled = [s for s in segments if s.stored_ns <= self._watermark_ns]
        unsettled = segments[len(settled) :]
        due = _next_batch(unsettled, sizes, now_ns)
        waiting = unsettled[len(due) :]
        finalised = {}
        if due:
            neighbours = [
                *_window(settled[::-1], sizes, due[0].stored_ns),
                *due,
                *_window(waiting, sizes, due[-1].stored_ns),
            ]
            finalised = self._finalised_graphs(neighbours, due)
        settled += due
        needed = _window(
            settled[::-1], sizes, waiting[0].stored_ns if waiting else now_ns
        )
        obsolete = settled[: len(settled) - len(needed)]
        if finalised or obsolete:
            self._catalog.finalise(finalised, [segment.number for segment in obsolete])
        if due:
            self._watermark_ns = due[-1].stored_ns
        return bool(due)

    def _finalised_graphs(
        self, neighbours: list[Segment], due: list[Segment]
    ) -> dict[int, EncodedServiceGraph]:
        numbers = [segment.number for segment in neighbours]
        parts = {
            number: decode_service_graph(data, ends)
            for number, data, ends in self._catalog.calls("minutes", numbers)
        }
        calls = finalise_calls(parts, [segment.number for segment in due])
        return {number: encode_service_graph(graph) for number, graph in calls.items()}


def _next_batch(
    unsettled: list[Segment], sizes: Mapping[int, int], now_ns: int
) -> list[Segment]:
    """Return the oldest segments of `unsettled`, if they are due."""
    if not unsettled:
        return []
    end_ns = unsettled[0].stored_ns + _BATCH_NS
    due = unsettled
    if end_ns + _PAIRING_WINDOW_NS > now_ns:
        due = unsettled[: -len(_fitting(unsettled[::-1], sizes))]
    due = _fitting(due[:_MAX_BATCH_SEGMENTS], sizes)
    if not due:
        return []
    # The watermark cannot separate segments that were stored at the same time.
    end_ns = min(end_ns, due[-1].stored_ns)
    return [segment for segment in unsettled if segment.stored_ns <= end_ns]


def _window(
    nearest_first: list[Segment], sizes: Mapping[int, int], origin_ns: int
) -> list[Segment]:
    """Return the segments in the pairing window on one side of `origin_ns`."""
    return [
        segment
        for segment in _fitting(nearest_first, sizes)
        if abs(segment.stored_ns - origin_ns) <= _PAIRING_WINDOW_NS
    ]


def _fitting(segments: list[Segment], sizes: Mapping[int, int]) -> list[Segment]:
    """Return the shortest prefix of `segments` that fills a pairing window, or all."""
    totals = list(accumulate(sizes[segment.number] for segment in segments))
    return segments[
        : bisect_left(totals, MEMORY.scaled(_MAX_WINDOW_BYTES, _MAX_WINDOW_BYTES // 4))
        + 1
    ]
