"""The most common search, by service, operation, tags, kind and time, on decoded segments.

NumPy evaluates it in a fraction of the time that DuckDB needs to plan it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.evaluation.matching import SERVICE_NAME
from zerostate.stack.store.model.records import TraceQuery
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.segment_cache import among, trace_index
from zerostate.stack.store.segments.read.tag_filter import TagFilter
from zerostate.stack.traceql.syntax import (
    Binary,
    Expression,
    Field,
    Intrinsic,
    Literal,
    operands,
)
from zerostate.stack.traceql.tags import TagCondition

_SPANS_PER_TRACE: Final = 16
"""A guess of the matching spans of a trace, and the factor by which it is raised."""

_COLUMNS: Final[Mapping[Expression, str]] = {
    SERVICE_NAME: "service",
    Field(Intrinsic.NAME): "operation",
}


@dataclass(frozen=True, slots=True)
class SimpleFilter:
    first_ns: int
    last_ns: int
    equal: tuple[tuple[str, str], ...]
    """Dictionary columns and their required values."""

    excludes_clients: bool
    tags: tuple[TagFilter, ...]

    @classmethod
    def of(
        cls, query: TraceQuery, condition: Expression | None
    ) -> "SimpleFilter | None":
        """Return the equivalent of `condition` and the time range, if there is one."""
        equal, tags, excludes_clients = [], [], False
        for term in operands(condition, "&&") if condition else ():
            match term:
                case Binary("=", field, Literal(value=str(text))) if field in _COLUMNS:
                    equal.append((_COLUMNS[field], text))
                case Binary("!=", Field(Intrinsic.KIND), Literal(SpanKind.CLIENT)):
                    excludes_clients = True
                case TagCondition():
                    tags.append(TagFilter(term))
                case _:
                    return None
        if query.end_min_ns:
            return None
        times_ns = query.start_min_ns, query.start_max_ns
        return cls(*times_ns, tuple(equal), excludes_clients, tuple(tags))

    def newest(
        self, tables: Mapping[Segment, pa.Table], limit: int
    ) -> list[tuple[bytes, int]]:
        """Implement `IndexedSelection.newest_traces`."""
        parts = zip(*map(self._filter, tables, tables.values()), strict=True)
        ids, hashes, starts = map(np.concatenate, parts)
        count = limit * _SPANS_PER_TRACE
        while True:
            # Only the traces of the latest spans are grouped. Any other starts earlier.
            bound_ns, rows = 0, np.arange(len(starts))
            if count < len(starts):
                bound_ns = int(np.partition(starts, -count)[-count])
                rows = among(hashes, hashes[starts >= bound_ns]).nonzero()[0]
            found = _newest(ids[rows], starts[rows], limit)
            if not bound_ns or (len(found) == limit and found[-1][1] >= bound_ns):
                return found
            count *= _SPANS_PER_TRACE

    def _filter(self, segment: Segment, table: pa.Table) -> tuple[np.ndarray, ...]:
        """Return the `trace_index` and the start times of the matching spans."""
        starts = table["start_ns"].to_numpy().astype(np.uint64, copy=False)
        mask = (starts >= self.first_ns) & (starts <= self.last_ns)
        for name, text in self.equal:
            mask &= np.concatenate([_equals(part, text) for part in table[name].chunks])
        if self.excludes_clients:
            mask &= table["kind"].to_numpy() != SpanKind.CLIENT
        rows = mask.nonzero()[0]
        for tag in self.tags:
            rows = rows[tag.mask(segment, table, rows)]
        ids, hashes = trace_index(table)
        return ids.take(rows, axis=0), hashes[rows], starts[rows]


def _newest(ids: np.ndarray, starts: np.ndarray, limit: int) -> list[tuple[bytes, int]]:
    high, low = ids.view(">u8").T
    order = np.lexsort((starts, low, high))
    is_first = np.ones(len(order), bool)
    is_first[1:] = (np.diff(high[order]) | np.diff(low[order])).astype(bool)
    firsts = order[is_first]
    top = firsts[np.argsort(~starts[firsts], kind="stable")[:limit]]
    return list(
        zip(ids[top].view("V16")[:, 0].tolist(), starts[top].tolist(), strict=True)
    )


def _equals(values: pa.DictionaryArray, text: str) -> np.ndarray:
    is_equal = pc.equal(values.dictionary, text).to_numpy(zero_copy_only=False)
    codes = values.indices.to_numpy()
    mask = np.zeros(len(codes), bool)
    for code in is_equal.nonzero()[0].tolist():
        mask |= codes == code
    return mask
