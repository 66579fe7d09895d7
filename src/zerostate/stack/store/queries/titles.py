"""The titles of many traces, from an excerpt of the spans of each."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import Final, Protocol, TypeAlias, runtime_checkable

from sqlglot import exp, parse_one

from zerostate.stack.otlp import Attributes, SpanKind, StatusCode
from zerostate.stack.store.context.result_memory import ResultTooLargeError
from zerostate.stack.store.evaluation.values import first_label, scalars
from zerostate.stack.store.model.summaries import TitleSpan, trace_title
from zerostate.stack.store.queries.backend import SPANS, BackendSnapshot, Measure
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.traceql.fields import INTRINSICS
from zerostate.stack.traceql.syntax import Attribute, Field, Scope, Type
from zerostate.trace_analysis.labels.trace_title import (
    MAX_ENTRY_SPANS,
    TITLE_KEYS,
    Title,
    is_entry,
    needs_whole_trace,
    title_of,
)
from zerostate.trace_analysis.reading.requests import AnalysedSpan
from zerostate.trace_analysis.reading.tables.conventions import HTTP_STATUS, RPC_STATUS
from zerostate.trace_analysis.reading.tables.dialects import (
    EVENT_KEYS,
    STATUS_SPELLINGS,
)
from zerostate.trace_analysis.reading.tables.role_keys import (
    GRAPHQL_PATH,
    PROCESS,
    ROLE_KEYS,
)

_MAX_READ_SPANS: Final = 10_000
"""Number of entry spans above which SQL selects the first ones of each trace faster."""

_MAX_LOADED_SPANS: Final = 10_000
"""Limits the whole traces of one listing to a fraction of a second. The others keep the title of their excerpt."""

_STATUSES: Final = (
    *HTTP_STATUS,
    *RPC_STATUS,
    *(key for key in STATUS_SPELLINGS if key not in EVENT_KEYS),
)
ENTRY_KEYS: Final = frozenset((*TITLE_KEYS, *_STATUSES))
ENTRY_KINDS: Final = (int(SpanKind.SERVER), int(SpanKind.CONSUMER))
OPERATION_KEYS: Final = frozenset(ROLE_KEYS).difference(GRAPHQL_PATH, PROCESS)
"""An internal span may be an operation if it has one of these, and no `GRAPHQL_PATH`."""

_IS_ENTRY: Final = f"(parent_id IS NULL OR kind IN {ENTRY_KINDS})"
_FIELDS: Final = [
    *((key, Type.STRING) for key in (*TITLE_KEYS, *_STATUSES)),
    *((key, Type.NUMBER) for key in _STATUSES),
]
_COLUMNS: Final = {
    f"value{index}": Column(Attribute(Scope.SPAN, key), kind, is_label=True)
    for index, (key, kind) in enumerate(_FIELDS)
}
_SCOPE: Final = Column(
    Field(INTRINSICS["instrumentation:name"]), Type.STRING, is_label=True
)

EntryRow: TypeAlias = tuple[bytes, TitleSpan, Attributes]
"""A span with its trace id and its attributes."""


def key_pattern(keys: Collection[str]) -> str:
    """Return a regular expression that finds any of `keys` in JSON."""
    return "|".join(f'"{re.escape(key)}"' for key in sorted(keys))


def in_excerpt(keys: Mapping[str, str], overflow: str = "") -> exp.Expr:
    """Return the condition for the spans of an excerpt.

    Args:
        keys: The attribute of each column.
        overflow: The column that has all other attributes as JSON, if there is one.
    """

    def has_any(wanted: Collection[str]) -> str:
        names = (exp.column(name, quoted=True) for name in keys if keys[name] in wanted)
        terms = [f"{name.sql()} IS NOT NULL" for name in names]
        if overflow:
            terms.append(f"regexp_matches({overflow}, '{key_pattern(wanted)}') IS TRUE")
        return " OR ".join(terms)

    is_operation = f"({has_any(OPERATION_KEYS)}) AND NOT ({has_any(GRAPHQL_PATH)})"
    return exp.condition(
        f"{_IS_ENTRY} OR (kind <= {SpanKind.INTERNAL:d}"
        f" AND (status = {StatusCode.ERROR:d} OR ({is_operation})))"
    )


_KEYS: Final = {name: key for name, (key, _) in zip(_COLUMNS, _FIELDS, strict=True)}
_EXCERPTS: Final = parse_one(
    f"""
    SELECT trace_id, span_id, parent_id, start_ns, duration_ns, kind, status, service,
        operation, title_scope, {", ".join(_COLUMNS)}
    FROM {SPANS} WHERE {in_excerpt(_KEYS).sql()}
    QUALIFY row_number() OVER (
        PARTITION BY trace_id, {_IS_ENTRY} ORDER BY parent_id IS NULL DESC, start_ns, span_id
    ) <= {MAX_ENTRY_SPANS}
    ORDER BY span_id
    """,  # noqa: S608  # our own names
    dialect="duckdb",
    into=exp.Select,
)


@runtime_checkable
class EntryReader(Protocol):
    """A snapshot that reads rows in less time than the compilation of `_COLUMNS` takes."""

    def entry_spans(self, trace_ids: Sequence[bytes]) -> Iterator[EntryRow]:
        """Yield the spans that match `in_excerpt`, with at least their `ENTRY_KEYS`."""


def find_titles(
    trace_ids: Sequence[bytes], snapshot: BackendSnapshot, measure: Measure
) -> dict[bytes, Title]:
    """Implement `Analysis.titles`."""
    entries = None
    if isinstance(snapshot, EntryReader):
        with suppress(ResultTooLargeError):
            entries = _read(snapshot.entry_spans(trace_ids))
    if entries is None:
        entries = _query(trace_ids, snapshot)
    titles = {key: title_of(spans) for key, spans in entries.items()}
    unclear = [key for key in trace_ids if needs_whole_trace(entries.get(key, ()))]
    if unclear:
        with suppress(ResultTooLargeError):
            titles |= _of_whole_traces(unclear, snapshot, measure)
    return {key: title for key, title in titles.items() if title}


def _of_whole_traces(
    trace_ids: Sequence[bytes], snapshot: BackendSnapshot, measure: Measure
) -> dict[bytes, Title | None]:
    sizes = snapshot.sizes(trace_ids, measure)
    budget = _MAX_LOADED_SPANS
    fitting = []
    for key in trace_ids:
        if key in sizes and sizes[key].span_count <= budget:
            fitting.append(key)
            budget -= sizes[key].span_count
    traces = snapshot.traces(fitting) if fitting else {}
    return {key: trace_title(trace) for key, trace in traces.items()}


def _read(rows: Iterator[EntryRow]) -> dict[bytes, list[AnalysedSpan]] | None:
    """Return the result of `_query`, or None if there are too many rows."""
    found = []
    for trace_id, span, pairs in rows:
        attributes: dict[str, str] = {}
        for key, value in pairs:
            if key in ENTRY_KEYS and (first := next(scalars(value), None)) is not None:
                if isinstance(first, str | bool):
                    attributes.setdefault(key, str(first_label((first,))))
                elif key in _STATUSES:
                    attributes.setdefault(key, f"{first:g}")
        order = bool(span.parent_id), span.start_ns, span.span_id
        found.append((order, trace_id, span.analysed(attributes)))
        if len(found) > _MAX_READ_SPANS:
            return None
    entries: dict[bytes, list[AnalysedSpan]] = defaultdict(list)
    counts = Counter[tuple[bytes, bool]]()
    for _, trace_id, analysed in sorted(found, key=itemgetter(0)):
        group = trace_id, is_entry(analysed)
        counts[group] += 1
        if counts[group] <= MAX_ENTRY_SPANS:
            entries[trace_id].append(analysed)
    return entries


def _query(
    trace_ids: Sequence[bytes], snapshot: BackendSnapshot
) -> dict[bytes, list[AnalysedSpan]]:
    entries = defaultdict(list)
    columns = _COLUMNS | {"title_scope": _SCOPE}
    rows = snapshot.of_traces(trace_ids).rows(_EXCERPTS, columns) if trace_ids else ()
    for trace_id, *cells in rows:
        span = TitleSpan(*cells[: -len(_FIELDS)])
        values = cells[-len(_FIELDS) :]
        attributes = {
            key: value if isinstance(value, str) else f"{value:g}"
            for (key, _), value in zip(_FIELDS, values, strict=True)
            if value is not None
        }
        entries[trace_id].append(span.analysed(attributes))
    return entries
