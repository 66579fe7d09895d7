"""Traversal, construction and size limits of syntax trees."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import fields, is_dataclass, replace
from typing import Any, Final, TypeVar

from zerostate.errors import QuerySyntaxError
from zerostate.stack.traceql.syntax import (
    INFERRED,
    Attribute,
    Binary,
    Expression,
    Field,
    Literal,
    Pipeline,
    TextSearch,
    Type,
    is_span_level,
)

MAX_NODES: Final = 2_000
"""Maximum size of a tree: 500 comparisons. Compilation to SQL has no timeout."""

MAX_HEIGHT: Final = 48
"""Maximum height of a tree. SQL generation uses many stack frames per level."""

MAX_TEXT_SEARCHES: Final = 16
"""Maximum number of ``contains(…)`` conditions. Each one scans all attributes."""

_ITEM_WEIGHT: Final = 8
"""The size of a node in `Attribute.where`. ClickHouse is slow to analyse large lambdas."""

_Node = TypeVar("_Node")


def join(operator: str, terms: Sequence[Expression]) -> Expression:
    """Join `terms` with ``&&`` or ``||`` into a balanced tree."""
    if len(terms) == 1:
        return terms[0]
    middle = (len(terms) + 1) // 2
    left, right = join(operator, terms[:middle]), join(operator, terms[middle:])
    return Binary(operator, left, right, Type.BOOLEAN)


def check_size(root: _Node) -> _Node:
    """Return `root`, or raise `QuerySyntaxError` if it exceeds a size limit."""
    stack: list[tuple[object, int, int]] = [(root, 1, 1)]
    size = searches = 0
    while stack:
        node, height, weight = stack.pop()
        size += weight
        if size > MAX_NODES:
            raise QuerySyntaxError(
                f"the query has more than {MAX_NODES} operators and operands, counting "
                f"those that apply to one event or link {_ITEM_WEIGHT} times; replace "
                "lists of alternatives with a regular expression such as `a|b`"
            )
        searches += isinstance(node, TextSearch)
        if searches > MAX_TEXT_SEARCHES:
            raise QuerySyntaxError(
                f"the query searches for more than {MAX_TEXT_SEARCHES} words; use fewer, "
                "or put a phrase in double quotes"
            )
        if height > MAX_HEIGHT:
            raise QuerySyntaxError(
                f"the query nests or chains more than {MAX_HEIGHT} operators or pipeline "
                "stages; simplify it"
            )
        if isinstance(node, Attribute | Field):
            weight = max(weight, _ITEM_WEIGHT)
        elif isinstance(node, Binary) and node.operator == "/":
            # Its SQL has the operands twice: with and without truncation.
            weight *= 2
        # Each pipeline stage applies to the result of the previous one.
        step = isinstance(node, Pipeline)
        stack += (
            (child, height + 1 + step * index, weight)
            for index, child in enumerate(_children(node))
        )
    return root


def fields_in(node: object) -> Iterator[Attribute | Field]:
    """Yield the fields that `node` references, in order.

    Restrictions are removed, and an `items.per_item` test yields only its condition's.
    """
    match node:
        case Binary(left=Field(where=where), right=Literal(value=None)) if where:
            yield from fields_in(where)
        case Attribute() | Field():
            yield replace(node, where=None)
        case _:
            for child in _children(node):
                yield from fields_in(child)


def has_inferred(node: object) -> bool:
    """Return whether `node` references one of the `INFERRED` intrinsics."""
    return any(
        isinstance(each, Field) and each.intrinsic in INFERRED
        for each in fields_in(node)
    )


def can_split(selection: Expression | None) -> bool:
    """Return whether a condition can divide the spans of a comparison in two."""
    return all(has_inferred(e) or is_span_level(e) for e in fields_in(selection))


def text_searches(node: object) -> Iterator[TextSearch]:
    if isinstance(node, TextSearch):
        yield node
    for child in _children(node):
        yield from text_searches(child)


def map_fields(
    node: _Node, convert: Callable[[Attribute | Field], Attribute | Field]
) -> _Node:
    """Return a copy of `node` in which `convert` has been applied to each field."""

    def visit(part: Any) -> Any:  # noqa: ANN401 - any node or member of a node
        if isinstance(part, Attribute | Field):
            return convert(part)
        if isinstance(part, tuple):
            return tuple(map(visit, part))
        if is_dataclass(part) and not isinstance(part, type):
            members = {m.name: visit(getattr(part, m.name)) for m in fields(part)}
            return replace(part, **members)
        return part

    result: _Node = visit(node)
    return result


def _children(node: object) -> Iterator[object]:
    for member in fields(node) if is_dataclass(node) else ():
        value = getattr(node, member.name)
        yield from filter(is_dataclass, value if isinstance(value, tuple) else (value,))
