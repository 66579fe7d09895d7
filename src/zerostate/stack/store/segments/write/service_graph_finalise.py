"""Ends of calls over time: put together for good when no more can come."""

from typing import Final, final

from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.rollups.rollup_codec import (
    KeptCalls,
    calls_bytes,
    calls_from,
)
from zerostate.stack.store.segments.rollups.service_graph import settled
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.segment_set import Holdings
from zerostate.units import NS_PER_S

_OTHER_END_NS: Final = 2 * 3600 * NS_PER_S
"""How much later than one end of a call the other may be stored: it may arrive an hour
later, and become a segment another hour after that."""

_AT_ONCE_NS: Final = 1800 * NS_PER_S
_MOST_AT_ONCE: Final = 100
"""Segments of half an hour are settled together, so many at most: each time, those of the
hours before and after are read."""

_MOST_NEAR: Final = 1_000
"""How many of these: with 4,000 spans a second all of them, with more the nearest. Their
ends take some 200 MB."""


@final
class Settling:
    """Lets go of ends, which would take much room. For one thread at a time.

    An end that calls is put together with what it called two hours after it was stored, and
    an end that was called goes when everybody who may have called it is settled.
    """

    def __init__(self, catalog: Catalog, holdings: Holdings) -> None:
        self._catalog: Final = catalog
        self._holdings: Final = holdings
        self._settled_ns = 0
        """Until when segments were stored whose ends do not call any more."""

    def settle(self, now_ns: int) -> None:
        """Settle the next half an hour of segments, if they are old enough.

        Raises:
            StoreUnavailableError: The disk refused.
        """
        numbers = self._catalog.with_ends()
        having = [one for one in self._holdings.now.segments if one.number in numbers]
        unsettled = sorted(
            (one for one in having if one.stored_ns > self._settled_ns), key=_stored_ns
        )
        begin_ns = unsettled[0].stored_ns if unsettled else now_ns
        needless = [
            one.number for one in having if one.stored_ns < begin_ns - _OTHER_END_NS
        ]
        done, end_ns = {}, self._settled_ns
        if begin_ns + _AT_ONCE_NS + _OTHER_END_NS <= now_ns:
            due = [
                one
                for one in unsettled[:_MOST_AT_ONCE]
                if one.stored_ns <= begin_ns + _AT_ONCE_NS
            ]
            done = self._settled(having, due)
            end_ns = due[-1].stored_ns
        if done or needless:
            self._catalog.settle(done, needless)
        self._settled_ns = end_ns

    def _settled(
        self, having: list[Segment], due: list[Segment]
    ) -> dict[int, KeptCalls]:
        """Return what to keep of the calls of segments that are due."""
        first_ns, last_ns = due[0].stored_ns, due[-1].stored_ns
        near = sorted(
            (
                one
                for one in having
                if first_ns - _OTHER_END_NS <= one.stored_ns <= last_ns + _OTHER_END_NS
            ),
            key=lambda one: max(first_ns - one.stored_ns, one.stored_ns - last_ns),
        )
        numbers = [one.number for one in near[:_MOST_NEAR]]
        parts = {
            number: calls_from(data, ends)
            for number, data, ends in self._catalog.calls("minutes", numbers)
        }
        calls = settled(parts, [one.number for one in due])
        return {number: calls_bytes(one) for number, one in calls.items()}


def _stored_ns(segment: Segment) -> int:
    return segment.stored_ns
