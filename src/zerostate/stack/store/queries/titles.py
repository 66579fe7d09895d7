"""The titles of many traces, from their root, server and consumer spans."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import Final, Protocol, TypeAlias, runtime_checkable

from sqlglot import exp, parse_one

from zerostate.stack.otlp import Attributes, SpanKind, StatusCode
from zerostate.stack.store.context.result_memory import ResultTooLargeError
from zerostate.stack.store.evaluation.values import first_label, scalars
from zerostate.stack.store.queries.backend import SPANS, BackendSnapshot
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.traceql.syntax import Attribute, Scope, Type
from zerostate.trace_analysis.conventions import HTTP_STATUS, RPC_STATUS
from zerostate.trace_analysis.trace_title import (
    MAX_ENTRY_SPANS,
    TITLE_KEYS,
    EntrySpan,
    Title,
    title_of,
)

_MAX_READ_SPANS: Final = 10_000
"""Number of entry spans above which SQL selects the first ones of each trace faster."""

_STATUSES: Final = (*HTTP_STATUS, *RPC_STATUS)
ENTRY_KEYS: Final = frozenset((*TITLE_KEYS, *_STATUSES))
ENTRY_KINDS: Final = (int(SpanKind.SERVER), int(SpanKind.CONSUMER))
IS_ENTRY: Final = exp.condition(f"parent_id IS NULL OR kind IN {ENTRY_KINDS}")
_FIELDS: Final = [
    *((key, Type.STRING) for key in (*TITLE_KEYS, *_STATUSES)),
    *((key, Type.NUMBER) for key in _STATUSES),
]
_COLUMNS: Final = {
    f"value{index}": Column(Attribute(Scope.SPAN, key), kind, is_label=True)
    for index, (key, kind) in enumerate(_FIELDS)
}
_ENTRIES: Final = parse_one(
    f"""
    SELECT trace_id, parent_id IS NULL AS is_root, start_ns, service, operation, status,
        {", ".join(_COLUMNS)}
    FROM {SPANS} WHERE {IS_ENTRY.sql()}
    QUALIFY row_number() OVER (
        PARTITION BY trace_id ORDER BY is_root DESC, start_ns, span_id
    ) <= {MAX_ENTRY_SPANS}
    ORDER BY span_id
    """,  # noqa: S608  # our own names
    dialect="duckdb",
    into=exp.Select,
)

EntryRow: TypeAlias = tuple[bytes, bytes | None, int, bytes, str, str, int, Attributes]
"""The trace id, parent id, start, span id, service, name, status and attributes."""


@runtime_checkable
class EntryReader(Protocol):
    """A snapshot that reads rows in less time than the compilation of `_COLUMNS` takes."""

    def entry_spans(self, trace_ids: Sequence[bytes]) -> Iterator[EntryRow]:
        """Yield the spans that match `IS_ENTRY`, with at least their `ENTRY_KEYS`."""


def find_titles(
    trace_ids: Sequence[bytes], snapshot: BackendSnapshot
) -> dict[bytes, Title]:
    """Implement `Analysis.titles`."""
    entries = None
    if isinstance(snapshot, EntryReader):
        with suppress(ResultTooLargeError):
            entries = _read(snapshot.entry_spans(trace_ids))
    if entries is None:
        entries = _query(trace_ids, snapshot)
    return {key: title for key, spans in entries.items() if (title := title_of(spans))}


def _read(rows: Iterator[EntryRow]) -> dict[bytes, list[EntrySpan]] | None:
    """Return the result of `_query`, or None if there are too many rows."""
    found = []
    for trace_id, parent_id, start_ns, span_id, service, name, status, pairs in rows:
        attributes: dict[str, str] = {}
        for key, value in pairs:
            if key in ENTRY_KEYS and (first := next(scalars(value), None)) is not None:
                if isinstance(first, str | bool):
                    attributes.setdefault(key, str(first_label((first,))))
                elif key in _STATUSES:
                    attributes.setdefault(key, f"{first:g}")
        failed = status == StatusCode.ERROR
        span = EntrySpan(
            not parent_id, start_ns, service, name or "", failed, attributes
        )
        found.append(((bool(parent_id), start_ns, span_id), trace_id, span))
        if len(found) > _MAX_READ_SPANS:
            return None
    entries: dict[bytes, list[EntrySpan]] = defaultdict(list)
    for _, trace_id, span in sorted(found, key=itemgetter(0)):
        entries[trace_id].append(span)
    return {key: spans[:MAX_ENTRY_SPANS] for key, spans in entries.items()}


def _query(
    trace_ids: Sequence[bytes], snapshot: BackendSnapshot
) -> dict[bytes, list[EntrySpan]]:
    entries = defaultdict(list)
    rows = snapshot.of_traces(trace_ids).rows(_ENTRIES, _COLUMNS) if trace_ids else ()
    for trace_id, is_root, start_ns, service, name, status, *values in rows:
        attributes = {
            key: value if isinstance(value, str) else f"{value:g}"
            for (key, _), value in zip(_FIELDS, values, strict=True)
            if value is not None
        }
        failed = status == StatusCode.ERROR
        entries[trace_id].append(
            EntrySpan(bool(is_root), start_ns, service, name or "", failed, attributes)
        )
    return entries
