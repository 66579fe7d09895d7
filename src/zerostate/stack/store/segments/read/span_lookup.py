"""Loading of the spans of given traces, from decoded segments or from their files."""

from collections import defaultdict
from collections.abc import Collection, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any, Final, final

import numpy as np
import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.context.result_memory import attempt, reserve
from zerostate.stack.store.evaluation.matching import deduplicate_and_sort
from zerostate.stack.store.model.records import StoredSpan, Trace
from zerostate.stack.store.queries.titles import (
    ENTRY_KEYS,
    ENTRY_KINDS,
    IS_ENTRY,
    EntryRow,
)
from zerostate.stack.store.segments.engine import Engine, UnreadableError
from zerostate.stack.store.segments.format.columns import OVERFLOW, attribute_key
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.segment_cache import matching_indices
from zerostate.stack.store.segments.read.stored_spans import (
    OUTLINE,
    RECORD_BYTES,
    attributes_of,
    stored_spans,
)
from zerostate.stack.store.segments.read.table_rows import columns_at

_ENTRY: Final = (
    *("trace_id", "parent_id", "start_ns", "span_id", "service", "operation", "status"),
    OVERFLOW,
)


@final
class SpanLookup:
    """One lookup, which accumulates the spans of the segments that it reads."""

    def __init__(
        self,
        engine: Engine,
        trace_ids: Collection[bytes],
        span_ids: Collection[bytes] | None,
        deadline_s: float,
        *,
        is_outlined: bool = False,
    ) -> None:
        self._engine = engine
        self._trace_ids, self._span_ids = trace_ids, span_ids
        self._deadline_s = deadline_s
        self._is_outlined = is_outlined
        self._spans: defaultdict[bytes, list[StoredSpan]] = defaultdict(list)

    def read(self, tables: Mapping[Segment, pa.Table | None]) -> dict[bytes, Trace]:
        """Return the traces in the given segments, with their rows if they are decoded."""
        indices = {
            segment: matching_indices(table, self._trace_ids, self._span_ids)
            for segment, table in tables.items()
            if table is not None
        }
        # Reject a huge trace before converting any of it.
        with attempt(keep=False):
            reserve(sum(map(len, indices.values())) * RECORD_BYTES)
        try:
            for segment, table in tables.items():
                names = OUTLINE if self._is_outlined else ()
                batches = (
                    self._read_file(segment, names)
                    if table is None
                    else columns_at(table, indices[segment], names, sparse=not names)
                )
                with closing(batches):
                    for batch in batches:
                        self._add(segment, batch)
            return {
                key: Trace(key, tuple(deduplicate_and_sort(rows)))
                for key, rows in self._spans.items()
            }
        finally:
            # The traceback of an error would keep them until the next garbage collection.
            self._spans.clear()

    def entries(self, tables: Mapping[Segment, pa.Table | None]) -> Iterator[EntryRow]:
        """Implement `EntryReader.entry_spans`. Only the needed columns are read."""
        for segment, table in tables.items():
            stored = segment.labels.columns.values
            names = (*_ENTRY, *(n for n in stored if attribute_key(n) in ENTRY_KEYS))
            if table is None:
                batches = self._read_file(segment, names, IS_ENTRY)
            else:
                rows = matching_indices(table, self._trace_ids, None)
                is_entry = np.asarray(table["parent_id"].take(rows).is_null())
                is_entry |= np.isin(table["kind"].to_numpy()[rows], ENTRY_KINDS)
                batches = columns_at(table, rows[is_entry], names)
            with closing(batches):
                for batch in batches:
                    with attempt(keep=False):
                        attributes = attributes_of(batch, _ENTRY)
                    yield from zip(
                        *(batch[n] for n in _ENTRY[:-1]), attributes, strict=True
                    )

    def _read_file(
        self, segment: Segment, names: Sequence[str], *conditions: exp.Expr
    ) -> Generator[Mapping[str, Sequence[Any]]]:
        if self._span_ids is not None:
            conditions += (_id_in("span_id", self._span_ids),)
        batches = self._engine.full_rows(
            segment,
            exp.and_(trace_id_in(self._trace_ids), *conditions),
            self._deadline_s,
            only=[exp.to_identifier(name, quoted=True).sql() for name in names] or "*",
        )
        with closing(batches):
            for columns, rows in batches:
                yield dict(zip(columns, zip(*rows, strict=True), strict=True))

    def _add(self, segment: Segment, batch: Mapping[str, Sequence[Any]]) -> None:
        check_deadline(self._deadline_s)
        try:
            with CPU_LIMITER:
                for row in stored_spans(batch):
                    self._spans[row.span.trace_id].append(row)
        except ValueError as error:
            raise UnreadableError(
                f"invalid value in segment: {error}", [segment]
            ) from error


def trace_id_in(trace_ids: Iterable[bytes]) -> exp.Expr:
    return _id_in("trace_id", tuple(trace_ids))


def _id_in(column: str, ids: Collection[bytes]) -> exp.Expr:
    if len(ids) == 1:
        return exp.column(column).eq(id_literal(next(iter(ids))))
    # With a join, DuckDB reads the other columns only for matching rows; with a value
    # list, for all rows.
    listed = exp.convert(",".join(value.hex() for value in ids))
    strings = exp.func("string_split", listed, exp.convert(","))
    each = exp.func("unhex", exp.func("unnest", strings), dialect="duckdb")
    return exp.column(column).isin(query=select(each))


def id_literal(value: bytes) -> exp.Expr:
    return exp.func("unhex", exp.convert(value.hex()), dialect="duckdb")
