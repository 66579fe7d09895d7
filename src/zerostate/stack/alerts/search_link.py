"""The spans that an alert is about, as a search for them."""

import json
import re
from collections.abc import Mapping
from typing import Final

from zerostate.stack.alerts.expression import Expression, label_name
from zerostate.stack.traceql.syntax import Attribute, Compare, Field, Type
from zerostate.stack.traceql.tokens import tokens

_PLAIN_NAME: Final = re.compile(r"[\w.:/@-]+")
"""An attribute's name that a query may have without quotes."""


def search_behind(
    expression: Expression, labels: Mapping[str, str] | None = None
) -> str:
    """Return the search, in TraceQL, for the spans that an expression measures.

    Of a calculation with several metrics, those of the first.

    Args:
        expression: The expression of a rule.
        labels: Those of one alert; None for the spans of all.
    """
    first = expression.first
    if isinstance(first.measure, Compare):
        return "{ }"
    selected = _up_to(expression.text, first.measure.function)
    conditions = [
        _condition(field, labels[name])
        for field in first.measure.by
        if labels and (name := label_name(str(field))) in labels
    ]
    return " | ".join([selected, *(f"{{ {one} }}" for one in conditions)])


def _up_to(text: str, function: str) -> str:
    """Return the search before the first metrics function, without what encloses both."""
    opened = [0]
    pipe = 0
    for token in tokens(text):
        if token.text == function and text[pipe] == "|":
            break
        if token.text == "(":
            opened.append(token.start + 1)
        elif token.text == ")":
            opened.pop()
        pipe = token.start
    return text[opened[-1] : pipe].strip()


def _condition(field: Attribute | Field, value: str) -> str:
    quoted = json.dumps(value, ensure_ascii=False)
    if isinstance(field, Field):
        return f"{field} = {quoted if field.type is Type.STRING else value}"
    written = str(field)
    if not _PLAIN_NAME.fullmatch(field.name):
        written = f"{field.scope}.{json.dumps(field.name, ensure_ascii=False)}"
    # A label is text, but the attribute may be a number or a truth value.
    try:
        is_plain = value in ("true", "false") or float(value) >= 0
    except ValueError:
        is_plain = False
    return f"{written} = {quoted}" + (f" || {written} = {value}" if is_plain else "")
