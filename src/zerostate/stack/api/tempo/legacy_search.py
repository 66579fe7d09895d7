"""Translation of Tempo's pre-TraceQL search parameters to TraceQL."""

import json
import re
from typing import Final

from starlette.datastructures import QueryParams

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import MAX_TAGS, get_param, parse_duration_ns
from zerostate.stack.patterns import escape
from zerostate.stack.store.evaluation import NUMBER
from zerostate.stack.traceql.fields import CONSTANTS
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Filter,
    Intrinsic,
    Literal,
    Scope,
    SpansetAnd,
    SpansetExpression,
    Type,
)
from zerostate.stack.traceql.tokens import surrogate_error

LEGACY_FIELDS: Final = {
    "name": Field(Intrinsic.NAME),
    "root.name": Field(Intrinsic.TRACE_ROOT_NAME),
    "root.service.name": Field(Intrinsic.TRACE_ROOT_SERVICE),
    "status.code": Field(Intrinsic.STATUS),
}
"""Legacy tag names that map to intrinsics."""

_PAIR: Final = re.compile(r'\s*([^\s="]+)=("(?:[^"\\]|\\.)*"|[^\s"]*)(?=\s|$)')
_DURATION: Final = Field(Intrinsic.TRACE_DURATION)
_BOOLEAN: Final = Type.BOOLEAN


def parse_tags(params: QueryParams) -> SpansetExpression:
    """Parse the parameters ``tags``, ``minDuration`` and ``maxDuration``.

    Each condition may match a different span of the trace.
    """
    conditions: list[Expression] = []
    for name, operator in (("minDuration", ">="), ("maxDuration", "<=")):
        if param := get_param(params, name):
            limit = Literal(parse_duration_ns(*param), Type.DURATION)
            conditions.append(Binary(operator, _DURATION, limit, _BOOLEAN))
    if tags := get_param(params, "tags"):
        conditions += [_condition(*pair) for pair in _pairs(tags[1]).items()]
    spans: SpansetExpression = Filter(conditions[0] if conditions else None)
    for condition in conditions[1:]:
        spans = SpansetAnd(spans, Filter(condition))
    return spans


def _pairs(tags: str) -> dict[str, str]:
    pairs: dict[str, str] = {}
    position = 0
    while tags[position:].strip():
        pair = _PAIR.match(tags, position)
        if pair is None:
            raise InvalidQueryError(
                "parameter 'tags' must be space-separated key=value pairs, with double "
                f"quotes around values that contain spaces, got {tags[:80]!r}"
            )
        key, text = pair.groups()
        if key in pairs:
            raise InvalidQueryError(f"parameter 'tags' has duplicate key {key[:80]!r}")
        pairs[key] = text
        position = pair.end()
    if len(pairs) > MAX_TAGS:
        raise InvalidQueryError(f"a search can have at most {MAX_TAGS} tags")
    return {key: _unquoted(text) for key, text in pairs.items()}


def _unquoted(text: str) -> str:
    if not text.startswith('"'):
        return text
    try:
        value = str(json.loads(text, strict=False))
    except ValueError as error:
        raise InvalidQueryError(
            f"parameter 'tags' has an unknown escape in {text[:80]}"
        ) from error
    if invalid := surrogate_error(value):
        raise InvalidQueryError(f"parameter 'tags': {invalid}")
    return value


def _condition(key: str, text: str) -> Expression:
    """Return a condition that the field contains `text` or equals its parsed value."""
    field = LEGACY_FIELDS.get(key, Attribute(Scope.ANY, key))
    constant = CONSTANTS.get(text)
    if field.type is Type.STATUS:
        if constant is None or constant.type is not Type.STATUS:
            raise InvalidQueryError(
                f"{key} must be unset, ok or error, got {text[:80]!r}"
            )
        return Binary("=", field, constant, _BOOLEAN)
    pattern = Literal(f"(?i).*{escape(text)}.*", Type.STRING)
    condition = Binary("=~", field, pattern, _BOOLEAN)
    if isinstance(field, Attribute):
        if constant is not None and constant.type is Type.BOOLEAN:
            condition = Binary(
                "||", condition, Binary("=", field, constant, _BOOLEAN), _BOOLEAN
            )
        if NUMBER.fullmatch(text):
            number = Literal(float(text), Type.NUMBER)
            condition = Binary(
                "||", condition, Binary("=", field, number, _BOOLEAN), _BOOLEAN
            )
    return condition
