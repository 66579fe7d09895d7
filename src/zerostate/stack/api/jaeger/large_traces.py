"""Traces that exceed the memory for results, loaded and sent one page at a time."""

from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import StoreUnavailableError
from zerostate.stack.api.jaeger.adjusters import span_warnings, with_warnings
from zerostate.stack.api.responses import build_in_thread
from zerostate.stack.store import Reader, StoredSpan, Trace
from zerostate.stack.store.context.result_memory import (
    MAX_RESULT_BYTES,
    ResultMemory,
    ResultTooLargeError,
    admit,
    attempt,
    limited,
    reserve,
)
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.stack.store.model.timed_columns import timed_spans_in
from zerostate.stack.store.queries.span_ids import span_ids
from zerostate.units import NS_PER_US

_MAX_WHOLE_BYTES: Final = 64 * 10**6
"""Size up to which traces are loaded at once: about 70,000 spans with few attributes."""

_PAGE_BYTES: Final = 32 * 10**6
"""Memory for the spans of a page. A page of one span may exceed it."""

_MAX_PAGE_SPANS: Final = 10_000

_KEY: Final = ("stored_id", "kind", "start_ns")
"""The outline columns that identify a span."""


async def load_trace(reader: Reader, trace_id: bytes) -> "Trace | LargeTrace | None":
    """Return `Reader.trace`, or a `LargeTrace` if that does not fit in memory."""
    with suppress(ResultTooLargeError), limited(_MAX_WHOLE_BYTES):
        return await reader.trace(trace_id)
    return LargeTrace(reader, trace_id)


@dataclass(frozen=True, slots=True)
class LargeTrace:
    reader: Reader
    trace_id: bytes

    async def pages(
        self, *, unique_ids: bool, warnings: bool = False
    ) -> AsyncIterator[Trace]:
        """Yield the spans that are stored when the iteration starts, oldest first.

        Args:
            unique_ids: Apply `separate_shared_ids`.
            warnings: Also add the warnings of `adjusted`.

        Raises:
            StoreUnavailableError: A query failed, the trace exceeds `MAX_OUTLINES`, or
                some of its spans are no longer readable.
        """
        with attempt(keep=False):
            table, states = await self.reader.outline_with_states(self.trace_id)
            reserve(_PAGE_BYTES, clamp=True)
            outline = await build_in_thread(partial(_Outline, table, warnings=warnings))
            del table  # Before the warnings are computed, which needs as much memory.
            await build_in_thread(outline.find_warnings)
            first, size = 0, _MAX_PAGE_SPANS
            while first < outline.span_count:
                rows = outline.rows(first, first + size)
                try:
                    spans = await self._load(outline, rows, is_smallest=size == 1)
                except ResultTooLargeError:
                    if size == 1:
                        raise
                    size = max(1, min(size, len(rows)) // 4)
                    continue
                _require_stored(rows, spans, states)
                if unique_ids:
                    spans = await build_in_thread(partial(outline.adjust, rows, spans))
                yield Trace(self.trace_id, spans)
                del spans  # Before the next page is loaded.
                first += size
                size = min(_MAX_PAGE_SPANS, size + size // 8 + 1)

    async def _load(
        self, outline: "_Outline", rows: pa.Table, *, is_smallest: bool
    ) -> tuple[StoredSpan, ...]:
        if not len(rows):
            return ()
        # A private budget, so that other requests cannot abort a response midway.
        with ResultMemory(MAX_RESULT_BYTES if is_smallest else _PAGE_BYTES).request():
            admit()
            return await self.reader.trace_part(
                self.trace_id, rows["stored_id"].to_pylist(), outline.starts_ns(rows)
            )


def _require_stored(
    rows: pa.Table, spans: tuple[StoredSpan, ...], states: Mapping[int, str]
) -> None:
    """Raise if a page lacks a stored span. An unfinished one may vanish when it ends."""
    loaded = {stored.span.span_id for stored in spans}
    expected = zip(
        rows["stored_id"].to_pylist(), rows["index"].to_pylist(), strict=True
    )
    if any(key not in loaded and index not in states for key, index in expected):
        raise StoreUnavailableError(
            "spans of the trace expired, were deleted or became unreadable while it "
            "was being sent; try again"
        )


@final
class _Outline:
    """The order, the unique ids and the warnings of all spans of a trace."""

    def __init__(self, table: pa.Table, *, warnings: bool) -> None:
        self.span_count = len(table)
        self._has_corrections = bool(np.any(table["correction_ns"]))
        self._timed = timed_spans_in(table) if warnings else ()
        self._warnings: Mapping[int, tuple[str, ...]] = {}
        # Spans with one id are loaded together, at the position of the first.
        _, firsts, inverse = np.unique(
            span_ids(table["stored_id"]), return_index=True, return_inverse=True
        )
        self._positions = firsts[inverse]
        self._table = table.select([*_KEY, "span_id", "parent_id"]).combine_chunks()

    def find_warnings(self) -> None:
        self._warnings, self._timed = span_warnings(self._timed), ()

    def rows(self, first: int, end: int) -> pa.Table:
        indices = np.flatnonzero((self._positions >= first) & (self._positions < end))
        return self._table.take(indices).append_column("index", pa.array(indices))

    def starts_ns(self, rows: pa.Table) -> tuple[int, int]:
        """Return a range in which all copies of the spans in `rows` start; see `dedup`."""
        if self._has_corrections:
            return 0, END_OF_TIME_NS
        first_ns, last_ns = pc.min_max(rows["start_ns"]).as_py().values()
        return max(0, first_ns - NS_PER_US), min(last_ns + NS_PER_US, END_OF_TIME_NS)

    def adjust(
        self, rows: pa.Table, spans: tuple[StoredSpan, ...]
    ) -> tuple[StoredSpan, ...]:
        return tuple(self._adjusted(rows, spans))

    def _adjusted(
        self, rows: pa.Table, spans: tuple[StoredSpan, ...]
    ) -> Iterator[StoredSpan]:
        values = zip(*rows.to_pydict().values(), strict=True)
        by_key = {row[: len(_KEY)]: row[len(_KEY) :] for row in values}
        for stored in spans:
            span, result = stored.span, stored
            # A copy that arrived after the outline may have no row.
            if row := by_key.get((span.span_id, span.kind, span.start_ns)):
                span_id, parent_id, index = row
                if (span_id, parent_id) != (span.span_id, span.parent_span_id):
                    span = replace(span, span_id=span_id, parent_span_id=parent_id)
                    result = replace(stored, span=span)
                if index in self._warnings:
                    result = with_warnings(result, self._warnings[index])
            yield result
