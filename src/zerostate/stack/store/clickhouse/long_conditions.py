"""Compilation of TraceQL conditions to SQL that stays short despite many comparisons.

ClickHouse analyses a statement slowly if it has many lambdas, and most of those of a
comparison split an attribute into its values. A long condition therefore splits all its span
attributes once, and passes them to a lambda that has the comparisons.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

from sqlglot import exp

from zerostate._base.caches import LruCache
from zerostate.stack.store.clickhouse.fields import (
    SPAN_VALUES,
    ClickHouseFields,
    span_values,
    to_clickhouse_sql,
)
from zerostate.stack.store.queries.backend import references_clients
from zerostate.stack.store.queries.expressions import call, condition, joined
from zerostate.stack.traceql.syntax import Expression

_MIN_COMPARISONS: Final = 4
"""With fewer comparisons of span attributes, the lambda saves too little."""

_SELECTIVE_COLUMNS: Final = frozenset(
    (
        "ServiceName",
        "SpanName",
        "SpanKind",
        "StatusCode",
        "Timestamp",
        "Duration",
        "TraceId",
    )
)
"""Columns that are indexed, or cheap enough to filter by before attributes are read."""

_CACHE_BYTES: Final = 2 * 10**6
"""About 70 of the longest conditions that the stack's own views use."""

_rendered: Final = LruCache[tuple[str, frozenset[str]], str](_CACHE_BYTES)


def compile_condition(expression: Expression, columns: frozenset[str]) -> exp.Expr:
    """Compile a condition without tags for a table that has `columns`."""
    # Unlike the expressions, their representations distinguish 1 from 1.0.
    key = repr(expression), columns
    if (text := _rendered.get(key)) is None:
        tree = condition(expression, ClickHouseFields(columns, has_span_values=True))
        lookups = [e for e in tree.find_all(exp.Bracket) if e.this == SPAN_VALUES]
        # A selection looks for the subquery of clients in the tree.
        if len(lookups) < _MIN_COMPARISONS or references_clients([tree]):
            return condition(expression, ClickHouseFields(columns))
        text = _render(tree, {each.expressions[0].name for each in lookups})
        _rendered.put(key, text)
    # Verbatim, because each step of building a statement copies its tree.
    return exp.Paren(this=exp.Var(this=text))


def _render(tree: exp.Expr, keys: set[str]) -> str:
    test = exp.Lambda(this=_compact(tree), expressions=[SPAN_VALUES.this.copy()])
    exact = call("arrayExists", test, exp.Array(expressions=[span_values(keys)]))
    return to_clickhouse_sql(joined("&&", (_compact(_prefilter(tree)), exact)))


def _prefilter(tree: exp.Expr) -> exp.Expr:
    """Return what `tree` implies for `_SELECTIVE_COLUMNS`, since no index applies in a lambda."""
    tree = tree.unnest()
    if isinstance(tree, exp.And | exp.Or):
        operator = "&&" if isinstance(tree, exp.And) else "||"
        return joined(operator, map(_prefilter, (tree.left, tree.right)))
    names = {column.sql() for column in tree.find_all(exp.Column)}
    return tree.copy() if names <= _SELECTIVE_COLUMNS else exp.true()


def _compact(tree: exp.Expr) -> exp.Expr:
    """Return an equivalent of `tree` with less nesting and fewer lambdas."""
    tree = tree.unnest()
    if isinstance(tree, exp.Not):
        return exp.Not(this=exp.Paren(this=_compact(tree.this)))
    if not isinstance(tree, exp.And | exp.Or):
        return tree.copy()
    terms = list(dict.fromkeys(map(_compact, _terms(tree, type(tree)))))
    if isinstance(tree, exp.Or):
        terms = list(_merge_alternatives(terms))
    return exp.Anonymous(this=tree.key, expressions=terms) if terms[1:] else terms[0]


def _terms(tree: exp.Expr, operator: type[exp.Connector]) -> Iterator[exp.Expr]:
    tree = tree.unnest()
    if isinstance(tree, operator):
        yield from _terms(tree.left, operator)
        yield from _terms(tree.right, operator)
    else:
        yield tree


def _merge_alternatives(terms: Iterable[exp.Expr]) -> Iterator[exp.Expr]:
    """Merge the calls of ``arrayExists`` that have the same test, then those with the same array."""
    arrays_by_test = defaultdict(list)
    for term in terms:
        if _is_value_test(term):
            test, array = term.expressions
            arrays_by_test[test].append(array)
        else:
            yield term
    tests_by_array = defaultdict(list)
    for test, arrays in arrays_by_test.items():
        array = call("arrayConcat", *arrays) if arrays[1:] else arrays[0]
        tests_by_array[array].append(test)
    for array, tests in tests_by_array.items():
        passes_any = exp.or_(*(test.this for test in tests))
        test = exp.Lambda(this=passes_any, expressions=tests[0].expressions)
        yield call("arrayExists", test, array)


def _is_value_test(term: exp.Expr) -> bool:
    """Return whether `term` tests the values of a field. All such lambdas have the same parameter."""
    return isinstance(term, exp.Anonymous) and term.name == "arrayExists"
