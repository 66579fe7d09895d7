"""The `SpanSamples` of the segment store, which reads dictionary-encoded columns directly."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, cast, final
from weakref import ref

import numpy as np
import pyarrow as pa
from typing_extensions import override

from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.span_samples import BUCKETS
from zerostate.stack.store.capabilities.window_sample import (
    KEY_COLUMNS,
    LOOKBACK_NS,
    choose_sample,
    ends_ns,
    id_columns,
    sample_keys,
)
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.queries.backend import BackendSelection, BackendSnapshot
from zerostate.stack.store.queries.span_samples import (
    Run,
    SqlSamples,
    joined,
)
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.read.converted_rows import converted_rows
from zerostate.stack.store.segments.read.failed_spans import failed_traces_of
from zerostate.stack.store.segments.read.minute_counts import MinuteCounts
from zerostate.stack.store.segments.read.segment_cache import (
    matching_indices,
    segment_columns,
)
from zerostate.stack.store.segments.read.segment_spans import SegmentSpans
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.read.span_conversion import (
    read_columns,
    spans_in,
)
from zerostate.stack.store.segments.read.span_ends import last_end_ns
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.trace_analysis.reading.columns.spans import Spans
from zerostate.trace_analysis.reading.signs import Sign

_LIVE_NS: Final = 3 * MINUTE_NS
_MAX_CACHED_BUCKETS: Final = BUCKETS // 8
"""Every refresh reads the newest minutes again, so small samples of them are cached."""

_MAX_CACHED_SPANS: Final = 360_000
"""The newest spans, whose keys and rows fit into the `PartialCache` at 110 bytes each."""

_MAX_GROUP_SPANS: Final = 250_000
"""The spans from which a sample is chosen at a time, at about 120 bytes each."""


@final
class SegmentSamples(SqlSamples):
    def __init__(self, segment_set: SegmentSet, run: Run) -> None:
        super().__init__(run)
        self._counts = MinuteCounts(run, segment_set)

    @override
    async def minute_counts(self) -> Mapping[int, int]:
        return await self._counts.current()

    @override
    def read_window(
        self, first_ns: int, last_ns: int, snapshot: BackendSnapshot
    ) -> Spans:
        stored = cast("Snapshot", snapshot)
        spans = self._read_window(first_ns, last_ns, stored.from_memory())
        # While its converted rows are cached, the failures of a file cost little to note.
        for each in stored.segments:
            if each.table is None and first_ns <= each.last_start_ns <= last_ns:
                stored.failed_in(each)
        return spans

    def _read_window(self, first_ns: int, last_ns: int, stored: Snapshot) -> Spans:
        segments = dict(_of_window(stored, first_ns, last_ns))
        keys = (
            _keys(stored, e, is_cached=is_cached) for e, is_cached in segments.items()
        )
        choices, cut_steps_s = choose_sample(
            keys,
            first_ns,
            last_ns,
            MEMORY.scaled(_MAX_GROUP_SPANS, _MAX_GROUP_SPANS // 2),
        )
        selections = zip(segments, (each.indices for each in choices), strict=True)
        cacheable = {each for each, is_cached in segments.items() if is_cached}
        spans = Spans.of(())
        if parts := list(converted_rows(stored, selections, cacheable)):
            factors = np.concatenate([each.factors for each in choices])
            for part in parts:
                own_factors, factors = np.split(factors, [len(part.rows)])
                part.rows["weight"] *= own_factors
            spans = joined(parts)
        is_sample = not all(each.is_whole for each in choices)
        return spans._replace(cut_steps_s=cut_steps_s, is_sample=is_sample)

    @override
    def read_failures(
        self, sign: Sign, starts_ns: range, snapshot: BackendSnapshot
    ) -> Iterator[pa.Table]:
        return failed_traces_of(sign, starts_ns, cast("Snapshot", snapshot))

    @override
    def read(
        self, selection: BackendSelection, times: tuple[int, int], buckets: int
    ) -> Spans:
        def in_range(table: pa.Table) -> pa.Table:
            starts_ns = table["start_ns"].to_numpy()
            return table.filter((starts_ns >= times[0]) & (starts_ns <= times[1]))

        tables = map(in_range, _tables(selection, buckets))
        return spans_in(tables, _segments(selection).segments)

    @override
    def read_traces(
        self, trace_ids: Sequence[bytes], snapshot: BackendSnapshot
    ) -> Spans:
        selection = snapshot.from_memory().of_traces(trace_ids)
        tables = (
            table.take(matching_indices(table, trace_ids, None))
            for table in _tables(selection, BUCKETS, trace_ids)
        )
        return spans_in(tables, _segments(selection).segments)


def _of_window(
    stored: Snapshot, first_ns: int, last_ns: int
) -> Iterator[tuple[Segment, bool]]:
    """Yield the segments that may have spans of a window, and whether to cache their columns."""
    newer_spans = 0
    for segment in reversed(stored.segments):
        newer_spans += segment.span_count
        if (
            segment.first_start_ns > last_ns
            or segment.last_start_ns < first_ns - LOOKBACK_NS
            or last_end_ns(stored.engine.files, segment) < first_ns
        ):
            continue
        if segment.last_start_ns >= first_ns or segment.table is not None:
            yield segment, newer_spans <= _MAX_CACHED_SPANS
        elif (running := _running(stored, segment, first_ns)).span_count:
            yield running, True


def _running(stored: Snapshot, segment: Segment, at_ns: int) -> Segment:
    """Return a segment in memory with at least the spans of a file that end from `at_ns` on.

    A few long spans would otherwise have the file decoded for each of the next windows.
    """
    check_deadline(stored.deadline_s)
    key = "running", ref(segment)
    if (entry := stored.rollups.partials.get(key)) and entry[1][0] <= at_ns:
        return cast("Segment", entry[1][1])
    table = segment_columns(
        segment, stored.engine.files, ("service", *read_columns(segment))
    )
    table = table.filter(ends_ns(table) >= at_ns)
    running = replace(segment, table=table, span_count=len(table))
    stored.rollups.partials.put(key, [segment], (at_ns, running), table.nbytes)
    return running


def _keys(stored: Snapshot, segment: Segment, *, is_cached: bool) -> pa.Table:
    check_deadline(stored.deadline_s)
    key = "sample keys", ref(segment)
    if entry := stored.rollups.partials.get(key):
        return entry[1]
    keys = sample_keys(segment_columns(segment, stored.engine.files, KEY_COLUMNS))
    if is_cached:
        stored.rollups.partials.put(key, [segment], keys, keys.nbytes)
    return keys


def _segments(selection: BackendSelection) -> SegmentSpans:
    return cast("SegmentSpans", selection)


def _tables(
    selection: BackendSelection, buckets: int, trace_ids: Sequence[bytes] = ()
) -> Iterator[pa.Table]:
    """Yield the columns that each segment has, for the traces in the first `buckets`.

    Those in memory come as one table. With `trace_ids`, other traces may be missing.
    """
    stored, in_memory = cast("Snapshot", _segments(selection).stored), []
    prefetched, traces = stored.segment_cache.trace_rows, trace_fingerprints(trace_ids)
    live_ns = (
        max((each.last_start_ns for each in stored.segments), default=0) - _LIVE_NS
    )
    for segment in _segments(selection).segments:
        check_deadline(stored.deadline_s)
        key = "sample", buckets, ref(segment)
        if entry := stored.rollups.partials.get(key):
            table = entry[1]
        elif trace_ids and (rows := prefetched.get(segment, traces)) is not None:
            present = set(rows.schema.names)
            table = rows.select(
                [name for name in read_columns(segment) if name in present]
            )
        else:
            table = segment_columns(segment, stored.engine.files, read_columns(segment))
            if buckets < BUCKETS:
                own = id_columns(table["trace_id"], 16)[1] % BUCKETS
                table = table.filter(own < buckets)
            if buckets <= _MAX_CACHED_BUCKETS and segment.last_start_ns >= live_ns:
                stored.rollups.partials.put(key, [segment], table, table.nbytes)
        if segment.table is None:
            yield table
        else:
            in_memory.append(table)
    if in_memory:
        yield pa.concat_tables(in_memory, promote_options="default")
