"""What a TraceQL query selects from whole traces: the same as `evaluation`, by columns."""

from collections.abc import Callable
from typing import Final, final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.patterns import anchored
from zerostate.stack.store.evaluation.values import ARITHMETIC
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.forest import Forest, codes, pairs
from zerostate.stack.store.queries.span_ids import NONE, Mask, Numbers
from zerostate.stack.traceql.syntax import (
    Aggregate,
    Arithmetic,
    Attribute,
    Binary,
    Both,
    Coalesce,
    Either,
    Expression,
    Field,
    Filter,
    GroupBy,
    Having,
    Intrinsic,
    Keep,
    Linked,
    Literal,
    Pipeline,
    Related,
    Scalar,
    Scope,
    Select,
    Spans,
    Stage,
    Type,
    Unary,
    is_of_one_span,
)

Sizes = npt.NDArray[np.float64]
"""Numbers, with NaN where there is none."""

_NAMES: Final[dict[Intrinsic, Attribute | Field]] = {
    Intrinsic.TRACE_ROOT_NAME: Field(Intrinsic.NAME),
    Intrinsic.TRACE_ROOT_SERVICE: Attribute(Scope.RESOURCE, "service.name"),
}
_COMPARED: Final[dict[str, Callable[..., Mask]]] = {
    "=": np.equal,
    "!=": np.not_equal,
    "<": np.less,
    "<=": np.less_equal,
    ">": np.greater,
    ">=": np.greater_equal,
}
_TEXTS: Final = {
    "=": pc.equal,
    "!=": pc.not_equal,
    "<": pc.less,
    "<=": pc.less_equal,
    ">": pc.greater,
    ">=": pc.greater_equal,
}


@final
class Selecting:
    """Evaluates a query over all traces of a forest at once.

    A set of spans is a number that its spans have in an array; `NONE` is in no set.
    """

    def __init__(self, forest: Forest, column: Callable[[Column], pa.Array]) -> None:
        """Take what one span decides from `column`."""
        self._forest = forest
        self._column = column

    def selected(self, query: Spans) -> Mask:
        """Return which spans are in a set that `query` finds."""
        return _mask(self._sets(query, self._forest.trace) != NONE)

    def values(self, column: Column) -> pa.Array:
        """Return what a column holds, also if it takes whole traces."""
        if column.expression is None or is_of_one_span(column.expression):
            return self._column(column)
        if column.type is Type.STRING:
            return self._texts(column.expression)
        sizes = self._sizes(column.expression)
        return pa.array(sizes, mask=~np.isfinite(sizes))

    # -- Sets of spans

    def _sets(self, query: Spans, among: Numbers) -> Numbers:
        """Return the sets that `query` finds in each of the given ones."""
        if isinstance(query, Pipeline):
            found = self._sets(query.first, among)
            for stage in query.then:
                found = self._after(stage, found)
            return found
        if isinstance(query, Linked):
            return self._sets(query.right, among)
        return np.where(self._spans(query, among), among, NONE)

    def _spans(self, query: Filter | Related | Both | Either, among: Numbers) -> Mask:
        if isinstance(query, Filter):
            return _mask(among != NONE) & self.condition(query.condition)
        left, right = (
            _mask(self._sets(side, among) != NONE) for side in (query.left, query.right)
        )
        if isinstance(query, Related):
            return self._related(query, left, right, among)
        found = left | right
        if isinstance(query, Both):
            has_both = np.ones(among.max(initial=0) + 1, np.bool_)
            for side in (left, right):
                has_both &= np.bincount(among[side], minlength=len(has_both)) > 0
            found[found] = has_both[among[found]]
        return found

    def _related(self, query: Related, left: Mask, right: Mask, among: Numbers) -> Mask:
        found = self._forest.related(query.relation, left, among)
        if query.keep is Keep.NEITHER:
            return right & ~found
        found &= right
        if query.keep is Keep.BOTH:
            back = self._forest.related(query.relation.reverse, found, among)
            found = found | (left & back)
        return found

    def _after(self, stage: Stage | Spans, sets: Numbers) -> Numbers:
        match stage:
            case Having(operator=sign, left=left, right=right):
                a, b = self._scalar(left, sets), self._scalar(right, sets)
                holds = _COMPARED[sign](a, b) & np.isfinite(a) & np.isfinite(b)
                return np.where((sets != NONE) & holds[sets], sets, NONE)
            case GroupBy(key=key):
                return np.where(sets == NONE, NONE, pairs(self._groups(key), sets))
            case Coalesce():
                return np.where(sets == NONE, NONE, self._forest.trace)
            case Select():
                return sets
            case _:
                return self._sets(stage, sets)

    def _groups(self, key: Expression) -> Numbers:
        if not is_of_one_span(key):
            if key.type is Type.STRING:
                return codes(self._texts(key))
            return codes(pa.array(self._sizes(key)))
        if key.type in (Type.KIND, Type.STATUS):
            return codes(self._column(Column(key, key.type)))
        text, number = (
            codes(self._column(Column(key, kind)))
            for kind in (Type.STRING, Type.NUMBER)
        )
        return pairs(text, number)

    def _scalar(self, scalar: Scalar, sets: Numbers) -> Sizes:
        """Return a number for each set, at its place."""
        size = int(sets.max(initial=0)) + 1
        rows = np.flatnonzero(sets != NONE)
        match scalar:
            case Literal(value=int() | float() as value):
                return np.full(size, float(value))
            case Arithmetic(operator=sign, left=left, right=right):
                with np.errstate(all="ignore"):
                    return np.asarray(
                        ARITHMETIC[sign](
                            self._scalar(left, sets), self._scalar(right, sets)
                        )
                    )
            case Aggregate(function=function, of=of) if of is not None:
                sizes = self._sizes(of)
                rows = rows[np.isfinite(sizes[rows])]
                return _reduced(function, sets[rows], sizes[rows], size)
        return np.bincount(sets[rows], minlength=size).astype(np.float64)

    # -- Expressions

    def condition(self, expression: Expression | None) -> Mask:
        """Return for which spans an expression is true."""
        if is_of_one_span(expression):
            found = self._column(Column(expression, Type.BOOLEAN))
            return _mask(found.to_numpy(zero_copy_only=False))
        match expression:
            case Unary(operand=operand):
                return ~self.condition(operand)
            case Binary(operator="&&", left=left, right=right):
                return self.condition(left) & self.condition(right)
            case Binary(operator="||", left=left, right=right):
                return self.condition(left) | self.condition(right)
            case Binary(operator=sign, left=left, right=right):
                if Type.STRING in (left.type, right.type):
                    return self._compared_texts(sign, left, right)
                a, b = self._sizes(left), self._sizes(right)
                return _COMPARED[sign](a, b) & np.isfinite(a) & np.isfinite(b)
        raise TypeError(f"{expression} is no condition")

    def _compared_texts(self, sign: str, left: Expression, right: Expression) -> Mask:
        if isinstance(right, Literal) and isinstance(right.value, str | None):
            texts, wanted = self._texts(left), right.value
            if wanted is None:
                found = texts.is_null() if sign == "=" else texts.is_valid()
            elif sign in ("=~", "!~"):
                found = pc.match_substring_regex(texts, anchored(wanted))
                found = pc.invert(found) if sign == "!~" else found
            else:
                found = _TEXTS[sign](texts, wanted)
        else:
            found = _TEXTS[sign](self._texts(left), self._texts(right))
        return np.asarray(
            found.fill_null(False).to_numpy(zero_copy_only=False), np.bool_
        )

    def _texts(self, expression: Expression) -> pa.Array:
        match expression:
            case Literal(value=value):
                return pa.array([value] * len(self._forest), pa.string())
            case Field(intrinsic=intrinsic) if intrinsic in _NAMES:
                names = self._column(Column(_NAMES[intrinsic], Type.STRING))
                return names.take(pa.array(self._roots(), mask=self._roots() == NONE))
        return self._column(Column(expression, Type.STRING))

    def _roots(self) -> Numbers:
        """Return the row of the root of each span's trace: the first without a parent."""
        forest = self._forest
        rows = np.flatnonzero(forest.is_root)
        starts = forest.table["start_ns"].to_numpy()[rows]
        ids = np.array(forest.table["span_id"].take(rows).to_pylist(), "S8")
        rows = rows[np.lexsort((ids, starts))]
        root = np.full(int(forest.trace.max(initial=0)) + 1, NONE)
        # Of several, the last that is written stays.
        root[forest.trace[rows[::-1]]] = rows[::-1]
        return root[forest.trace]

    def _sizes(self, expression: Expression) -> Sizes:
        forest = self._forest
        if is_of_one_span(expression):
            found = self._column(Column(expression, Type.NUMBER))
            return np.asarray(found.to_numpy(zero_copy_only=False), np.float64)
        match expression:
            case Field(intrinsic=Intrinsic.CHILD_COUNT):
                return forest.child_counts().astype(np.float64)
            case Field(intrinsic=Intrinsic.TRACE_DURATION):
                starts = forest.table["start_ns"].to_numpy().astype(np.int64)
                durations = forest.table["duration_ns"].to_numpy().clip(0)
                first = np.full(int(forest.trace.max(initial=0)) + 1, 2**63 - 1)
                last = np.zeros(len(first), np.int64)
                np.minimum.at(first, forest.trace, starts)
                np.maximum.at(last, forest.trace, starts + durations)
                return np.asarray((last - first)[forest.trace], np.float64)
            case Unary(operand=operand):
                return -self._sizes(operand)
            case Binary(operator=sign, left=left, right=right):
                with np.errstate(all="ignore"):
                    return np.asarray(
                        ARITHMETIC[sign](self._sizes(left), self._sizes(right))
                    )
        return np.full(len(forest), np.nan)


def _mask(values: npt.ArrayLike) -> Mask:
    return np.asarray(values, np.bool_)


def _reduced(function: str, sets: Numbers, sizes: Sizes, count: int) -> Sizes:
    """Return one number for each set, NaN for those without any."""
    present = np.bincount(sets, minlength=count)
    if function in ("sum", "avg"):
        total = np.bincount(sets, weights=sizes, minlength=count)
        with np.errstate(all="ignore"):
            found = total / present if function == "avg" else total
    else:
        found = np.full(count, np.inf if function == "min" else -np.inf)
        (np.minimum if function == "min" else np.maximum).at(found, sets, sizes)
    return np.where(present > 0, found, np.nan)
