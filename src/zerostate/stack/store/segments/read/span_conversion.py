"""The conversion of a segment's columns to the `Spans` that analyses read.

DuckDB would expand every repeated string, and takes longer to plan the query than this
takes to run.
"""

import re
from collections.abc import Collection, Iterable, Sequence
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate._base.caches import memoise
from zerostate.stack.otlp import service_name
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.store.capabilities.window_sample import (
    KEY_COLUMNS,
    dictionary_of,
    recoded,
)
from zerostate.stack.store.model.json_text import (
    resource_from_text,
    scope_from_text,
    value_from_text,
)
from zerostate.stack.store.queries.span_facts import SPAN_KEYS, Readers
from zerostate.stack.store.queries.span_samples import (
    Converted,
    check_sample_size,
    convert,
    joined,
)
from zerostate.stack.store.segments.format.arrays import masked
from zerostate.stack.store.segments.format.columns import OVERFLOW, column_name
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.table import span_table
from zerostate.stack.store.segments.rollups.span_columns import (
    encoded,
    unique_inverse,
    weights_of,
)
from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.partial_traces import is_partial
from zerostate.trace_analysis.reading.tables.dialects import (
    ERROR_FLAG,
    EVENT_KEYS,
    EVENT_PREFIX,
)
from zerostate.trace_analysis.reading.tables.role_keys import PROCESS
from zerostate.trace_analysis.reading.tables.schedule_keys import NUMBER_KEYS

_FLAGS: Final = dict.fromkeys((*PROCESS, ERROR_FLAG), "bs")
_SUFFIXES: Final = _FLAGS | dict.fromkeys(NUMBER_KEYS, "sid")
"""The types of the flags and the times. Other attributes are strings or integers."""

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


def spans_in(tables: Iterable[pa.Table], segments: Iterable[Segment]) -> Spans:
    parts: list[pa.Table] = []
    for table in filter(len, tables):
        parts.append(with_event_facts(table))
        check_sample_size(sum(map(len, parts)))
    if not parts:
        return Spans.of(())
    table = pa.concat_tables(parts, promote_options="default")
    return joined([convert_table(table, segments)])


def convert_decoded(columns: Columns) -> Converted:
    """Convert at least one span that is not stored."""
    decoded = span_table(columns)
    return _convert(with_event_facts(decoded.table), decoded.rest_keys)


def convert_table(table: pa.Table, segments: Iterable[Segment]) -> Converted:
    listings = [each.labels.rest_keys for each in segments]
    overflowing = {k for k in _ATTRIBUTES if any(e.may_contain(k) for e in listings)}
    return _convert(table, overflowing)


def _convert(table: pa.Table, overflowing: Collection[str]) -> Converted:
    weights = weights_of(table)
    codes, resources = encoded(table["resource"])
    used, codes = unique_inverse(codes)
    origins = [_origin(resources[at]) for at in used.tolist()]
    readers = Readers(table, table["operation"])
    facts = _facts(table, overflowing, readers)
    converted = convert(
        table, 1 if weights is None else weights, facts, readers, (codes, origins)
    )
    if table["trace_state"].null_count < len(table):
        indices, states = encoded(table["trace_state"])
        converted.rows["is_partial"] = np.array(list(map(is_partial, states)))[indices]
    return converted


def read_columns(segment: Segment) -> Sequence[str]:
    """Return the columns to read. Events are costly to decode, and most have no facts."""
    has_facts = any(map(segment.labels.event_keys.may_contain, _OF_EVENTS.values()))
    return (*_READ, "events") if has_facts else _READ


def with_event_facts(table: pa.Table) -> pa.Table:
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


@memoise(_CACHE_BYTES)
def _origin(resource_text: str) -> Origin:
    resource, _ = resource_from_text(resource_text)
    return Origin.of(service_name(resource), dict(reversed(resource.attributes)))


def _facts(
    table: pa.Table, overflowing: Collection[str], readers: Readers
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
    number = r"-?\d[\d.eE+-]*" if key in NUMBER_KEYS else r"-?\d+"
    value = '"?(?i:true)"?' if key in _FLAGS else rf'"(?:[^"\\]|\\.)*"|{number}'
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
