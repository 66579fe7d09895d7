"""How far from its candidates a query with inferred intrinsics looks for the rest of their traces."""

from collections.abc import Collection
from functools import cached_property
from typing import Final, final

from sqlglot import exp, func, select

from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.stack.store.queries.backend import (
    MAX_PARENT_GAP_NS,
    SPANS,
    BackendSnapshot,
)
from zerostate.trace_analysis.reading.columns.spans import MARGIN_S, MAX_REQUEST_S
from zerostate.units import NS_PER_S

MAX_SEARCHED_SLICES: Final = 32
"""A store of up to about two million spans is searched entirely for related spans."""

_MARGIN_NS: Final = MARGIN_S * NS_PER_S
_MAX_REQUEST_NS: Final = MAX_REQUEST_S * NS_PER_S

_STARTS: Final = select("min(start_ns)", "max(start_ns)").from_(SPANS)


@final
class TraceReach:
    """Ranges of start times, each of which includes both of its ends."""

    def __init__(self, snapshot: BackendSnapshot) -> None:
        self._snapshot = snapshot

    def of_any_trace(self, first_ns: int, last_ns: int) -> tuple[int, int]:
        """Return where to look for spans that are related to those of a range.

        If the store is too large to search all of it, the response is marked as partial.
        """
        usual = widened(first_ns, last_ns, MAX_PARENT_GAP_NS)
        if self._covers_store(*usual):
            return usual
        if self._is_store_small:
            return self._stored
        report_omission(
            "distant spans",
            "spans that started over an hour apart may not have been related to each other",
        )
        return usual

    def of_traces(
        self, trace_ids: Collection[bytes], first_ns: int, last_ns: int
    ) -> tuple[int, int]:
        """Like `of_any_trace`, for known traces. The result includes all their spans."""
        usual = widened(first_ns, last_ns, MAX_PARENT_GAP_NS)
        if self._covers_store(*usual):
            return usual
        rows = self._snapshot.of_traces(trace_ids).rows(_STARTS)
        starts_ns = [each for row in rows for each in row if each is not None]
        return min(starts_ns, default=first_ns), max(starts_ns, default=last_ns)

    def crossing(
        self, inner: tuple[int, int], outer: tuple[int, int], limit: int
    ) -> set[bytes]:
        """Return the traces in which a request of the `inner` range may extend beyond the `outer` one.

        Each span of a request is within `MARGIN_S` of its parent, but a chain of such spans can
        lead far away. It then has spans at both ends of the margin between the ranges.
        At most `limit` traces are returned for each margin.
        """
        margins = []
        if self._stored[0] < outer[0]:
            margins.append((outer[0], inner[0]))
        if self._stored[1] > outer[1]:
            margins.append((inner[1], outer[1]))
        return {key for each in margins for key in self._spanning(*each, limit)}

    def _spanning(self, first_ns: int, last_ns: int, limit: int) -> list[bytes]:
        start, duration = exp.column("start_ns"), exp.column("duration_ns")
        end = start + func("greatest", duration, exp.convert(0))
        statement = (
            select("trace_id")
            .from_(SPANS)
            .where(duration <= _MAX_REQUEST_NS, end >= first_ns - _MARGIN_NS)
            .group_by("trace_id")
            .having(
                func("min", start) <= first_ns + _MARGIN_NS,
                func("max", end) >= last_ns - _MARGIN_NS,
            )
            .limit(limit)
        )
        near = widened(first_ns - _MAX_REQUEST_NS, last_ns, _MARGIN_NS)
        spans = self._snapshot.select_range(*near, None)
        return [trace_id for (trace_id,) in spans.rows(statement)]

    def _covers_store(self, first_ns: int, last_ns: int) -> bool:
        return first_ns <= self._stored[0] and self._stored[1] <= last_ns

    @cached_property
    def _stored(self) -> tuple[int, int]:
        return self._snapshot.start_range() or (0, 0)

    @cached_property
    def _is_store_small(self) -> bool:
        return len(self._snapshot.slice_starts(*self._stored)) <= MAX_SEARCHED_SLICES


def widened(first_ns: int, last_ns: int, margin_ns: int) -> tuple[int, int]:
    return max(0, first_ns - margin_ns), min(last_ns + margin_ns, END_OF_TIME_NS)
