"""Finalisation of service graph edges that span several segments."""

from typing import Final, final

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

_BATCH_NS: Final = 1800 * NS_PER_S
_MAX_BATCH_SEGMENTS: Final = 100
"""Time range and size limit of a batch. Batching amortises reading the neighbouring segments."""

_MAX_NEIGHBOURS: Final = 1_000
"""Maximum number of neighbouring segments to read, nearest first (about 200 MB). This
covers the whole pairing window at 4,000 spans/s."""


@final
class ServiceGraphFinaliser:
    """A background job that pairs and deletes stored call ends. Not thread-safe.

    A segment's pending calls are counted two hours after it was stored. Its ends are
    deleted once all segments that may need them are finalised.
    """

    def __init__(self, catalog: Catalog, segment_set: SegmentSet) -> None:
        self._catalog: Final = catalog
        self._segment_set: Final = segment_set
        self._watermark_ns = 0
        """Watermark: segments stored up to this time have no pending calls."""

    def finalise(self, now_ns: int) -> None:
        """Finalise the next batch of segments, if it is old enough.

        Raises:
            StoreUnavailableError: The catalog cannot be read or written.
        """
        numbers = self._catalog.with_ends()
        # Backfilling runs newest first, and the watermark must not pass its segments.
        if numbers and self._catalog.without_rollup():
            return
        with_ends = [
            segment
            for segment in self._segment_set.current.segments
            if segment.number in numbers
        ]
        unsettled = sorted(
            (
                segment
                for segment in with_ends
                if segment.stored_ns > self._watermark_ns
            ),
            key=_stored_ns,
        )
        start_ns = unsettled[0].stored_ns if unsettled else now_ns
        obsolete = [
            segment.number
            for segment in with_ends
            if segment.stored_ns < start_ns - _PAIRING_WINDOW_NS
        ]
        finalised, end_ns = {}, self._watermark_ns
        if start_ns + _BATCH_NS + _PAIRING_WINDOW_NS <= now_ns:
            due = [
                segment
                for segment in unsettled[:_MAX_BATCH_SEGMENTS]
                if segment.stored_ns <= start_ns + _BATCH_NS
            ]
            finalised = self._finalise_batch(with_ends, due)
            end_ns = due[-1].stored_ns
        if finalised or obsolete:
            self._catalog.finalise(finalised, obsolete)
        self._watermark_ns = end_ns

    def _finalise_batch(
        self, with_ends: list[Segment], due: list[Segment]
    ) -> dict[int, EncodedServiceGraph]:
        """Return the encoded, finalised service graphs of the `due` segments."""
        first_ns, last_ns = due[0].stored_ns, due[-1].stored_ns
        neighbours = sorted(
            (
                segment
                for segment in with_ends
                if first_ns - _PAIRING_WINDOW_NS
                <= segment.stored_ns
                <= last_ns + _PAIRING_WINDOW_NS
            ),
            key=lambda segment: max(
                first_ns - segment.stored_ns, segment.stored_ns - last_ns
            ),
        )
        numbers = [segment.number for segment in neighbours[:_MAX_NEIGHBOURS]]
        parts = {
            number: decode_service_graph(data, ends)
            for number, data, ends in self._catalog.calls("minutes", numbers)
        }
        calls = finalise_calls(parts, [segment.number for segment in due])
        return {number: encode_service_graph(graph) for number, graph in calls.items()}


def _stored_ns(segment: Segment) -> int:
    return segment.stored_ns
