"""The titles of many traces, from one query for their root and server spans."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from sqlglot import exp, parse_one

from zerostate.stack.otlp import SpanKind, StatusCode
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

_STATUSES: Final = (*HTTP_STATUS, *RPC_STATUS)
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
    FROM {SPANS} WHERE parent_id IS NULL OR kind = {int(SpanKind.SERVER)}
    QUALIFY row_number() OVER (
        PARTITION BY trace_id ORDER BY is_root DESC, start_ns, span_id
    ) <= {MAX_ENTRY_SPANS}
    ORDER BY span_id
    """,  # noqa: S608  # our own names
    dialect="duckdb",
    into=exp.Select,
)


def find_titles(
    trace_ids: Sequence[bytes], snapshot: BackendSnapshot
) -> dict[bytes, Title]:
    """Implement `Analysis.titles`."""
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
    return {key: title for key, spans in entries.items() if (title := title_of(spans))}
