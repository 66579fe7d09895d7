"""The most common search, on decoded segments.

It filters by service, operation, tags, kind, duration and time. NumPy evaluates it in
a fraction of the time that DuckDB needs to plan it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.evaluation.matching import SERVICE_NAME
from zerostate.stack.store.evaluation.values import COMPARISONS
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
    durations_ns: tuple[tuple[str, int], ...] = ()
    """Comparison operators, and the values that they compare the duration with."""

    end_min_ns: int = 0

    @classmethod
    def of(
        cls, query: TraceQuery, condition: Expression | None
    ) -> "SimpleFilter | None":
        """Return the equivalent of `condition` and the time range, if there is one."""
        equal, tags, durations_ns, excludes_clients = [], [], [], False
        for term in operands(condition, "&&") if condition else ():
            match term:
                case Binary("=", field, Literal(value=str(text))) if field in _COLUMNS:
                    equal.append((_COLUMNS[field], text))
                case Binary("!=", Field(Intrinsic.KIND), Literal(SpanKind.CLIENT)):
                    excludes_clients = True
                case Binary(sign, Field(Intrinsic.DURATION), Literal(int(value_ns))):
                    durations_ns.append((sign, value_ns))
                case TagCondition():
                    tags.append(TagFilter(term))
                case _:
                    return None
        return cls(
            query.start_min_ns,
            query.start_max_ns,
            tuple(equal),
            excludes_clients,
            tuple(tags),
            tuple(durations_ns),
            query.end_min_ns,
        )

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
        if self.durations_ns or self.end_min_ns:
            stored_ns = table["duration_ns"].to_numpy()[rows]
            rows = rows[self._duration_mask(starts[rows], stored_ns)]
        for tag in self.tags:
            rows = rows[tag.mask(segment, table, rows)]
        ids, hashes = trace_index(table)
        return ids.take(rows, axis=0), hashes[rows], starts[rows]

    def _duration_mask(self, starts: np.ndarray, stored_ns: np.ndarray) -> np.ndarray:
        """Return which spans meet the conditions on their duration and their end."""
        # The stored duration is a signed difference that may have overflowed, which the
        # unsigned sum reverses. A span that ends before it starts has no duration.
        ends = np.maximum(starts, starts + stored_ns.astype(np.uint64))
        mask: np.ndarray = ends >= self.end_min_ns
        for sign, value_ns in self.durations_ns:
            mask &= COMPARISONS[sign](ends - starts, value_ns)
        return mask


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
