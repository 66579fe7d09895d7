"""The `SpanSamples` of the segment store, which reads dictionary-encoded columns directly."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, cast, final
from weakref import ref

import numpy as np
import pyarrow as pa
from typing_extensions import override

from zerostate.stack.otlp import SpanKind
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.capabilities.span_samples import BUCKETS, message_names
from zerostate.stack.store.capabilities.window_sample import (
    KEY_COLUMNS,
    LOOKBACK_NS,
    choose_sample,
    ends_ns,
    id_columns,
    sample_keys,
)
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.queries.backend import BackendSnapshot
from zerostate.stack.store.queries.span_facts import has_match
from zerostate.stack.store.queries.span_samples import (
    Run,
    SqlSamples,
    check_sample_size,
    joined,
)
from zerostate.stack.store.segments.format.columns import column_name
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.converted_rows import converted_rows
from zerostate.stack.store.segments.read.failed_spans import failed_traces_of
from zerostate.stack.store.segments.read.minute_counts import MinuteCounts
from zerostate.stack.store.segments.read.segment_cache import (
    segment_columns,
)
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.read.span_conversion import (
    read_columns,
)
from zerostate.stack.store.segments.read.span_ends import last_end_ns
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.reading.signs import Sign
from zerostate.trace_analysis.reading.tables import message_keys

_MAX_CACHED_SPANS: Final = 360_000
"""The newest spans, whose keys and rows fit into the `PartialCache` at 110 bytes each."""

_MAX_GROUP_SPANS: Final = 250_000
"""The spans from which a sample is chosen at a time, at about 120 bytes each."""

_OPERATION_COLUMNS: Final = frozenset(
    column_name(key, "s") for key in message_keys.OPERATION
)
_MESSAGE_COLUMNS: Final = "kind", "operation", *_OPERATION_COLUMNS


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
    def read_messages(
        self,
        first_ns: int,
        last_ns: int,
        names: Sequence[str],
        snapshot: BackendSnapshot,
    ) -> Spans:
        is_message = partial(_is_message, names)
        return _spans_where(snapshot, first_ns, last_ns, _MESSAGE_COLUMNS, is_message)

    @override
    def read_failures(
        self, sign: Sign, starts_ns: range, snapshot: BackendSnapshot
    ) -> Iterator[pa.Table]:
        return failed_traces_of(sign, starts_ns, cast("Snapshot", snapshot))

    @override
    def read_range(
        self, first_ns: int, last_ns: int, buckets: int, snapshot: BackendSnapshot
    ) -> Spans:
        def is_sampled(table: pa.Table) -> Array:
            _, low = id_columns(table["trace_id"], 16)
            return np.asarray(low % BUCKETS < buckets)

        return _spans_where(snapshot, first_ns, last_ns, ["trace_id"], is_sampled)

    @override
    def read_traces(
        self, trace_ids: Sequence[bytes], snapshot: BackendSnapshot
    ) -> Spans:
        spans = cast("Snapshot", snapshot).from_memory().of_traces(trace_ids)
        return spans.read_traces(trace_ids, spans.segments)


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


def _spans_where(
    snapshot: BackendSnapshot,
    first_ns: int,
    last_ns: int,
    columns: Sequence[str],
    is_wanted: Callable[[pa.Table], Array],
) -> Spans:
    """Return the spans that start in an inclusive range, and whose `columns` pass a test."""
    stored = cast("Snapshot", snapshot).from_memory()
    selections, span_count = [], 0
    for segment in stored.segments:
        if segment.first_start_ns > last_ns or segment.last_start_ns < first_ns:
            continue
        check_deadline(stored.deadline_s)
        table = segment_columns(segment, stored.engine.files, ("start_ns", *columns))
        starts_ns = table["start_ns"].to_numpy()
        is_inside = (starts_ns >= first_ns) & (starts_ns <= last_ns)
        indices = np.flatnonzero(is_inside & is_wanted(table))
        span_count += len(indices)
        check_sample_size(span_count)
        selections.append((segment, indices))
    parts = list(converted_rows(stored, selections, ()))
    return joined(parts) if parts else Spans.of(())


def _is_message(names: Sequence[str], table: pa.Table) -> Array:
    """Return a mask of the `message_spans`."""
    is_kept = np.isin(table["kind"].to_numpy(), (SpanKind.PRODUCER, SpanKind.CONSUMER))
    is_kept |= has_match(table["operation"], f"^(?:{message_names(names)})$")
    for name in _OPERATION_COLUMNS.intersection(table.schema.names):
        is_kept |= table[name].is_valid().to_numpy()
    return is_kept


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
