"""A uniform sample of the traces in a time range, merged from the samples of its parts."""

from functools import cache
from time import monotonic
from typing import Final

import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.store.capabilities.analysis import RANK_FACTORS, Sample, SpanRange
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSelection,
    BackendSnapshot,
)

_TIMEOUT_S: Final = 10
"""After a timeout, the next request continues from the parts that are cached."""

_SURPLUS: Final = 3
"""A part's sample is this many times as large, because the part may exceed the range."""

_ALL_RANKS: Final = 2**32

_SCHEMA: Final = pa.schema(
    {
        "trace_id": pa.binary(),
        **dict.fromkeys(("sample_rank", "first_ns", "last_ns"), pa.uint64()),
    }
)
_WORDS: Final = {
    "duckdb": "CAST('0x' || substring(hex(trace_id), 2 * {0} + 1, 8) AS UBIGINT)",
    "clickhouse": "toUInt64(reinterpretAsUInt32(reverse(substring(trace_id, {0} + 1, 4))))",
}
"""The big-endian number in four bytes of the trace id, from an offset."""


def sample_of(spans: SpanRange, limit: int, snapshot: BackendSnapshot) -> Sample:
    """Implement `Analysis.sampled_traces`."""
    snapshot = snapshot.with_deadline(monotonic() + _TIMEOUT_S)
    size = limit * _SURPLUS

    def lowest(part: BackendSelection) -> pa.Table:
        return part.table(_statement(snapshot.dialect, size), {}, _SCHEMA)

    parts = snapshot.partial_results(spans, ("sample", size), lowest)
    ids, is_complete = _merged(list(parts), spans, size)
    if not is_complete and len(ids) < limit:
        exact = snapshot.select_range(spans.first_ns, spans.last_ns, spans.condition)
        ids, is_complete = _merged([lowest(exact)], spans, size)
    return Sample(ids[:limit], is_complete and len(ids) <= limit)


def _merged(parts: list[pa.Table], spans: SpanRange, size: int) -> Sample:
    """Return the traces in the range, up to the rank to which every part is complete."""
    full = [part for part in parts if len(part) >= size]
    cut = min((part["sample_rank"][-1].as_py() for part in full), default=_ALL_RANKS)
    table = pa.concat_tables([_SCHEMA.empty_table(), *parts])
    ranks, first_ns, last_ns = (table[name].to_numpy() for name in _SCHEMA.names[1:])
    is_inside = (first_ns <= spans.last_ns) & (last_ns >= spans.first_ns)
    table = table.filter(is_inside & (ranks <= cut))
    table = table.sort_by([("sample_rank", "ascending"), ("trace_id", "ascending")])
    ids = list(dict.fromkeys(table["trace_id"][:size].to_pylist()))
    return Sample(ids, is_complete=not full and len(table) < size)


@cache
def _statement(dialect: str, size: int) -> exp.Query:
    words = (
        f"{_WORDS[dialect].format(offset)} * {factor} % {2**32}"
        for offset, factor in RANK_FACTORS.items()
    )
    rank = exp.Var(this=f"({' + '.join(words)}) % {2**32}")
    times = "min(start_ns) AS first_ns", "max(start_ns) AS last_ns"
    statement = select("trace_id", exp.alias_(rank, "sample_rank"), *times).from_(SPANS)
    return statement.group_by("trace_id").order_by("sample_rank").limit(size)
