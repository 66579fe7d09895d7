"""The `SpanSamples` of the segment store, which reads dictionary-encoded columns directly.

DuckDB would expand every repeated string, and takes longer to plan the query than this
takes to run.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, cast, final
from weakref import ref

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from typing_extensions import override

from zerostate._base.caches import memoise
from zerostate.stack.otlp import service_name
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.period_sample import (
    KEY_COLUMNS,
    LOOKBACK_NS,
    choose_sample,
    dictionary_of,
    ends_ns,
    id_columns,
    recoded,
    sample_keys,
)
from zerostate.stack.store.capabilities.span_samples import BUCKETS
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.queries.backend import BackendSelection, BackendSnapshot
from zerostate.stack.store.queries.span_facts import SPAN_KEYS, Readers
from zerostate.stack.store.queries.span_samples import (
    Converted,
    Run,
    SqlSamples,
    check_sample_size,
    convert,
    joined,
)
from zerostate.stack.store.segments.format.arrays import masked
from zerostate.stack.store.segments.format.columns import OVERFLOW, column_name
from zerostate.stack.store.segments.format.json_text import (
    resource_from_text,
    scope_from_text,
    value_from_text,
)
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.read.minute_counts import MinuteCounts
from zerostate.stack.store.segments.read.segment_cache import (
    matching_indices,
    segment_columns,
)
from zerostate.stack.store.segments.read.segment_spans import SegmentSpans
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.read.span_ends import last_end_ns
from zerostate.stack.store.segments.rollups.span_columns import (
    encoded,
    unique_inverse,
    weights_of,
)
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.tables.dialects import (
    ERROR_FLAG,
    EVENT_KEYS,
    EVENT_PREFIX,
)
from zerostate.trace_analysis.reading.tables.role_keys import PROCESS

_SUFFIXES: Final = {**dict.fromkeys(PROCESS, "b"), ERROR_FLAG: "bs"}
"""The types of the flags. Other attributes are strings or integers."""

_ATTRIBUTES: Final = {
    key: [column_name(key, suffix) for suffix in _SUFFIXES.get(key, "si")]
    for key in SPAN_KEYS
    if key not in EVENT_KEYS
}
_OF_EVENTS: Final = {key: key.removeprefix(EVENT_PREFIX) for key in EVENT_KEYS}
_READ: Final = (
    *(name for name in KEY_COLUMNS if name != "service"),
    *("resource", "status_message", "scope", "trace_state", "links"),
    OVERFLOW,
    *(name for names in _ATTRIBUTES.values() for name in names),
)
_CACHE_BYTES: Final = 4 * 10**6

_LIVE_NS: Final = 3 * MINUTE_NS
_MAX_CACHED_BUCKETS: Final = BUCKETS // 8
"""Every refresh reads the newest minutes again, so small samples of them are cached."""

_MAX_CACHED_SPANS: Final = 360_000
"""The newest spans, whose keys and rows fit into the `PartialCache` at 110 bytes each."""

_MAX_GROUP_SPANS: Final = 250_000
"""The spans from which a sample is chosen at a time, at about 120 bytes each."""

_MIN_CACHED_RATIO: Final = 1 / 2
"""A new segment of which a period keeps this share is converted entirely, and cached, because
the next two periods overlap it."""

_SMALL_SPANS: Final = 10_000
"""The rows of such a segment take a megabyte, which even shrunken caches hold."""

_BATCH_BYTES: Final = 8 * 10**6
"""Smaller samples of segments are converted together, because much of that cost is fixed."""

_LABEL_BYTES: Final = 1_000
"""Size of a shape or an origin."""


@final
class SegmentSamples(SqlSamples):
    def __init__(self, segment_set: SegmentSet, run: Run) -> None:
        super().__init__(run)
        self._counts = MinuteCounts(run, segment_set)

    @override
    async def minute_counts(self) -> Mapping[int, int]:
        return await self._counts.current()

    @override
    def read_period(
        self, first_ns: int, last_ns: int, snapshot: BackendSnapshot
    ) -> Spans:
        stored = cast("Snapshot", snapshot)
        segments = dict(_of_period(stored, first_ns, last_ns))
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
        if not (parts := list(_rows(stored, selections, segments))):
            return Spans.of(())._replace(cut_steps_s=cut_steps_s)
        factors = np.concatenate([each.factors for each in choices])
        for part in parts:
            own_factors, factors = np.split(factors, [len(part.rows)])
            part.rows["weight"] *= own_factors
        return joined(parts)._replace(cut_steps_s=cut_steps_s)

    @override
    def read(
        self, selection: BackendSelection, times: tuple[int, int], buckets: int
    ) -> Spans:
        def in_range(table: pa.Table) -> pa.Table:
            starts_ns = table["start_ns"].to_numpy()
            return table.filter((starts_ns >= times[0]) & (starts_ns <= times[1]))

        tables = map(in_range, _tables(selection, buckets))
        return _spans_in(tables, _segments(selection).segments)

    @override
    def read_traces(
        self, trace_ids: Sequence[bytes], snapshot: BackendSnapshot
    ) -> Spans:
        selection = snapshot.of_traces(trace_ids)
        tables = (
            table.take(matching_indices(table, trace_ids, None))
            for table in _tables(selection, BUCKETS, trace_ids)
        )
        return _spans_in(tables, _segments(selection).segments)


def _spans_in(tables: Iterable[pa.Table], segments: Iterable[Segment]) -> Spans:
    parts: list[pa.Table] = []
    for table in filter(len, tables):
        parts.append(_with_event_facts(table))
        check_sample_size(sum(map(len, parts)))
    if not parts:
        return Spans.of(())
    table = pa.concat_tables(parts, promote_options="default")
    return joined([_convert(table, segments)])


def _of_period(
    stored: Snapshot, first_ns: int, last_ns: int
) -> Iterator[tuple[Segment, bool]]:
    """Yield the segments that may have spans of a period, and whether to cache their columns."""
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

    A few long spans would otherwise have the file decoded for each of the next periods.
    """
    check_deadline(stored.deadline_s)
    key = "running", ref(segment)
    if (entry := stored.rollups.partials.get(key)) and entry[1][0] <= at_ns:
        return cast("Segment", entry[1][1])
    table = segment_columns(segment, stored.engine.files, ("service", *_names(segment)))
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


def _rows(
    stored: Snapshot,
    selections: Iterable[tuple[Segment, Array]],
    is_cached: Mapping[Segment, bool],
) -> Iterator[Converted]:
    """Yield converted copies of the spans at some indices of each segment, in their order."""
    tables: dict[Segment, pa.Table] = {}
    size_bytes = 0
    for segment, indices in selections:
        if not len(indices):
            continue
        part = _selected(stored, segment, indices, is_cached=is_cached[segment])
        if not isinstance(part, Converted):
            tables[segment] = part
            size_bytes += part.get_total_buffer_size()
        if tables and (isinstance(part, Converted) or size_bytes > _BATCH_BYTES):
            yield _convert_together(tables)
            tables, size_bytes = {}, 0
        if isinstance(part, Converted):
            yield part
    if tables:
        yield _convert_together(tables)


def _convert_together(tables: Mapping[Segment, pa.Table]) -> Converted:
    table = pa.concat_tables(tables.values(), promote_options="default")
    return _convert(table, tables.keys())


def _selected(
    stored: Snapshot, segment: Segment, indices: Array, *, is_cached: bool
) -> Converted | pa.Table:
    """Return a copy of some spans of a segment, converted only if the result is cached."""
    check_deadline(stored.deadline_s)
    key = "sample rows", ref(segment)
    if entry := stored.rollups.partials.get(key):
        whole: Converted = entry[1]
    else:
        table = segment_columns(segment, stored.engine.files, _names(segment))
        # Without spare memory, the result would be evicted before its next use.
        has_room = is_cached and (
            len(table) <= _SMALL_SPANS or MEMORY.spare_bytes() > 0
        )
        if len(indices) < len(table) * _MIN_CACHED_RATIO or not has_room:
            return _with_event_facts(table.take(indices))
        whole = _convert(_with_event_facts(table), [segment])
        size_bytes = whole.rows.nbytes + whole.links.nbytes
        size_bytes += (len(whole.shapes) + len(whole.origins)) * _LABEL_BYTES
        stored.rollups.partials.put(key, [segment], whole, size_bytes)
    rows = whole.rows.take(indices)
    links = whole.links
    if len(links):
        links = links[np.isin(links[:, 0], rows["key"])]
    return whole._replace(rows=rows, links=links)


def _convert(table: pa.Table, segments: Iterable[Segment]) -> Converted:
    listings = [each.labels.rest_keys for each in segments]
    overflowing = {k for k in _ATTRIBUTES if any(e.may_contain(k) for e in listings)}
    weights = weights_of(table)
    codes, resources = encoded(table["resource"])
    used, codes = unique_inverse(codes)
    origins = [_origin(resources[at]) for at in used.tolist()]
    readers = Readers(table, table["operation"])
    facts = _facts(table, overflowing, readers)
    return convert(
        table, 1 if weights is None else weights, facts, readers, (codes, origins)
    )


def _names(segment: Segment) -> Sequence[str]:
    """Return the columns to read. Events are costly to decode, and most have no facts."""
    has_facts = any(map(segment.labels.event_keys.may_contain, _OF_EVENTS.values()))
    return (*_READ, "events") if has_facts else _READ


def _with_event_facts(table: pa.Table) -> pa.Table:
    """Replace the events, which may have long stack traces, with a column for each of their facts."""
    if "events" not in table.schema.names:
        return table
    events = table["events"].combine_chunks()
    table = table.drop_columns("events")
    owners = events.value_parent_indices().to_numpy()
    objects = events.flatten().field("attributes")
    for key, name in _OF_EVENTS.items() if len(owners) else ():
        is_named = pc.match_substring(objects, f'"{name}":').fill_null(fill_value=False)
        if is_named.true_count:
            values = _members(objects, name, np.asarray(is_named))
            at = np.flatnonzero(values.is_valid().to_numpy())[::-1]
            # Of several assignments to one span, the last remains, which is its first event.
            firsts = np.full(len(table), -1)
            firsts[owners[at]] = at
            table = table.append_column(key, values.take(masked(firsts, firsts >= 0)))
    return table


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
            table = rows.select([name for name in _names(segment) if name in present])
        else:
            table = segment_columns(segment, stored.engine.files, _names(segment))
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


@memoise(_CACHE_BYTES)
def _origin(resource_text: str) -> Origin:
    resource, _ = resource_from_text(resource_text)
    return Origin.of(service_name(resource), dict(reversed(resource.attributes)))


def _facts(
    table: pa.Table, overflowing: set[str], readers: Readers
) -> dict[str, pa.ChunkedArray]:
    """Return the columns that `convert` describes."""
    scopes, texts = encoded(table["scope"])
    messages, errors = encoded(table["status_message"])
    facts = {
        "operation": table["operation"],
        "scope": _column(
            scopes, [scope_from_text(t)[0].name for t in texts], scopes >= 0
        ),
        "status_message": _column(messages, errors, readers.is_failed),
    }
    overflow, present = table[OVERFLOW].combine_chunks(), set(table.schema.names)
    for key, names in _ATTRIBUTES.items():
        sources = [table[name] for name in names if name in present]
        if (
            not (sources or key in overflowing)
            or not (is_wanted := readers.of(key)).any()
        ):
            continue
        if key in overflowing:
            sources.append(_members(overflow, key, is_wanted))
        facts[key] = _first_text(sources, is_wanted)
    return facts | {key: table[key] for key in EVENT_KEYS if key in present}


def _first_text(sources: list[pa.ChunkedArray], is_wanted: Array) -> pa.ChunkedArray:
    """Return the first value of each wanted row that is not empty, as a string."""
    codes, texts = np.full(len(is_wanted), -1, np.int32), list[pa.Array]()
    for values in map(dictionary_of, sources):
        distinct = values.dictionary.cast(pa.string())
        numbers = np.arange(len(distinct), dtype=np.int32) + sum(map(len, texts))
        numbers[pc.binary_length(distinct).to_numpy() == 0] = -1
        own = recoded(values, numbers)
        codes = np.where(codes < 0, own, codes) if texts else own
        texts.append(distinct)
    return _column(codes, pa.concat_arrays(texts), is_wanted & (codes >= 0))


def _members(objects: pa.Array, key: str, is_wanted: Array) -> pa.ChunkedArray:
    """Return the member `key` of JSON objects as a string."""
    value = '"?true"?' if key in _SUFFIXES else r'"(?:[^"\\]|\\.)*"|-?\d+'
    pattern = rf'[{{,]"{re.escape(key)}":(?P<value>{value})[,}}]'
    is_wanted = is_wanted & objects.is_valid().to_numpy(zero_copy_only=False)
    found = pc.struct_field(
        pc.extract_regex(objects.filter(is_wanted), pattern), "value"
    )
    is_escaped = pc.match_substring(found, "\\").fill_null(fill_value=False)
    escaped = found.filter(is_escaped).to_pylist()
    decoded = pa.array([value_from_text(text) for text in escaped], pa.string())
    texts = pc.replace_with_mask(pc.ascii_trim(found, '"'), is_escaped, decoded)
    return pa.chunked_array([texts.take(masked(is_wanted.cumsum() - 1, is_wanted))])


def _column(
    codes: Array, values: list[str] | pa.Array, is_valid: Array
) -> pa.ChunkedArray:
    indices = masked(codes.astype(np.int32), is_valid)
    dictionary = pa.array(values, pa.string())
    return pa.chunked_array([pa.DictionaryArray.from_arrays(indices, dictionary)])
