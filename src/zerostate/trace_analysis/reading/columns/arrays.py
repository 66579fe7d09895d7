"""Operations on groups of rows in NumPy arrays."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Final, TypeVar, final

import numpy as np

from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.reading.shape import Shape

_DENSE_RATIO: Final = 8
"""Up to this many possible keys per row, counting them is faster than sorting."""

_Item = TypeVar("_Item", bound=Hashable)


def encode(items: Iterable[_Item], codes: dict[_Item, int]) -> Array:
    """Return the code of each item, adding new items to `codes`."""
    return np.array([codes.setdefault(item, len(codes)) for item in items], np.int32)


def combine(*columns: Array) -> tuple[Array, Array]:
    """Group rows by integer columns; return a row of each group, and each row's group."""
    keys = np.zeros(len(columns[0]), np.int64)
    for column in columns:
        size = int(column.max(initial=0)) + 2
        if int(keys.max(initial=0)) * size >= 2**62:
            keys = np.unique(keys, return_inverse=True)[1]
        keys = keys * size + column + 1
    if keys.max(initial=0) < _DENSE_RATIO * len(keys):
        groups = (np.bincount(keys) > 0).cumsum()[keys] - 1
    else:
        groups = np.unique(keys, return_inverse=True)[1]
    examples = np.zeros(groups.max(initial=-1) + 1, np.int64)
    examples[groups] = np.arange(len(groups))
    return examples, groups


def union_lengths(owners: Array, begin_s: Array, end_s: Array, count: int) -> Array:
    """Return the length of the union of each owner's intervals, which begin at 0 or later."""
    length_s = np.zeros(count)
    np.maximum.at(length_s, owners, end_s)
    # With the owners laid end to end, one running maximum merges all intervals.
    offset_s = (np.cumsum(length_s) - length_s)[owners]
    begin_s, end_s = begin_s + offset_s, end_s + offset_s
    order = np.argsort(begin_s, kind="stable")
    reach_s = np.maximum.accumulate(np.append(0, end_s[order]))[:-1]
    gain_s = np.maximum(end_s[order] - np.maximum(begin_s[order], reach_s), 0)
    return np.bincount(owners[order], gain_s, count)


def largest_of(groups: Array, *values: Array) -> Array:
    """Return the index of the largest row of each group; the last of `values` decides first."""
    order = np.lexsort((*values, groups))
    return order.compress(np.diff(groups[order], append=-1) != 0)


def reshaped(
    spans: Spans, at: Array, sources: Array, merge: Callable[[Shape, Shape], Shape]
) -> Spans:
    """Give the spans `at` the shapes that follow from their own and those of their `sources`."""
    if not len(at):
        return spans
    rows = spans.rows.copy()
    own, other = rows["shape"][at], rows["shape"][sources]
    examples, groups = combine(own, other)
    shapes = spans.shapes
    added = [merge(shapes[own[e]], shapes[other[e]]) for e in examples.tolist()]
    rows["shape"][at] = len(shapes) + groups
    return spans._replace(rows=rows, shapes=[*shapes, *added])


def concatenate(arrays: Sequence[Array]) -> Array:
    """Concatenate records as bytes, because NumPy copies them field by field."""
    raw = [np.ascontiguousarray(each).view(np.uint8) for each in arrays]
    return np.concatenate(raw).view(arrays[0].dtype)


def positions_in(groups: Array, *sort_keys: Array) -> Array:
    """Return the position of each row in its group, which is sorted by `sort_keys`."""
    order = np.lexsort((*reversed(sort_keys), groups))
    sizes, positions = np.bincount(groups), np.empty_like(order)
    positions[order] = np.arange(len(order)) - np.repeat(sizes.cumsum() - sizes, sizes)
    return positions


@final
class GroupedTimes:
    """An index of times by group.

    Attributes:
        order: The rows, sorted by group and time.
    """

    def __init__(self, groups: Array, times_s: Array) -> None:
        self.order: Final = np.lexsort((times_s, groups))
        self._pairs = _pairs(groups[self.order], times_s[self.order])

    def between(
        self, groups: Array, first_s: Array | float, last_s: Array | float
    ) -> tuple[Array, Array]:
        """Return the bounds in `order` of each group's rows in an inclusive range."""
        first = np.searchsorted(self._pairs, _pairs(groups, first_s))
        end = np.searchsorted(self._pairs, _pairs(groups, last_s), "right")
        return first, np.maximum(end, first)

    def count(self, groups: Array, first_s: Array, last_s: Array) -> Array:
        first, end = self.between(groups, first_s, last_s)
        return np.asarray(end - first)


def _pairs(groups: Array, times_s: Array | float) -> Array:
    """NumPy orders complex numbers by their real part first, and much faster than records."""
    pairs = groups.astype(complex)
    pairs.imag = times_s
    return pairs
