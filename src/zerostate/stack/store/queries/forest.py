"""Vectorised parent-child relations of many traces, by row index."""

from collections.abc import Iterator
from functools import cached_property
from typing import Final, final

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from zerostate.stack.store.queries.span_ids import (
    NONE,
    Mask,
    Numbers,
    SharedIds,
    colliding_rows,
    duplicate_rows,
    groups_by_id,
    rows_by_id,
    span_ids,
    trace_runs,
)
from zerostate.stack.traceql.syntax import Relation


@final
class Forest:
    """The span trees of a set of complete traces.

    This is the vectorised equivalent of `evaluation.structure.TraceTree`, and handles
    missing parents, parent cycles and shared span ids in the same way.

    Attributes:
        table: The deduplicated spans.
        trace: The trace index of each span.
        is_root: A mask of the spans that have no parent id.
    """

    def __init__(self, table: pa.Table) -> None:
        """Index `table`, which must have the `backend.LINKING` columns."""
        # Spans of a trace are usually adjacent, so encoding runs saves most lookups.
        trace_ids, lengths = trace_runs(table["trace_id"])
        trace, ids = (
            encode_values(trace_ids).repeat(lengths),
            span_ids(table["span_id"]),
        )
        collisions = colliding_rows(trace, ids)
        if len(collisions):
            is_kept = np.ones(len(trace), np.bool_)
            is_kept[duplicate_rows(collisions, trace, ids, table)] = False
            table = table.filter(pa.array(is_kept))
            trace, ids = trace[is_kept], ids[is_kept]
            collisions = colliding_rows(trace, ids)
        self.table: Final = table
        self.trace: Final = trace
        self.is_root: Final[Mask] = _mask(table["parent_id"].is_null())
        self._ids = ids
        self._parent_ids = span_ids(table["parent_id"])
        self._shared = SharedIds.of(collisions, trace, ids, table)
        self.is_root[self._shared.servers] = False

    @cached_property
    def _parent(self) -> Numbers:
        candidates = np.delete(np.arange(len(self)), self._shared.unnamed)
        children = np.flatnonzero(~self.is_root)
        parents = rows_by_id(
            self.trace, self._ids, candidates, self._parent_ids, children
        )
        parents[self._shared.servers] = self._shared.clients
        return parents

    @cached_property
    def _sibling_group(self) -> Numbers:
        """A sibling group id for each span, whether or not the parent is stored."""
        groups = groups_by_id(
            self.trace, self._parent_ids, np.flatnonzero(~self.is_root)
        )
        # A server span that shares its client's id is a child of that client span.
        groups[self._shared.servers] = len(self) + self._shared.clients
        return groups

    def __len__(self) -> int:
        return len(self.trace)

    def child_counts(self) -> Numbers:
        parents = self._parent[self._parent != NONE]
        return np.bincount(parents, minlength=len(self)).astype(np.int64)

    def related(self, relation: Relation, left: Mask, sets: Numbers) -> Mask:
        """Return a mask of the spans with `relation` to a `left` span in their spanset."""
        matches = np.zeros(len(self), np.bool_)
        match relation:
            case Relation.CHILD | Relation.DESCENDANT:
                rows, is_transitive = (
                    np.arange(len(self)),
                    relation is Relation.DESCENDANT,
                )
                for current, ancestors in self._walk_up(
                    rows, matches, is_transitive=is_transitive
                ):
                    matches[current] |= left[ancestors] & (
                        sets[current] == sets[ancestors]
                    )
            case Relation.PARENT | Relation.ANCESTOR:
                rows, is_transitive = (
                    np.flatnonzero(left),
                    relation is Relation.ANCESTOR,
                )
                never = np.zeros(len(self), np.bool_)
                for current, ancestors in self._walk_up(
                    rows, never, is_transitive=is_transitive
                ):
                    matches[ancestors[sets[current] == sets[ancestors]]] = True
            case Relation.SIBLING:
                matches[self._with_siblings(left, sets)] = True
        return matches

    def _with_siblings(self, left: Mask, sets: Numbers) -> Numbers:
        """Return the rows that have a sibling in `left` within the same spanset."""
        rows = np.flatnonzero(~self.is_root & (sets != NONE))
        groups = self._sibling_group[rows]
        if (sets[rows] != self.trace[rows]).any():
            groups = encode_pairs(groups, sets[rows])
        is_left = left[rows]
        # A span is not its own sibling.
        return rows[np.bincount(groups, weights=is_left)[groups] > is_left]

    def _walk_up(
        self, rows: Numbers, done: Mask, *, is_transitive: bool
    ) -> Iterator[tuple[Numbers, Numbers]]:
        """Yield (rows, ancestors) one level at a time; only parents unless transitive.

        Rows that the caller marks as `done` between levels are dropped.
        """
        ancestors = self._parent[rows]
        max_depth = int(np.bincount(self.trace).max(initial=0)) if is_transitive else 1
        for _ in range(max_depth):
            is_known = (ancestors != NONE) & ~done[rows]
            if is_transitive:
                # In a cycle, a span is not its own ancestor.
                is_known &= ancestors != rows
            rows, ancestors = rows[is_known], ancestors[is_known]
            if not len(rows):
                break
            yield rows, ancestors
            ancestors = self._parent[ancestors]


def encode_values(values: pa.ChunkedArray | pa.Array) -> Numbers:
    """Dictionary-encode `values` as integers, with `NONE` for null."""
    if isinstance(values, pa.ChunkedArray):
        values = values.combine_chunks()
    if not pa.types.is_dictionary(values.type):
        values = values.dictionary_encode()
    indices = values.indices.fill_null(NONE)
    return _int64(indices.to_numpy(zero_copy_only=False))


def encode_pairs(first: Numbers, second: Numbers) -> Numbers:
    """Dictionary-encode the pairs of `first` and `second` as integers from 0."""
    _, first_codes = np.unique(first, return_inverse=True)
    _, pair_codes = np.unique(
        first_codes * (second.max(initial=0) + 2) + second, return_inverse=True
    )
    return pair_codes


def _mask(values: pa.ChunkedArray) -> Mask:
    return np.array(values.to_numpy(), np.bool_)


def _int64(values: npt.ArrayLike) -> Numbers:
    return np.asarray(values, np.int64)
