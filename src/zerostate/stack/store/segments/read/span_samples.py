"""The `SpanSamples` of the segment store, which reads dictionary-encoded columns directly.

DuckDB would expand every repeated string, and takes longer to plan the query than this
takes to run.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, cast, final
from weakref import ref

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from typing_extensions import override

from zerostate._base.caches import memoise
from zerostate.stack.otlp import SpanKind, StatusCode, service_name
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.period_sample import (
    KEY_COLUMNS,
    LOOKBACK_NS,
    id_columns,
    sample_factors,
    sample_keys,
    steps_in,
)
from zerostate.stack.store.capabilities.span_samples import (
    BUCKETS,
    CENSUS,
    CENSUS_FLOOR_S,
)
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.queries.backend import BackendSelection, BackendSnapshot
from zerostate.stack.store.queries.span_samples import (
    RESPONSE_KEYS,
    SPAN_KEYS,
    Converted,
    Run,
    SqlSamples,
    check_sample_size,
    convert,
    joined,
)
from zerostate.stack.store.segments.format.columns import OVERFLOW, column_name
from zerostate.stack.store.segments.format.json_text import (
    resource_from_text,
    scope_from_text,
    value_from_text,
)
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.minute_counts import MinuteCounts
from zerostate.stack.store.segments.read.segment_cache import segment_columns
from zerostate.stack.store.segments.read.snapshot import SegmentSpans, Snapshot
from zerostate.stack.store.segments.read.span_ends import last_end_ns
from zerostate.stack.store.segments.rollups.span_columns import (
    encoded,
    unique_inverse,
    weights_of,
)
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.trace_analysis.changes.charges import combine
from zerostate.trace_analysis.changes.spans import ERROR_KEYS, Array, Origin, Spans
from zerostate.units import NS_PER_S

_COUNTED: Final = ("start_ns", "duration_ns", "kind", "status", "operation", "resource")
_ATTRIBUTES: Final = {
    key: [column_name(key, suffix) for suffix in "si"] for key in SPAN_KEYS
}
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

_MIN_CONVERTED_RATIO: Final = 1 / 16
"""A new segment of which a period keeps this share is converted entirely, and cached. The
periods that follow overlap, so that is cheaper than converting each of their samples."""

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
        wanted, keys, steps = {}, [], []
        for segment in stored.segments:
            if (
                segment.first_start_ns <= last_ns
                and segment.last_start_ns >= first_ns - LOOKBACK_NS
                and last_end_ns(stored.engine.files, segment) >= first_ns
            ):
                own = _keys(stored, segment)
                wanted[segment], own_steps = steps_in(own, first_ns, last_ns)
                keys.append(
                    own if wanted[segment].all() else own.filter(wanted[segment])
                )
                steps.append(own_steps)
        if not any(map(len, steps)):
            return Spans.of(())
        factors = sample_factors(pa.concat_tables(keys), np.concatenate(steps))
        split = np.split(factors, np.cumsum([len(each) for each in steps])[:-1])
        parts = []
        for (segment, is_wanted), own in zip(wanted.items(), split, strict=True):
            if len(kept := np.flatnonzero(own > 0)):
                parts.append(_rows(stored, segment, np.flatnonzero(is_wanted)[kept]))
                parts[-1].rows["weight"] *= own[kept]
        return joined(parts) if parts else Spans.of(())

    @override
    def count(self, selection: BackendSelection) -> pa.Table:
        spans = _segments(selection)
        files = spans.stored.engine.files
        parts = (_census(segment_columns(s, files, _COUNTED)) for s in spans.segments)
        return pa.concat_tables([CENSUS.empty_table(), *parts]).combine_chunks()

    @override
    def read(
        self, selection: BackendSelection, times: tuple[int, int], buckets: int
    ) -> Spans:
        parts: list[pa.Table] = []
        for table in _tables(selection, buckets):
            starts_ns = table["start_ns"].to_numpy()
            is_wanted = (starts_ns >= times[0]) & (starts_ns <= times[1])
            if is_wanted.any():
                parts.append(table.filter(is_wanted))
                check_sample_size(sum(map(len, parts)))
        if not parts:
            return Spans.of(())
        table = pa.concat_tables(parts, promote_options="default")
        return joined([_convert(table, _segments(selection).segments)])


def _keys(stored: Snapshot, segment: Segment) -> pa.Table:
    """Return the `sample_keys` and the times of a segment's spans."""
    check_deadline(stored.deadline_s)
    key = "sample keys", ref(segment)
    if entry := stored.rollups.partials.get(key):
        return entry[1]
    table = segment_columns(segment, stored.engine.files, KEY_COLUMNS)
    keys = sample_keys(table)
    for name in ("start_ns", "duration_ns"):
        keys = keys.append_column(name, table[name])
    if _is_live(stored, segment):
        stored.rollups.partials.put(key, [segment], keys, keys.nbytes)
    return keys


def _rows(stored: Snapshot, segment: Segment, indices: Array) -> Converted:
    """Return a converted copy of some spans of a segment."""
    check_deadline(stored.deadline_s)
    key = "sample rows", ref(segment)
    if entry := stored.rollups.partials.get(key):
        whole: Converted = entry[1]
    else:
        table = segment_columns(segment, stored.engine.files, _READ)
        is_few = len(indices) < len(table) * _MIN_CONVERTED_RATIO
        if is_few or not _is_live(stored, segment):
            return _convert(table.take(indices), [segment])
        whole = _convert(table, [segment])
        size_bytes = whole.rows.nbytes + whole.links.nbytes
        size_bytes += (len(whole.shapes) + len(whole.origins)) * _LABEL_BYTES
        stored.rollups.partials.put(key, [segment], whole, size_bytes)
    rows = whole.rows.take(indices)
    links = whole.links[np.isin(whole.links[:, 0], rows["key"])]
    return whole._replace(rows=rows, links=links)


def _is_live(stored: Snapshot, segment: Segment) -> bool:
    # By arrival, because one span with a wrong clock may start far in the future.
    return segment.last_start_ns >= stored.segments[-1].first_start_ns - _LIVE_NS


def _convert(table: pa.Table, segments: Iterable[Segment]) -> Converted:
    listings = [each.labels.rest_keys for each in segments]
    overflowing = {k for k in SPAN_KEYS if any(e.may_contain(k) for e in listings)}
    weights = weights_of(table)
    codes, resources = encoded(table["resource"])
    used, codes = unique_inverse(codes)
    origins = [_origin(resources[at]) for at in used.tolist()]
    facts = _facts(table, overflowing)
    return convert(table, 1 if weights is None else weights, facts, (codes, origins))


def _segments(selection: BackendSelection) -> SegmentSpans:
    return cast("SegmentSpans", selection)


def _tables(selection: BackendSelection, buckets: int) -> Iterator[pa.Table]:
    """Yield the columns that each segment has, for the traces in the first `buckets`.

    Those in memory come as one table.
    """
    stored, in_memory = _segments(selection).stored, []
    for segment in _segments(selection).segments:
        check_deadline(stored.deadline_s)
        key = "sample", buckets, ref(segment)
        if entry := stored.rollups.partials.get(key):
            table = entry[1]
        else:
            table = segment_columns(segment, stored.engine.files, _READ)
            if buckets < BUCKETS:
                own = id_columns(table["trace_id"], 16)[1] % BUCKETS
                table = table.filter(own < buckets)
            if buckets <= _MAX_CACHED_BUCKETS and _is_live(stored, segment):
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


def _facts(table: pa.Table, overflowing: set[str]) -> dict[str, pa.ChunkedArray]:
    """Return the columns that `convert` describes."""
    is_failed = table["status"].to_numpy() == StatusCode.ERROR
    is_call = table["kind"].to_numpy() != SpanKind.SERVER
    scopes, texts = encoded(table["scope"])
    messages, errors = encoded(table["status_message"])
    facts = {
        "operation": table["operation"],
        "scope": _column(
            scopes, [scope_from_text(t)[0].name for t in texts], scopes >= 0
        ),
        "error": _column(messages, errors, is_failed),
    }
    overflow = table[OVERFLOW].combine_chunks()
    for key, names in _ATTRIBUTES.items():
        sources = [encoded(table[name]) for name in names if name in table.schema.names]
        is_wanted = is_failed if key in ERROR_KEYS else is_call
        if key in RESPONSE_KEYS:
            is_wanted = np.ones(len(table), bool)
        if key in overflowing:
            sources.append(_members(overflow, key, is_wanted))
        codes, values = np.zeros(len(table), np.int32), [""]
        for own, distinct in sources:
            is_set = np.array([value != "" for value in distinct])[own]
            codes = np.where(is_set & (codes == 0), own + len(values), codes)
            values += map(str, distinct)
        if sources:
            facts[key] = _column(codes, values, is_wanted & (codes > 0))
    return facts


def _members(objects: pa.Array, key: str, is_wanted: Array) -> tuple[Array, list[str]]:
    """Encode the string or integer `key` of JSON objects, as `encoded` does."""
    pattern = rf'[{{,]"{re.escape(key)}":(?P<value>"(?:[^"\\]|\\.)*"|-?\d+)[,}}]'
    at = np.flatnonzero(is_wanted & objects.is_valid().to_numpy(zero_copy_only=False))
    found = pc.struct_field(pc.extract_regex(objects.take(at), pattern), "value")
    own, texts = encoded(pa.chunked_array([found]))
    codes = np.full(len(objects), len(texts))
    codes[at] = own
    values = (str(value_from_text(t)) if "\\" in t else t.strip('"') for t in texts)
    return codes, [*values, ""]


def _column(codes: Array, values: list[str], is_valid: Array) -> pa.ChunkedArray:
    indices = pa.array(codes, pa.int32(), mask=~is_valid)
    dictionary = pa.array(values, pa.string())
    return pa.chunked_array([pa.DictionaryArray.from_arrays(indices, dictionary)])


def _census(table: pa.Table) -> pa.Table:
    starts_ns = table["start_ns"].to_numpy().view(np.int64)
    resources, texts = encoded(table["resource"])
    operations, names = encoded(table["operation"])
    kinds = np.clip(table["kind"].to_numpy(), 0, max(SpanKind))
    lengths = np.array([len(name.encode()) for name in names])[operations]
    minutes = np.maximum(starts_ns, 0) // MINUTE_NS
    rows, groups = combine(minutes - minutes.min(), resources, kinds, lengths)
    logs = np.log(
        np.maximum(table["duration_ns"].to_numpy(), 0) / NS_PER_S + CENSUS_FLOOR_S
    )
    is_failed = table["status"].to_numpy() == StatusCode.ERROR
    firsts_ns, lasts_ns = starts_ns[rows], starts_ns[rows]
    np.minimum.at(firsts_ns, groups, starts_ns)
    np.maximum.at(lasts_ns, groups, starts_ns)
    services = zip(*(_origin(texts[at])[1:5] for at in resources[rows]), strict=True)
    counted = (groups, groups[is_failed])
    columns = [
        *(minutes[rows], *services, kinds[rows], lengths[rows]),
        *(np.bincount(each, minlength=len(rows)) for each in counted),
        *(firsts_ns, lasts_ns, np.bincount(groups, logs), np.bincount(groups, logs**2)),
    ]
    return pa.table(list(map(pa.array, columns)), CENSUS.names).cast(CENSUS)
