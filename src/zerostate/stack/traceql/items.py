"""Rewrites that apply conditions to one event or link of a span at a time.

Events and links are the *items* of a span. The rewrites set `where` on their fields, which
restricts a field to the items that satisfy a condition.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final, TypeVar

from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Filter,
    Intrinsic,
    Linked,
    Literal,
    Pipeline,
    Scope,
    SpansetExpression,
    Structural,
    StructuralMode,
    TextSearch,
    Type,
    Unary,
    is_span_level,
    operands,
)
from zerostate.stack.traceql.tree import fields_in, join, map_fields

_NIL: Final = Literal(None, Type.NIL)
_SCOPES: Final = {
    Intrinsic.EVENT_NAME: Scope.EVENT,
    Intrinsic.EVENT_TIME: Scope.EVENT,
    Intrinsic.LINK_SPAN_ID: Scope.LINK,
    Intrinsic.LINK_TRACE_ID: Scope.LINK,
}
_REQUIRED: Final = {
    Scope.EVENT: Intrinsic.EVENT_NAME,
    Scope.LINK: Intrinsic.LINK_TRACE_ID,
}
"""A field that every item has."""

_Node = TypeVar("_Node")


def item_scope(field: Attribute | Field) -> Scope | None:
    """Return `Scope.EVENT` or `Scope.LINK` for a field of an item, otherwise None."""
    if isinstance(field, Field):
        return _SCOPES.get(field.intrinsic)
    return field.scope if field.scope in _REQUIRED else None


def per_item(condition: Expression) -> Expression:
    """Rewrite `condition` so that terms joined by ``&&`` must hold for the same item."""
    match condition:
        case Unary(operator="!", operand=operand):
            return replace(condition, operand=per_item(operand))
        case Binary(operator="||", left=left, right=right):
            return replace(condition, left=per_item(left), right=per_item(right))
        case Binary(operator="&&"):
            return join("&&", list(_conjuncts(condition)))
    scope = _scope_of(condition) if condition.type is Type.BOOLEAN else None
    if scope is None or _is_existential(condition):
        return condition
    return _any_item(scope, condition)


def of_matching_items(node: _Node, spans: SpansetExpression) -> _Node:
    """Restrict the item fields in `node` to the items that `spans` matched."""
    conditions = {scope: _selecting(spans, scope) for scope in _REQUIRED}

    def restrict(field: Attribute | Field) -> Attribute | Field:
        scope = item_scope(field)
        if scope is None or field.where is not None:
            return field
        return replace(field, where=conditions[scope])

    return map_fields(node, restrict)


def _conjuncts(condition: Expression) -> Iterator[Expression]:
    groups: dict[Scope, list[Expression]] = {}
    for term in operands(condition, "&&"):
        if scope := _scope_of(term):
            groups.setdefault(scope, []).append(term)
        else:
            yield per_item(term)
    for scope, terms in groups.items():
        if len(terms) > 1 and any(map(_needs_item, terms)):
            yield _any_item(scope, join("&&", terms))
        else:
            yield from map(per_item, terms)


def _any_item(scope: Scope, condition: Expression) -> Expression:
    return Binary("!=", Field(_REQUIRED[scope], condition), _NIL, Type.BOOLEAN)


def _scope_of(condition: Expression) -> Scope | None:
    """Return the scope whose items `condition` can be applied to, if there is one."""
    scopes: set[Scope | None] = set()
    for term in operands(condition, "&&", "||"):
        fields = list(fields_in(term))
        # These depend on other spans. A negation or a search applies to the entire span.
        is_of_span = (
            isinstance(term, Unary | TextSearch)
            or not is_span_level(term)
            or Field(Intrinsic.NESTED_SET_PARENT) in fields
        )
        own = set(filter(None, map(item_scope, fields)))
        if is_of_span or not own:
            return None
        scopes |= own
    return scopes.pop() if len(scopes) == 1 else None


def _is_existential(comparison: Expression) -> bool:
    """Return whether testing the values of all items at once gives the intended result."""
    match comparison:
        case Binary(right=Literal(value=None)):
            return True
        case Binary(operator=sign, left=Attribute() | Field(), right=Literal()):
            return sign not in ("!=", "!~")
    return False


def _needs_item(condition: Expression) -> bool:
    """Return whether `condition` is false for a span without items."""
    match condition:
        case Binary(operator="&&", left=left, right=right):
            return _needs_item(left) or _needs_item(right)
        case Binary(operator="||", left=left, right=right):
            return _needs_item(left) and _needs_item(right)
        case Binary(operator="=", right=Literal(value=None)):
            return False
    return True


def _selecting(spans: SpansetExpression, scope: Scope) -> Expression | None:
    """Return the last condition in `spans` that an item of each result satisfies."""
    match spans:
        case Filter(condition=condition) if condition is not None:
            return _item_condition(condition, scope)
        case Pipeline(first=first, then=then):
            for stage in (*reversed(then), first):
                if isinstance(stage, SpansetExpression) and (
                    condition := _selecting(stage, scope)
                ):
                    return condition
        case (
            Linked(right=right)
            | Structural(
                right=right, keep=StructuralMode.RIGHT | StructuralMode.NEITHER
            )
        ):
            return _selecting(right, scope)
    return None


def _item_condition(condition: Expression, scope: Scope) -> Expression | None:
    """Extract the condition on items of `scope` from a result of `per_item`."""
    match condition:
        case Binary(operator="&&", left=left, right=right):
            return _item_condition(left, scope) or _item_condition(right, scope)
        case Binary(operator="||", left=left, right=right):
            a, b = (_item_condition(side, scope) for side in (left, right))
            return join("||", [a, b]) if a and b else None
        case Binary(left=Field(where=where) as field) if where is not None:
            return where if item_scope(field) is scope else None
    is_own = _scope_of(condition) is scope and _needs_item(condition)
    return condition if is_own else None
