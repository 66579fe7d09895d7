"""Conditions as Tempo took them before TraceQL: ``tags``, ``minDuration`` and so on."""

import json
import re
from typing import Final

from starlette.datastructures import QueryParams

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import MAX_TAGS, first, parse_duration_ns
from zerostate.stack.patterns import escape
from zerostate.stack.store.evaluation import NUMBER
from zerostate.stack.traceql.fields import CONSTANTS
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Both,
    Expression,
    Field,
    Filter,
    Intrinsic,
    Literal,
    Scope,
    Spans,
    Type,
)
from zerostate.stack.traceql.tokens import surrogate_error

OLD_NAMES: Final = {
    "name": Field(Intrinsic.NAME),
    "root.name": Field(Intrinsic.TRACE_ROOT_NAME),
    "root.service.name": Field(Intrinsic.TRACE_ROOT_SERVICE),
    "status.code": Field(Intrinsic.STATUS),
}
"""Fields that had other names, or looked like attributes."""

_PAIR: Final = re.compile(r'\s*([^\s="]+)=("(?:[^"\\]|\\.)*"|[^\s"]*)(?=\s|$)')
_DURATION: Final = Field(Intrinsic.TRACE_DURATION)
_TRUTH: Final = Type.BOOLEAN


def parse_tags(params: QueryParams) -> Spans:
    """Return what the parameters ``tags``, ``minDuration`` and ``maxDuration`` describe.

    Different spans of a trace may meet the conditions.

    Raises:
        InvalidQueryError: One of them is malformed.
    """
    conditions: list[Expression] = []
    for name, sign in (("minDuration", ">="), ("maxDuration", "<=")):
        if given := first(params, name):
            limit = Literal(parse_duration_ns(*given), Type.DURATION)
            conditions.append(Binary(sign, _DURATION, limit, _TRUTH))
    if tags := first(params, "tags"):
        conditions += [_condition(*pair) for pair in _pairs(tags[1]).items()]
    found: Spans = Filter(conditions[0] if conditions else None)
    for condition in conditions[1:]:
        found = Both(found, Filter(condition))
    return found


def _pairs(tags: str) -> dict[str, str]:
    """Return the pairs of a line of logfmt, such as ``http.method=GET name="GET /"``."""
    found: dict[str, str] = {}
    position = 0
    while tags[position:].strip():
        pair = _PAIR.match(tags, position)
        if pair is None:
            raise InvalidQueryError(
                "parameter 'tags' must be key=value, with blanks between and values in "
                f"double quotes if they have blanks, is {tags[:80]!r}"
            )
        key, text = pair.groups()
        if key in found:
            raise InvalidQueryError(f"parameter 'tags' has {key[:80]!r} twice")
        found[key] = text
        position = pair.end()
    if len(found) > MAX_TAGS:
        raise InvalidQueryError(f"at most {MAX_TAGS} tags can be searched at once")
    return {key: _unquoted(text) for key, text in found.items()}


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
    """Return the condition that a field contains a text, or is the value that it spells."""
    field = OLD_NAMES.get(key, Attribute(Scope.ANY, key))
    constant = CONSTANTS.get(text)
    if field.type is Type.STATUS:
        if constant is None or constant.type is not Type.STATUS:
            raise InvalidQueryError(
                f"{key} must be unset, ok or error, is {text[:80]!r}"
            )
        return Binary("=", field, constant, _TRUTH)
    pattern = Literal(f"(?i).*{escape(text)}.*", Type.STRING)
    found = Binary("=~", field, pattern, _TRUTH)
    if isinstance(field, Attribute):
        if constant is not None and constant.type is Type.BOOLEAN:
            found = Binary("||", found, Binary("=", field, constant, _TRUTH), _TRUTH)
        if NUMBER.fullmatch(text):
            number = Literal(float(text), Type.NUMBER)
            found = Binary("||", found, Binary("=", field, number, _TRUTH), _TRUTH)
    return found
