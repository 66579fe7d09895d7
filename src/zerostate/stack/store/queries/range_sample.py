"""A bounded sample of the selected spans of a time range, and one of the others.

Reading one span costs nearly as much as reading all that are stored with it. A narrow scan
therefore counts both groups per slice of time, a few slices are chosen in proportion to
these counts, and spans are drawn at random within them. Both groups share the slices, so
that an attribute that merely changes over time does not distinguish them.

Slices that hold a large share of either group are preferred: if all failures of a day
fall into one minute, that minute is read. Spans are weighted by the inverse of their
probability of being drawn.
"""

import math
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import numpy as np
from sqlglot import exp, select

from zerostate.stack.store.evaluation.series import BASELINE, SELECTION
from zerostate.stack.store.model.records import SampledSpan, SpanSample
from zerostate.stack.store.queries.backend import SPANS, Columns, Selection
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.points import WEIGHT, group_by_ordinals
from zerostate.stack.traceql.syntax import Field, Intrinsic, Type
from zerostate.units import NS_PER_S

SAMPLED_SLICES: Final = 11
"""A prime, so that the slices of a week fall on different times of day."""

_SHORT_RANGE_NS: Final = 900 * NS_PER_S
_SHORT_RANGE_SLICES: Final = 5
"""Traffic changes little within a short range, so fewer slices represent it."""

MIN_SAMPLED_SPANS: Final = 30
"""More slices are read until each group has this many spans, or all of its spans."""

_MAX_SLICES: Final = 512
"""Neighbouring slices are joined beyond this number, which bounds the length of the SQL."""

_KEY: Final = "start_ns", "trace_id", "span_id", "kind"
_RANK: Final = "md5(hex(trace_id) || hex(span_id))"


class SpanKey(NamedTuple):
    start_ns: int
    trace_id: bytes
    span_id: bytes
    kind: int
    is_selected: bool
    factor: float = 1
    """The number of stored spans that this one represents."""


class Counts(NamedTuple):
    """The number of spans by group and slice, and whether any has a sampling weight."""

    spans: np.ndarray
    is_weighted: bool


def draw(
    between: Callable[[int, int], Selection],
    edges_ns: Sequence[int],
    chosen: tuple[exp.Expr, Columns],
    size: int,
    count: Callable[[Sequence[int]], Counts],
) -> tuple[list[SpanKey], dict[str, SpanSample]]:
    """Return about `size` spans of each group, and a description of each group's sample.

    Args:
        between: Selects the spans that start in an inclusive range.
        edges_ns: The start of each slice, and the end of the last.
        chosen: The column ``chosen``, which is true for selected spans, and those it needs.
        size: The number of spans.
        count: Returns the `count_groups` of the whole range, given the edges of the slices.
    """
    edges_ns = [*edges_ns[: -1 : math.ceil(len(edges_ns) / _MAX_SLICES)], edges_ns[-1]]
    counts, is_weighted = count(edges_ns)
    is_short = edges_ns[-1] - edges_ns[0] <= _SHORT_RANGE_NS
    draws = _SHORT_RANGE_SLICES if is_short else SAMPLED_SLICES
    estimates = _choose_slices(counts, draws)
    limits = np.zeros_like(counts)
    for group, own in enumerate(estimates):
        limits[group] = counts[group] * (own > 0)
        if limits[group].sum() > size:
            limits[group] = np.minimum(limits[group], np.ceil(own * size / own.sum()))
    ranked = []
    for index in np.flatnonzero(limits.any(axis=0)).tolist():
        spans = between(edges_ns[index], edges_ns[index + 1] - 1)
        statement = _random_spans(chosen[0], *limits[:, index].tolist())
        for *key, is_selected, rank in spans.rows(statement, chosen[1]):
            cell = int(bool(is_selected)), index
            factor = float(estimates[cell] / limits[cell])
            # This interleaves the slices, so that any prefix is a sample too.
            position = (rank - 0.5) / float(limits[cell])
            ranked.append((position, SpanKey._make([*key, bool(is_selected), factor])))
    keys = [key for _, key in sorted(ranked)]
    return keys, {
        name: SpanSample(
            tuple(
                SampledSpan(k.trace_id, k.span_id, k.kind)
                for k in keys
                if k.is_selected == group
            ),
            stored_spans=int(counts[group].sum()),
            is_complete=bool((limits[group] == counts[group]).all()),
            is_of_large_range=len(edges_ns) - 1 > draws,
            is_weighted=is_weighted,
        )
        for group, name in enumerate((BASELINE, SELECTION))
    }


def count_groups(
    spans: Selection, edges_ns: Sequence[int], chosen: tuple[exp.Expr, Columns]
) -> Counts:
    slices = range(len(edges_ns) - 1)
    number = exp.cast(exp.Var(this=_slice_sql(edges_ns, slices)), "BIGINT")
    statement = select(number, chosen[0], "count(*)", f"max({WEIGHT.name})").from_(
        SPANS
    )
    columns = {**chosen[1], WEIGHT.name: Column(Field(Intrinsic.WEIGHT), Type.NUMBER)}
    rows = spans.rows(statement.group_by(*group_by_ordinals(2)), columns)
    counts = np.zeros((2, len(slices)), np.int64)
    for index, is_selected, count, _ in rows:
        counts[int(bool(is_selected)), index] += count
    return Counts(counts, any(weight != 1 for *_, weight in rows))


def _slice_sql(edges_ns: Sequence[int], slices: range) -> str:
    """Return a binary search for the slice in which a span starts."""
    if not (half := len(slices) // 2):
        return str(slices[0])
    early, late = (
        _slice_sql(edges_ns, part) for part in (slices[:half], slices[half:])
    )
    return f"if(start_ns < {edges_ns[slices[half]]}, {early}, {late})"


def _choose_slices(counts: np.ndarray, draws: int) -> np.ndarray:
    """Return the spans of each group that each slice represents; 0 unless it is chosen."""
    totals = counts.sum(axis=1, keepdims=True)
    # Each group has the same influence, however rare it is.
    shares = (counts / np.maximum(totals, 1)).sum(axis=0)
    while draws < np.count_nonzero(shares):
        expected = shares * draws / shares.sum()
        hits = np.searchsorted(expected.cumsum(), np.arange(draws) + 0.5)
        estimates = np.zeros(counts.shape)
        estimates[:, hits] = counts[:, hits] / np.minimum(expected[hits], 1)
        found = (counts * (estimates > 0)).sum(axis=1, keepdims=True)
        if (found >= np.minimum(totals, MIN_SAMPLED_SPANS)).all():
            estimates *= totals / np.maximum(estimates.sum(axis=1, keepdims=True), 1)
            return np.where(found == totals, counts, estimates)
        draws += SAMPLED_SLICES
    return counts


def _random_spans(chosen: exp.Expr, others: int, selected: int) -> exp.Select:
    # Grouping makes ClickHouse skip the copies of a span.
    keys = (
        select(*_KEY, chosen).from_(SPANS).group_by(*group_by_ordinals(len(_KEY) + 1))
    )
    rank = f"row_number() OVER (PARTITION BY chosen ORDER BY {_RANK}) AS sample_rank"
    return (
        select(*_KEY, "chosen", rank)
        .from_(keys.subquery("candidates"))
        .qualify(f"sample_rank <= CASE WHEN chosen THEN {selected} ELSE {others} END")
    )
