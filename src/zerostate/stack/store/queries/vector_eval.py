"""Vectorised TraceQL evaluation over complete traces, equivalent to `evaluation`."""

from collections.abc import Callable
from functools import cached_property
from typing import Final, final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import SpanKind
from zerostate.stack.patterns import anchored
from zerostate.stack.store.capabilities.window_sample import id_columns
from zerostate.stack.store.evaluation.values import ARITHMETIC
from zerostate.stack.store.model.work_fields import WORK_LABELS
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.forest import Forest, encode_pairs, encode_values
from zerostate.stack.store.queries.span_ids import NONE, Mask, Numbers
from zerostate.stack.traceql.integers import truncation_conditions
from zerostate.stack.traceql.syntax import (
    Aggregate,
    Arithmetic,
    Attribute,
    Binary,
    Coalesce,
    Expression,
    Field,
    Filter,
    GroupBy,
    Intrinsic,
    Linked,
    Literal,
    Pipeline,
    Scalar,
    ScalarFilter,
    Scope,
    Select,
    SpansetAnd,
    SpansetExpression,
    SpansetOr,
    Stage,
    Structural,
    StructuralMode,
    Type,
    Unary,
    is_span_level,
)
from zerostate.trace_analysis.reading.columns.spans import Spans, span_keys
from zerostate.trace_analysis.reading.columns.work import MISSING, WorkColumns

Floats = npt.NDArray[np.float64]
"""Numeric values, with NaN for missing ones."""

_ROOT_FIELDS: Final[dict[Intrinsic, Attribute | Field]] = {
    Intrinsic.TRACE_ROOT_NAME: Field(Intrinsic.NAME),
    Intrinsic.TRACE_ROOT_SERVICE: Attribute(Scope.RESOURCE, "service.name"),
}
_COMPARISONS: Final[dict[str, Callable[..., Mask]]] = {
    "=": np.equal,
    "!=": np.not_equal,
    "<": np.less,
    "<=": np.less_equal,
    ">": np.greater,
    ">=": np.greater_equal,
}
_STRING_COMPARISONS: Final = {
    "=": pc.equal,
    "!=": pc.not_equal,
    "<": pc.less,
    "<=": pc.less_equal,
    ">": pc.greater,
    ">=": pc.greater_equal,
}


@final
class VectorEvaluator:
    """Evaluates a query over all traces of a `Forest` in one pass.

    Spansets are represented as an array that holds each span's set id, or `NONE`.
    """

    def __init__(
        self,
        forest: Forest,
        column: Callable[[Column], pa.Array],
        analysed: Callable[[], Spans],
    ) -> None:
        """Use `column` to evaluate span-level expressions, and `analysed` for inferred ones."""
        self._forest = forest
        self._column = column
        self._analysed = analysed

    def selected(self, query: SpansetExpression) -> Mask:
        return _mask(self._sets(query, self._forest.trace) != NONE)

    def values(self, column: Column) -> pa.Array:
        if column.expression is None or is_span_level(column.expression):
            return self._column(column)
        if column.type is Type.BOOLEAN:
            return pa.array(self.condition(column.expression))
        if column.type is Type.STRING:
            return self._strings(column.expression)
        numbers = self._numbers(column.expression)
        return pa.array(numbers, mask=~np.isfinite(numbers))

    # -- Spansets

    def _sets(self, query: SpansetExpression, input_sets: Numbers) -> Numbers:
        """Evaluate `query` within each of the input spansets."""
        if isinstance(query, Pipeline):
            sets = self._sets(query.first, input_sets)
            for stage in query.then:
                sets = self._apply_stage(stage, sets)
            return sets
        if isinstance(query, Linked):
            return self._sets(query.right, input_sets)
        return np.where(self._spans(query, input_sets), input_sets, NONE)

    def _spans(
        self, query: Filter | Structural | SpansetAnd | SpansetOr, input_sets: Numbers
    ) -> Mask:
        if isinstance(query, Filter):
            return _mask(input_sets != NONE) & self.condition(query.condition)
        left, right = (
            _mask(self._sets(side, input_sets) != NONE)
            for side in (query.left, query.right)
        )
        if isinstance(query, Structural):
            return self._related(query, left, right, input_sets)
        mask = left | right
        if isinstance(query, SpansetAnd):
            has_both = np.ones(input_sets.max(initial=0) + 1, np.bool_)
            for side in (left, right):
                has_both &= np.bincount(input_sets[side], minlength=len(has_both)) > 0
            mask[mask] = has_both[input_sets[mask]]
        return mask

    def _related(
        self, query: Structural, left: Mask, right: Mask, input_sets: Numbers
    ) -> Mask:
        mask = self._forest.related(query.relation, left, input_sets)
        if query.keep is StructuralMode.NEITHER:
            return right & ~mask
        mask &= right
        if query.keep is StructuralMode.BOTH:
            reverse = self._forest.related(query.relation.reverse, mask, input_sets)
            mask = mask | (left & reverse)
        return mask

    def _apply_stage(self, stage: Stage | SpansetExpression, sets: Numbers) -> Numbers:
        match stage:
            case ScalarFilter(operator=sign, left=left, right=right):
                a, b = self._scalar(left, sets), self._scalar(right, sets)
                passes = _COMPARISONS[sign](a, b) & np.isfinite(a) & np.isfinite(b)
                return np.where((sets != NONE) & passes[sets], sets, NONE)
            case GroupBy(key=key):
                return np.where(
                    sets == NONE, NONE, encode_pairs(self._groups(key), sets)
                )
            case Coalesce():
                return np.where(sets == NONE, NONE, self._forest.trace)
            case Select():
                return sets
            case _:
                return self._sets(stage, sets)

    def _groups(self, key: Expression) -> Numbers:
        if key.type is Type.BOOLEAN:
            return encode_values(pa.array(self.condition(key)))
        if not is_span_level(key):
            if key.type is Type.STRING:
                return encode_values(self._strings(key))
            return encode_values(pa.array(self._numbers(key)))
        if key.type in (Type.KIND, Type.STATUS):
            return encode_values(self._column(Column(key, key.type)))
        text, number = (
            encode_values(self._column(Column(key, kind)))
            for kind in (Type.STRING, Type.NUMBER)
        )
        return encode_pairs(text, number)

    def _scalar(self, scalar: Scalar, sets: Numbers) -> Floats:
        """Evaluate `scalar` for each spanset, indexed by set id."""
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
                numbers = self._numbers(of)
                rows = rows[np.isfinite(numbers[rows])]
                return _aggregate(function, sets[rows], numbers[rows], size)
        return np.bincount(sets[rows], minlength=size).astype(np.float64)

    # -- Expressions

    def condition(self, expression: Expression | None) -> Mask:
        if is_span_level(expression):
            mask = self._column(Column(expression, Type.BOOLEAN))
            return _mask(mask.to_numpy(zero_copy_only=False))
        match expression:
            case Unary(operand=operand):
                return ~self.condition(operand)
            case Binary(operator="&&", left=left, right=right):
                return self.condition(left) & self.condition(right)
            case Binary(operator="||", left=left, right=right):
                return self.condition(left) | self.condition(right)
            case Binary(operator=sign, left=left, right=right):
                if Type.STRING in (left.type, right.type):
                    return self._compare_strings(sign, left, right)
                return self._compare_numbers(sign, left, right)
        raise TypeError(f"{expression} is not a boolean expression")

    def _compare_numbers(self, sign: str, left: Expression, right: Expression) -> Mask:
        a = self._numbers(left)
        if right.type is Type.NIL:
            return _mask(np.isfinite(a) == (sign == "!="))
        b = self._numbers(right)
        return _COMPARISONS[sign](a, b) & np.isfinite(a) & np.isfinite(b)

    def _compare_strings(self, sign: str, left: Expression, right: Expression) -> Mask:
        if isinstance(right, Literal) and isinstance(right.value, str | None):
            strings, operand = self._strings(left), right.value
            if operand is None:
                mask = strings.is_null() if sign == "=" else strings.is_valid()
            elif sign in ("=~", "!~"):
                mask = pc.match_substring_regex(strings, anchored(operand))
                mask = pc.invert(mask) if sign == "!~" else mask
            else:
                mask = _STRING_COMPARISONS[sign](strings, operand)
        else:
            mask = _STRING_COMPARISONS[sign](self._strings(left), self._strings(right))
        return np.asarray(
            mask.fill_null(False).to_numpy(zero_copy_only=False), np.bool_
        )

    def _strings(self, expression: Expression) -> pa.Array:
        match expression:
            case Literal(value=value):
                return pa.array([value] * len(self._forest), pa.string())
            case Field(intrinsic=intrinsic) if intrinsic in _ROOT_FIELDS:
                names = self._column(Column(_ROOT_FIELDS[intrinsic], Type.STRING))
                return names.take(pa.array(self._roots(), mask=self._roots() == NONE))
            case Field(intrinsic=intrinsic) if intrinsic in WORK_LABELS:
                return self._inferred(intrinsic)
        return self._column(Column(expression, Type.STRING))

    def _inferred(self, intrinsic: Intrinsic) -> pa.Array:
        if not len(self._forest):
            return pa.array([], pa.string())
        work, rows = self._work
        codes, texts = WORK_LABELS[intrinsic](work).at(rows)
        return pa.array(texts, pa.string()).take(pa.array(codes, mask=codes == MISSING))

    @cached_property
    def _work(self) -> tuple[WorkColumns, Numbers]:
        """The model of the traces, and the row that each span of the forest has in it."""
        work = WorkColumns(self._analysed())
        table = self._forest.table
        keys = span_keys(
            *id_columns(table["trace_id"], 16), *id_columns(table["span_id"], 8)
        )
        return work, work.spans.locate(
            keys, table["kind"].to_numpy() == SpanKind.SERVER
        )

    def _roots(self) -> Numbers:
        """Return the row of each span's trace root: the earliest span without a parent."""
        forest = self._forest
        rows = np.flatnonzero(forest.is_root)
        starts = forest.table["start_ns"].to_numpy()[rows]
        ids = np.array(forest.table["span_id"].take(rows).to_pylist(), "S8")
        rows = rows[np.lexsort((ids, starts))]
        root = np.full(int(forest.trace.max(initial=0)) + 1, NONE)
        # Assign in reverse order, so that the earliest root is written last.
        root[forest.trace[rows[::-1]]] = rows[::-1]
        return root[forest.trace]

    def _numbers(self, expression: Expression) -> Floats:
        forest = self._forest
        if is_span_level(expression):
            values = self._column(Column(expression, Type.NUMBER))
            return np.asarray(values.to_numpy(zero_copy_only=False), np.float64)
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
                return -self._numbers(operand)
            case Binary(operator=sign, left=left, right=right):
                with np.errstate(all="ignore"):
                    result = ARITHMETIC[sign](self._numbers(left), self._numbers(right))
                return np.where(
                    self._is_truncated(expression), np.trunc(result), result
                )
        return np.full(len(forest), np.nan)

    def _is_truncated(self, operation: Binary) -> Mask:
        attributes = truncation_conditions(operation)
        mask = np.full(len(self._forest), attributes is not None)
        for attribute in attributes or ():
            integers = self._column(Column(attribute, Type.INTEGER))
            mask &= integers.is_valid().to_numpy(zero_copy_only=False)
        return mask


def _mask(values: npt.ArrayLike) -> Mask:
    return np.asarray(values, np.bool_)


def _aggregate(function: str, sets: Numbers, values: Floats, count: int) -> Floats:
    """Aggregate `values` per spanset, with NaN for sets that have no values."""
    present = np.bincount(sets, minlength=count)
    if function in ("sum", "avg"):
        total = np.bincount(sets, weights=values, minlength=count)
        with np.errstate(all="ignore"):
            result = total / present if function == "avg" else total
    else:
        result = np.full(count, np.inf if function == "min" else -np.inf)
        (np.minimum if function == "min" else np.maximum).at(result, sets, values)
    return np.where(present > 0, result, np.nan)
