"""Mergeable counters of database statements, by the time at which their calls start."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple, Self

import numpy as np

from zerostate.trace_analysis.incidents.measure.forest import queries_of
from zerostate.trace_analysis.reading.columns.arrays import combine, encode, largest_of
from zerostate.trace_analysis.reading.columns.spans import Array, Spans, span_keys
from zerostate.trace_analysis.reading.requests import Work

MAX_ROWS: Final = 20_000
"""A minute or a merged digest keeps this many rows, those with the most time."""

_STATEMENT: Final = ("environment", "service", "namespace", "database", "statement")
_NAMES: Final = (*_STATEMENT, "endpoint", "location")
_SUMS: Final = ("calls", "errors", "requests", "time_us", "weighted")

_ROW: Final = np.dtype(
    [
        ("at_s", "<i8"),
        *((name, "<f8") for name in _SUMS),
        ("slowest_ids", "<u8", 3),
        ("slowest_us", "<f4"),
        *((name, "<i4") for name in _NAMES),
    ]
)
"""The calls of a statement from one endpoint and line.

``requests`` made at least one such call, and ``weighted`` spans stand for several calls.
``slowest_ids`` has the halves of a trace id, and a span id.
"""


class Packed(NamedTuple):
    """The stored form of `StatementCounts`. Its rows are transposed, which compresses better."""

    columns: bytes
    names: Sequence[str]
    inexact_s: frozenset[int]


@dataclass(frozen=True, slots=True)
class StatementCounts:
    """A table of calls, errors and time per database statement, with the names that its codes mean.

    Attributes:
        inexact_s: The times that lack some spans or rows.
        read_spans: The spans of any kind that were read for each time, until it is `summed`.
    """

    rows: Array = field(default_factory=lambda: np.empty(0, _ROW))
    names: Sequence[str] = ()
    inexact_s: frozenset[int] = frozenset()
    read_spans: Mapping[int, int] = field(default_factory=dict)

    @classmethod
    def of(cls, spans: Spans, step_s: int, is_counted: Array) -> Self:
        """Count the queries among the spans that `is_counted` selects, in steps of `step_s`.

        The other spans serve only to find the request of each query.
        """
        steps_s = (spans.rows["start_s"] // step_s).astype(np.int64) * step_s
        starts_s, sizes = np.unique(steps_s, return_counts=True)
        read_spans = dict(zip(starts_s.tolist(), sizes.tolist(), strict=True))
        if not any(each.is_query for each in spans.shapes):
            return cls(read_spans=read_spans)
        at, times_s, columns = queries_of(spans)
        at, times_s = at[is_counted[at]], times_s[is_counted[at]]
        requests = columns.entries[at]
        spans = columns.named
        calls, entries = spans.rows.take(at), spans.rows.take(requests)
        rows, names = np.zeros(len(at), _ROW), {"": 0}
        shapes, origins = spans.shapes, spans.origins
        shape, origin = calls["shape"], entries["origin"]
        for name, values, codes in (
            ("environment", (each.environment for each in origins), origin),
            ("service", (each.name for each in origins), origin),
            ("namespace", (each.namespace for each in origins), origin),
            ("database", (each.peer for each in shapes), shape),
            ("statement", (each.statement for each in shapes), shape),
            ("location", (each.location for each in shapes), shape),
            (
                "endpoint",
                (each.name for each in shapes),
                spans.rows["shape"][columns.naming[requests]],
            ),
        ):
            rows[name] = encode(values, names)[codes]
        rows["endpoint"][columns.work[requests] == Work.BACKGROUND] = names[""]
        weights, times_us = calls["weight"], (times_s * 1e6).round()
        rows["at_s"], rows["calls"], rows["weighted"] = (
            steps_s[at],
            weights,
            weights != 1,
        )
        rows["errors"] = weights * (calls["failed"] & ~columns.is_excused[at])
        rows["time_us"] = weights * times_us
        # A request counts at its first call, so that steps can be added up.
        _, uses = combine(requests, rows["database"], rows["statement"])
        firsts = np.unique(uses, return_index=True)[1]
        rows["requests"][firsts] = weights[firsts]
        trace = calls["trace_high"], calls["trace_low"]
        rows["slowest_ids"] = np.column_stack([*trace, span_keys(*trace, calls["key"])])
        rows["slowest_us"] = times_us
        return cls(sum_by(rows, "at_s", *_NAMES), list(names), read_spans=read_spans)

    @classmethod
    def join(cls, parts: Sequence[Self]) -> Self:
        # As bytes, because NumPy copies records field by field.
        raw = [part.rows.view(np.uint8) for part in parts]
        rows = np.concatenate([np.empty(0, np.uint8), *raw]).view(_ROW)
        names, read_spans, end = dict[str, int](), Counter[int](), 0
        for part in parts:
            own = rows[end : (end := end + len(part.rows))]
            codes = encode(part.names, names)
            for name in _NAMES:
                own[name] = codes[own[name]]
            read_spans.update(part.read_spans)
        inexact_s = frozenset(each for part in parts for each in part.inexact_s)
        return cls(rows, list(names), inexact_s, read_spans)

    def during(self, times_s: Collection[int]) -> Self:
        rows = self.rows
        if len(rows):
            own_s = [e for e in np.unique(rows["at_s"]).tolist() if e in times_s]
            rows = rows.compress(np.isin(rows["at_s"], own_s))
        return replace(
            self._with_rows(rows),
            inexact_s=frozenset(_common(self.inexact_s, times_s)),
            read_spans={
                at: self.read_spans[at] for at in _common(self.read_spans, times_s)
            },
        )

    def summed(self, at_s: int, stored_spans: int = 0) -> Self:
        """Merge all time steps into one at `at_s`.

        The result is marked inexact if fewer than `stored_spans` spans were read, or rows had to be
        dropped.
        """
        is_inexact = (
            bool(self.inexact_s) or sum(self.read_spans.values()) < stored_spans
        )
        if not len(self.rows):
            return type(self)(self.rows, [], frozenset([at_s] if is_inexact else []))
        rows = sum_by(self.rows, *_NAMES)
        if len(rows) > MAX_ROWS:
            rows, is_inexact = rows.take(np.argsort(-rows["time_us"])[:MAX_ROWS]), True
        rows["at_s"] = at_s
        # Ids do not compress, so each statement keeps only those of its slowest call.
        _, statements = combine(*(rows[name] for name in _STATEMENT))
        is_other = np.ones(len(rows), bool)
        is_other[largest_of(statements, rows["slowest_us"])] = False
        rows["slowest_ids"][is_other], rows["slowest_us"][is_other] = 0, -1
        inexact_s = frozenset([at_s] if is_inexact else [])
        return replace(self._with_rows(rows), inexact_s=inexact_s, read_spans={})

    def pack(self) -> Packed:
        # Similar rows, above all those of one trace, compress better side by side.
        keys = *(self.rows[name] for name in _NAMES), self.rows["slowest_ids"][:, 1]
        rows = self.rows.take(np.lexsort(keys))
        columns = rows.view(np.uint8).reshape(-1, _ROW.itemsize).T
        return Packed(columns.tobytes(), self.names, self.inexact_s)

    @classmethod
    def unpack(cls, packed: Packed) -> Self:
        columns = np.frombuffer(packed.columns, np.uint8).reshape(_ROW.itemsize, -1)
        return cls(columns.T.ravel().view(_ROW), packed.names, packed.inexact_s)

    def _with_rows(self, rows: Array) -> Self:
        """Return a copy with `rows`, without unused names, which may come from deleted spans."""
        if not len(rows):
            return replace(self, rows=rows, names=[])
        is_used = np.zeros(len(self.names), bool)
        for name in _NAMES:
            is_used[rows[name]] = True
        codes = is_used.cumsum() - 1
        for name in _NAMES:
            rows[name] = codes[rows[name]]
        names = [self.names[each] for each in np.flatnonzero(is_used).tolist()]
        return replace(self, rows=rows, names=names)


def _common(first: Collection[int], second: Collection[int]) -> list[int]:
    """Return the intersection, in time proportional to the smaller collection."""
    smaller, larger = sorted((first, second), key=len)
    return [each for each in smaller if each in larger]


def sum_by(rows: Array, *keys: str) -> Array:
    """Add up the rows with equal keys. The other fields are those of the slowest call."""
    examples, groups = combine(*(rows[key] for key in keys))
    slowest_us = np.full(len(examples), -1, np.float32)
    np.maximum.at(slowest_us, groups, rows["slowest_us"])
    slowest = np.flatnonzero(rows["slowest_us"] == slowest_us[groups])
    examples[groups[slowest]] = slowest
    sums: Array = rows.take(examples)
    for name in _SUMS:
        sums[name] = np.bincount(groups, rows[name])
    return sums
