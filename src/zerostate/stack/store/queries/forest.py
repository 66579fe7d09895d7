"""How the spans of many traces relate, by the numbers of their rows."""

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
    copies,
    groups_by_id,
    repeated,
    rows_by_id,
    span_ids,
    trace_runs,
)
from zerostate.stack.traceql.syntax import Relation


@final
class Forest:
    """The trees of whole traces.

    What `evaluation.structure.TraceTree` is for one trace, this is for any number: it
    treats missing parents, circles of them and shared span ids alike.

    Attributes:
        table: The spans, each once.
        trace: The number of each span's trace.
        is_root: Which spans name no parent.
    """

    def __init__(self, table: pa.Table) -> None:
        """Look at whole traces with the columns `stored.LINKING`."""
        # Spans of a trace mostly come together, so far fewer ids have to be looked up.
        trace_ids, lengths = trace_runs(table["trace_id"])
        trace, own = codes(trace_ids).repeat(lengths), span_ids(table["span_id"])
        alike = repeated(trace, own)
        if len(alike):
            is_kept = np.ones(len(trace), np.bool_)
            is_kept[copies(alike, trace, own, table)] = False
            table = table.filter(pa.array(is_kept))
            trace, own = trace[is_kept], own[is_kept]
            alike = repeated(trace, own)
        self.table: Final = table
        self.trace: Final = trace
        self.is_root: Final[Mask] = _mask(table["parent_id"].is_null())
        self._own = own
        self._above = span_ids(table["parent_id"])
        self._shared = SharedIds.of(alike, trace, own, table)
        self.is_root[self._shared.servers] = False

    @cached_property
    def _parent(self) -> Numbers:
        """The row of each span's parent."""
        named = np.delete(np.arange(len(self)), self._shared.unnamed)
        below = np.flatnonzero(~self.is_root)
        found = rows_by_id(self.trace, self._own, named, self._above, below)
        found[self._shared.servers] = self._shared.clients
        return found

    @cached_property
    def _family(self) -> Numbers:
        """A number for each span, the same for those of one parent, known or not."""
        found = groups_by_id(self.trace, self._above, np.flatnonzero(~self.is_root))
        # Their id is their client's, who is their parent.
        found[self._shared.servers] = len(self) + self._shared.clients
        return found

    def __len__(self) -> int:
        """Return how many spans there are."""
        return len(self.trace)

    def child_counts(self) -> Numbers:
        """Return for each span how many others name it as their parent."""
        known = self._parent[self._parent != NONE]
        return np.bincount(known, minlength=len(self)).astype(np.int64)

    def related(self, relation: Relation, left: Mask, sets: Numbers) -> Mask:
        """Return which spans have `relation` to one of `left` in the same set."""
        found = np.zeros(len(self), np.bool_)
        match relation:
            case Relation.CHILD | Relation.DESCENDANT:
                rows, is_repeated = (
                    np.arange(len(self)),
                    relation is Relation.DESCENDANT,
                )
                for here, above in self._upwards(rows, found, is_repeated=is_repeated):
                    found[here] |= left[above] & (sets[here] == sets[above])
            case Relation.PARENT | Relation.ANCESTOR:
                rows, is_repeated = np.flatnonzero(left), relation is Relation.ANCESTOR
                never = np.zeros(len(self), np.bool_)
                for here, above in self._upwards(rows, never, is_repeated=is_repeated):
                    found[above[sets[here] == sets[above]]] = True
            case Relation.SIBLING:
                found[self._with_siblings(left, sets)] = True
        return found

    def _with_siblings(self, left: Mask, sets: Numbers) -> Numbers:
        """Return the rows of spans with another one of `left` in the same family and set."""
        rows = np.flatnonzero(~self.is_root & (sets != NONE))
        family = self._family[rows]
        if (sets[rows] != self.trace[rows]).any():
            family = pairs(family, sets[rows])
        is_left = left[rows]
        # Without the span itself.
        return rows[np.bincount(family, weights=is_left)[family] > is_left]

    def _upwards(
        self, rows: Numbers, done: Mask, *, is_repeated: bool
    ) -> Iterator[tuple[Numbers, Numbers]]:
        """Yield rows and their parents, then the parents of these, if it is repeated.

        Rows that are `done` meanwhile go no further.
        """
        above = self._parent[rows]
        longest = int(np.bincount(self.trace).max(initial=0)) if is_repeated else 1
        for _ in range(longest):
            is_known = (above != NONE) & ~done[rows]
            if is_repeated:
                # In a circle, a span is not above itself.
                is_known &= above != rows
            rows, above = rows[is_known], above[is_known]
            if not len(rows):
                break
            yield rows, above
            above = self._parent[above]


def codes(values: pa.ChunkedArray | pa.Array) -> Numbers:
    """Return a number for each value, the same for equal ones; `NONE` for null."""
    if isinstance(values, pa.ChunkedArray):
        values = values.combine_chunks()
    if not pa.types.is_dictionary(values.type):
        values = values.dictionary_encode()
    found = values.indices.fill_null(NONE)
    return _int64(found.to_numpy(zero_copy_only=False))


def pairs(first: Numbers, second: Numbers) -> Numbers:
    """Return a number from 0 on for each pair of numbers, the same for equal ones."""
    _, place = np.unique(first, return_inverse=True)
    _, found = np.unique(
        place * (second.max(initial=0) + 2) + second, return_inverse=True
    )
    return found


def _mask(values: pa.ChunkedArray) -> Mask:
    return np.array(values.to_numpy(), np.bool_)


def _int64(values: npt.ArrayLike) -> Numbers:
    return np.asarray(values, np.int64)
