"""The query backend of the embedded store: an immutable snapshot of its segments."""

import math
from collections.abc import (
    Callable,
    Collection,
    Hashable,
    Iterable,
    Iterator,
    Sequence,
)
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import takewhile
from typing import Final, Self, cast
from weakref import ref

import numpy as np
import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.aggregates.call_metrics import (
    CallMetrics,
    EdgePart,
    call_metrics,
)
from zerostate.stack.store.aggregates.span_metrics import (
    MINUTE_NS,
    MetricsQuery,
    OperationMetrics,
)
from zerostate.stack.store.capabilities.analysis import SpanRange, TraceSize
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.evaluation.matching import overlapping
from zerostate.stack.store.model.records import Operation, Trace, TraceQuery
from zerostate.stack.store.queries.backend import (
    MAX_PARENT_GAP_NS,
    SPANS,
    BackendSelection,
    Measure,
    Summarise,
    TooManySpansError,
)
from zerostate.stack.store.queries.titles import EntryRow
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.arrays import distinct
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.format.segment_metadata import names_in_resource
from zerostate.stack.store.segments.read.conditions import Conditions
from zerostate.stack.store.segments.read.failed_spans import failed_ids_in
from zerostate.stack.store.segments.read.id_conditions import id_literal, trace_id_in
from zerostate.stack.store.segments.read.minute_spans import MinuteSpans
from zerostate.stack.store.segments.read.partial_cache import PartialCache
from zerostate.stack.store.segments.read.recent_segments import RecentSegments
from zerostate.stack.store.segments.read.rollup_cache import RollupCache
from zerostate.stack.store.segments.read.segment_cache import (
    SegmentCache,
    matching_indices,
    segment_columns,
    sizes_in,
)
from zerostate.stack.store.segments.read.segment_spans import SegmentSpans
from zerostate.stack.store.segments.read.span_ends import last_end_ns
from zerostate.stack.store.segments.read.span_lookup import SpanLookup
from zerostate.stack.store.segments.read.summary_cache import SummaryCache
from zerostate.stack.store.segments.read.trace_rows import (
    MAX_PREFETCHED_BYTES,
    MIN_LARGE_SAMPLE_TRACES,
)
from zerostate.stack.store.segments.rollups.rollup import metrics_of
from zerostate.stack.store.segments.rollups.service_graph import edge_parts_of
from zerostate.stack.traceql.syntax import Attribute, Expression, Scope

_GROWTH: Final = 4
"""Growth factor of successive segment batches."""

_MAX_IN_MEMORY_SEGMENTS: Final = 16
"""Maximum batch of segments to load into memory: about a million spans."""

_MAX_JOINED_SPANS: Final = 2_000_000
"""Maximum number of spans in a parent-child join, which takes a few seconds."""

_MIN_SLICE_SPANS: Final = 10_000
"""Smaller segments share a slice, so that a small store is sampled uniformly."""

_MAX_UNREAD_SPANS: Final = 140_000
"""Beyond two segments, SQL rules out the traces without failures sooner than they are converted."""

_MAX_RARE_FAILURES: Final = 200
"""Of more failed traces, a search needs only the newest, and finds them sooner by itself."""

FAILED_IDS_BYTES: Final = 8 * 10**6
_ID_BYTES: Final = 100

_RESOURCES: Final = select("resource").distinct().from_(SPANS)


@dataclass(frozen=True, slots=True)
class Snapshot:
    engine: Engine
    rollups: RollupCache
    segments: tuple[Segment, ...]
    deadline_s: float = math.inf
    summary_cache: SummaryCache = field(default_factory=SummaryCache)
    segment_cache: SegmentCache = field(default_factory=SegmentCache)
    recent: RecentSegments = field(default_factory=RecentSegments)
    failed_ids: PartialCache = field(default_factory=PartialCache)

    def with_deadline(self, deadline_s: float) -> Self:
        return replace(self, deadline_s=deadline_s)

    def from_memory(self) -> Self:
        return replace(self, segments=self.recent.substituted(self.segments))

    def start_range(self) -> tuple[int, int] | None:
        if not self.segments:
            return None
        return (
            min(segment.first_start_ns for segment in self.segments),
            max(segment.last_start_ns for segment in self.segments),
        )

    def slice_starts(self, first_ns: int, last_ns: int) -> list[int]:
        starts_ns, spans = [first_ns], 0
        # By their ends, because one long span moves the start of a segment far back.
        for segment in sorted(self.segments, key=lambda each: each.last_start_ns):
            if starts_ns[-1] <= segment.last_start_ns < last_ns:
                spans += segment.span_count
                if spans >= _MIN_SLICE_SPANS:
                    starts_ns.append(segment.last_start_ns + 1)
                    spans = 0
        return starts_ns

    def operations(self) -> frozenset[tuple[str, Operation]]:
        return frozenset().union(
            *(segment.labels.operations.values for segment in self.segments)
        )

    def operation_metrics(self, query: MetricsQuery) -> tuple[OperationMetrics, ...]:
        if query.starts_ns is not None:
            return metrics_of(
                self._minute_spans(query, query.starts_ns).rollups(), query
            )
        return metrics_of(self.rollups.spans(self._within(query), query), query)

    def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        return call_metrics(self._edge_parts, query)

    def _edge_parts(self, query: MetricsQuery) -> Iterable[EdgePart]:
        if query.starts_ns is not None:
            spans = self._minute_spans(query, query.starts_ns)
            neighbours = self.sharing_traces(spans.segments) if spans.segments else ()
            return edge_parts_of(spans.graphs(neighbours), query)
        near = self._within(query, query.apart_minutes)
        return edge_parts_of(self.rollups.calls(near, query), query)

    def _minute_spans(self, query: MetricsQuery, starts_ns: range) -> MinuteSpans:
        return MinuteSpans(
            self.engine.files, self.rollups.partials, self._within(query), starts_ns
        )

    def truncated_listings(self) -> frozenset[str]:
        return frozenset().union(
            *(segment.labels.truncated for segment in self.segments)
        )

    def attributes(self) -> frozenset[Attribute]:
        known = frozenset().union(
            *(segment.labels.attributes for segment in self.segments)
        )
        # Earlier versions listed no resources at all if a segment had too many.
        unlisted = [
            segment for segment in self.segments if not segment.labels.resources.values
        ]
        unlisted.sort(key=lambda segment: -segment.last_start_ns)
        rows = self._spans(tuple(unlisted[:_MAX_IN_MEMORY_SEGMENTS])).rows(_RESOURCES)
        names = {name for (text,) in rows for name in names_in_resource(text)}
        return known | {Attribute(Scope.RESOURCE, name) for name in names}

    def traces(
        self,
        trace_ids: Sequence[bytes],
        span_id: bytes | None = None,
        *,
        outlined: bool = False,
        span_ids: Collection[bytes] | None = None,
        starts_ns: tuple[int, int] | None = None,
    ) -> dict[bytes, Trace]:
        lookup = SpanLookup(
            self.engine,
            trace_ids,
            span_ids if span_id is None else [span_id],
            self.deadline_s,
            is_outlined=outlined,
        )
        first_ns, last_ns = starts_ns or (0, math.inf)
        tables = {
            segment: self.decoded_traces(trace_ids, segment)
            for segment in self._segments_containing(trace_ids)
            if segment.first_start_ns <= last_ns and segment.last_start_ns >= first_ns
        }
        files = [segment for segment, table in tables.items() if table is None]
        if span_id is not None and len(trace_ids) == 1 and len(files) > 1:
            for segment in files:
                if span_id not in self._span_ids(trace_ids[0], segment):
                    del tables[segment]
        return lookup.read(tables)

    def _span_ids(self, trace_id: bytes, segment: Segment) -> bytes:
        """Return the concatenated ids of a trace's spans in a file.

        The spans of a long trace are looked up singly, and each is in one of its many files.
        """
        check_deadline(self.deadline_s)
        key = "span ids", trace_id, ref(segment)
        if entry := self.rollups.partials.get(key):
            return bytes(entry[1])
        table = segment_columns(segment, self.engine.files, ("trace_id", "span_id"))
        rows = matching_indices(table, [trace_id], None)
        ids = b"".join(table["span_id"].take(rows).to_pylist())
        self.rollups.partials.put(key, [segment], ids, len(ids))
        return ids

    def entry_spans(self, trace_ids: Sequence[bytes]) -> Iterator[EntryRow]:
        lookup = SpanLookup(self.engine, trace_ids, None, self.deadline_s)
        segments = self._segments_containing(trace_ids)
        return lookup.entries({segment: self.decoded(segment) for segment in segments})

    def decoded(self, segment: Segment) -> pa.Table | None:
        return self.segment_cache.table(segment, self.segments, self.engine.files)

    def decoded_traces(
        self, trace_ids: Sequence[bytes], segment: Segment
    ) -> pa.Table | None:
        """Like `decoded`, but the table may lack the spans of other traces."""
        rows = self.segment_cache.trace_rows.get(segment, trace_fingerprints(trace_ids))
        return self.decoded(segment) if rows is None else rows

    def prefetch(self, trace_ids: Sequence[bytes]) -> None:
        traces = trace_fingerprints(trace_ids)
        cache = self.segment_cache.trace_rows
        loaded_bytes, is_large = 0, len(traces) >= MIN_LARGE_SAMPLE_TRACES
        for segment in self._segments_containing(trace_ids):
            check_deadline(self.deadline_s)
            if loaded_bytes >= MAX_PREFETCHED_BYTES:
                return
            if segment.table is None and (is_large or self.decoded(segment) is None):
                loaded_bytes += cache.load(segment, traces, self.engine.files)

    def excerpts(self, trace_ids: Sequence[bytes]) -> dict[Segment, Segment]:
        """Map each segment with spans of the traces to one in memory that has only those.

        A segment stands for itself if they are too large. The rows are cached, because
        a search goes on to load the traces that match.
        """
        excerpts, size_bytes = {}, 0
        for segment in self._segments_containing(trace_ids):
            check_deadline(self.deadline_s)
            table = segment.table
            if table is None and size_bytes < MAX_PREFETCHED_BYTES:
                table = self.segment_cache.trace_rows.read(
                    segment, trace_ids, self.engine, self.deadline_s
                )
            if table is None:
                excerpts[segment] = segment
            elif len(rows := matching_indices(table, trace_ids, None)):
                table = table.take(rows)
                size_bytes += table.nbytes if segment.table is None else 0
                excerpts[segment] = replace(segment, table=table, span_count=len(rows))
        return excerpts

    def summaries(
        self, trace_ids: Sequence[bytes], summarise: Summarise
    ) -> dict[bytes, Trace]:
        return self.summary_cache.summaries(
            trace_ids, self._segments_containing, summarise
        )

    def sizes(
        self, trace_ids: Sequence[bytes], measure: Measure
    ) -> dict[bytes, TraceSize]:
        def measure_quickly(ids: Sequence[bytes]) -> dict[bytes, TraceSize]:
            tables = list(map(self.decoded, self._segments_containing(ids)))
            if any(each is None for each in tables):
                return measure(ids)
            return sizes_in(tables, ids)

        return self.rollups.partials.of_traces(
            trace_ids, self.segments, measure_quickly
        )

    def partial_results(
        self,
        spans: SpanRange,
        key: Hashable,
        compute: Callable[[BackendSelection], pa.Table],
    ) -> Iterator[pa.Table]:
        in_range = Conditions(spans.query(1), spans.condition).may_match
        over = Conditions(TraceQuery(), spans.condition).over
        return self.rollups.partials.tables(
            (key, spans.condition),
            self.segments,
            in_range,
            lambda batch: compute(self._spans(batch, over(batch, self.engine.files))),
        )

    def possibly_failed(self, spans: BackendSelection) -> set[bytes] | None:
        if not (own := cast("SegmentSpans", spans).segments):
            return set()
        if self._unread_spans(own) > _MAX_UNREAD_SPANS:
            return None
        segments = (*own, *self.sharing_traces(own))
        if self._unread_spans(segments) > _MAX_UNREAD_SPANS:
            return None
        ids = set[bytes]().union(*map(self.failed_in, segments))
        return ids if len(ids) <= _MAX_RARE_FAILURES else None

    def _unread_spans(self, segments: Iterable[Segment]) -> int:
        return sum(e.span_count for e in segments if not self.failed_ids.get(ref(e)))

    def failed_in(self, segment: Segment) -> frozenset[bytes]:
        """Return the `failed_ids_in` a segment, or too many to be rare, and keep them."""
        if entry := self.failed_ids.get(ref(segment)):
            return cast("frozenset[bytes]", entry[1])
        ids = frozenset[bytes]()
        for part in self.recent.substituted([segment]):
            ids |= failed_ids_in(self, part, _MAX_RARE_FAILURES + 1)
        self.failed_ids.put(ref(segment), [segment], ids, len(ids) * _ID_BYTES)
        return ids

    def trace_ids(self, prefix: str, limit: int) -> tuple[bytes, ...]:
        first, last = (
            id_literal(bytes.fromhex(prefix.ljust(32, digit))) for digit in "0f"
        )
        query = (
            select("trace_id").distinct().from_(SPANS).order_by("trace_id").limit(limit)
        )
        in_range = exp.column("trace_id").between(first, last)
        rows = self._spans(self.segments, in_range).rows(query)
        return tuple(trace_id for (trace_id,) in rows)

    def adapt_query(self, query: TraceQuery) -> TraceQuery:
        return query

    def matching(
        self,
        query: TraceQuery,
        condition: Expression | None = None,
        *,
        in_memory: bool = False,
    ) -> Iterator[SegmentSpans]:
        conditions = Conditions(query, condition)
        candidates = sorted(
            self._candidates(query, conditions),
            key=lambda segment: -segment.last_start_ns,
        )
        size = 1
        # The parts of a memtable add up to one segment, and each batch costs a query.
        count = sum(1 for _ in takewhile(lambda s: s.table is not None, candidates))
        while candidates:
            end = count or size
            group, candidates = tuple(candidates[:end]), candidates[end:]
            yield SegmentSpans(
                self, group, partial(conditions.over, group, self.engine.files)
            )
            if count:
                count = 0
            elif not in_memory or size * _GROWTH <= _max_loaded_segments():
                size *= _GROWTH

    def select_range(
        self,
        first_ns: int,
        last_ns: int,
        condition: Expression | None,
        *,
        overlap: bool = False,
    ) -> SegmentSpans:
        query = TraceQuery(start_min_ns=first_ns, start_max_ns=last_ns)
        query = overlapping(query) if overlap else query
        conditions = Conditions(query, condition)
        candidates = tuple(self._candidates(query, conditions))
        return self._spans(candidates, conditions.over(candidates, self.engine.files))

    def sharing_traces(
        self, segments: Collection[Segment], reach_ns: Sequence[int] = ()
    ) -> tuple[Segment, ...]:
        """Return other segments, close in time, that may share traces with `segments`.

        The range of their start times is widened to include `reach_ns`.
        """
        first_ns = (
            min(segment.first_start_ns for segment in segments) - MAX_PARENT_GAP_NS
        )
        last_ns = max(segment.last_start_ns for segment in segments) + MAX_PARENT_GAP_NS
        first_ns, last_ns = min([first_ns, *reach_ns]), max([last_ns, *reach_ns])
        near = [
            segment
            for segment in self.segments
            if segment not in segments
            and segment.first_start_ns <= last_ns
            and segment.last_start_ns >= first_ns
        ]
        if not near:
            return ()
        traces = distinct(np.concatenate([segment.traces for segment in segments]))
        return tuple(each for each in near if each.may_share_traces(traces))

    def of_traces(self, trace_ids: Iterable[bytes]) -> SegmentSpans:
        ids = tuple(trace_ids)
        return self._spans(self._segments_containing(ids), trace_id_in(ids))

    def linking_to(self, trace_id: bytes) -> SegmentSpans:
        number = trace_fingerprints([trace_id])
        linking = tuple(
            segment for segment in self.segments if segment.links_to(number)[0]
        )
        return self._spans(linking)

    def select_with_parents(self, first_ns: int, last_ns: int) -> SegmentSpans:
        near = tuple(
            segment
            for segment in self.segments
            if segment.first_start_ns <= last_ns + MAX_PARENT_GAP_NS
            and segment.last_start_ns >= first_ns - MAX_PARENT_GAP_NS
        )
        if sum(segment.span_count for segment in near) > _MAX_JOINED_SPANS:
            raise TooManySpansError(f"more than {_MAX_JOINED_SPANS:,} spans")
        return self._spans(near)

    def _candidates(
        self, query: TraceQuery, conditions: Conditions
    ) -> Iterator[Segment]:
        return (
            segment
            for segment in filter(conditions.may_match, self.segments)
            if segment.last_start_ns >= query.end_min_ns
            or last_end_ns(self.engine.files, segment) >= query.end_min_ns
        )

    def _within(self, query: MetricsQuery, margin_minutes: int = 0) -> list[Segment]:
        return [
            segment
            for segment in self.segments
            if segment.first_start_ns // MINUTE_NS <= query.last_minute + margin_minutes
            and segment.last_start_ns // MINUTE_NS
            >= query.first_minute - margin_minutes
        ]

    def _spans(
        self, segments: tuple[Segment, ...], condition: exp.Expr | None = None
    ) -> SegmentSpans:
        return SegmentSpans(self, segments, lambda: condition)

    def _segments_containing(self, trace_ids: Iterable[bytes]) -> tuple[Segment, ...]:
        numbers = trace_fingerprints(trace_ids)
        return tuple(
            segment
            for segment in self.segments
            # This takes a third of the time of `may_contain_traces` for a few ids.
            if segment.traces.searchsorted(numbers).tolist()
            != segment.traces.searchsorted(numbers, "right").tolist()
        )


def _max_loaded_segments() -> int:
    if MEMORY.spare_bytes() >= 0:
        return _MAX_IN_MEMORY_SEGMENTS
    return 1 if MEMORY.is_tight() else _GROWTH
