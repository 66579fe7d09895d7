"""Loading of the spans of given traces, from decoded segments or from their files."""

from collections import defaultdict
from collections.abc import Collection, Generator, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any, Final, final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
from sqlglot import exp

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.context.cancellation import check_deadline
from zerostate.stack.store.context.result_memory import attempt, reserve
from zerostate.stack.store.evaluation.matching import deduplicate_and_sort
from zerostate.stack.store.model.json_text import scope_from_text
from zerostate.stack.store.model.records import StoredSpan, Trace
from zerostate.stack.store.model.summaries import TitleSpan
from zerostate.stack.store.queries.titles import (
    ENTRY_KEYS,
    ENTRY_KINDS,
    OPERATION_KEYS,
    EntryRow,
    in_excerpt,
    key_pattern,
)
from zerostate.stack.store.segments.engine import Engine, UnreadableError
from zerostate.stack.store.segments.format.columns import OVERFLOW, attribute_key
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.id_conditions import id_in, trace_id_in
from zerostate.stack.store.segments.read.segment_cache import matching_indices
from zerostate.stack.store.segments.read.stored_spans import (
    OUTLINE,
    RECORD_BYTES,
    attributes_of,
    stored_spans,
)
from zerostate.stack.store.segments.read.table_rows import columns_at
from zerostate.trace_analysis.reading.tables.role_keys import GRAPHQL_PATH

_ENTRY: Final = ("trace_id", *TitleSpan._fields, OVERFLOW)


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
            keys = {
                name: key
                for name in stored
                if (key := attribute_key(name)) in ENTRY_KEYS
            }
            names = (*_ENTRY, *keys)
            if table is None:
                batches = self._read_file(segment, names, in_excerpt(keys, OVERFLOW))
            else:
                rows = matching_indices(table, self._trace_ids, None)
                batches = columns_at(table, _excerpt(table, rows, keys), names)
            with closing(batches):
                for batch in batches:
                    with attempt(keep=False):
                        attributes = attributes_of(batch, _ENTRY)
                    yield from zip(
                        batch["trace_id"], _title_spans(batch), attributes, strict=True
                    )

    def _read_file(
        self, segment: Segment, names: Sequence[str], *conditions: exp.Expr
    ) -> Generator[Mapping[str, Sequence[Any]]]:
        if self._span_ids is not None:
            conditions += (id_in("span_id", self._span_ids),)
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


def _excerpt(
    table: pa.Table, rows: npt.NDArray[Any], keys: Mapping[str, str]
) -> npt.NDArray[Any]:
    """Return those of `rows` that match `in_excerpt`."""
    overflow = table[OVERFLOW].take(rows).cast(pa.string())

    def has_any(wanted: Collection[str]) -> npt.NDArray[np.bool_]:
        in_overflow = pc.match_substring_regex(overflow, key_pattern(wanted))
        is_present = np.array(pc.fill_null(in_overflow, fill_value=False), bool)
        for name, key in keys.items():
            if key in wanted:
                is_present |= np.asarray(table[name].is_valid().take(rows))
        return is_present

    kinds = table["kind"].to_numpy()[rows]
    is_root = np.asarray(table["parent_id"].take(rows).is_null())
    is_failed = table["status"].to_numpy()[rows] == StatusCode.ERROR
    is_operation = has_any(OPERATION_KEYS) & ~has_any(GRAPHQL_PATH)
    is_inner = (kinds <= SpanKind.INTERNAL) & (is_failed | is_operation)
    return rows.compress(is_root | np.isin(kinds, ENTRY_KINDS) | is_inner)


def _title_spans(batch: Mapping[str, Sequence[Any]]) -> Iterator[TitleSpan]:
    scopes = {text: scope_from_text(text)[0].name for text in set(batch["scope"])}
    columns = {**batch, "scope": [scopes[text] for text in batch["scope"]]}
    return map(TitleSpan, *(columns[name] for name in TitleSpan._fields))
