"""The search for the spans that an alert measures, and the link to its page, queue or logs."""

import json
import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote_plus, urlencode

from zerostate.stack.alerts.expression import Expression, label_name
from zerostate.stack.alerts.identity import restored_labels
from zerostate.stack.alerts.label_hashes import value_identity
from zerostate.stack.alerts.log_expression import LogExpression
from zerostate.stack.alerts.notifications import Notification, page_path
from zerostate.stack.alerts.queue_expression import QueueExpression
from zerostate.stack.alerts.rules import Group, Rule
from zerostate.stack.alerts.span_expression import SpanExpression
from zerostate.stack.traceql.syntax import Attribute, Compare, Field, Type
from zerostate.stack.traceql.tokens import tokens

_PLAIN_NAME: Final = re.compile(r"[\w.:/@-]+")
"""An attribute name that needs no quotes in TraceQL."""

_MAX_QUERY_CHARACTERS: Final = 2_000
"""Slack rejects a message whose link exceeds 3,000 characters."""


def search_query(
    expression: Expression, labels: Mapping[str, str] | None = None
) -> str:
    """Return a TraceQL search for the spans that `expression` measures, if there is one.

    If the expression combines several metrics, the first is used. Pass the `labels` of
    an alert to restrict the search to its series.
    """
    if not isinstance(expression, SpanExpression):
        return ""
    first = expression.first
    if isinstance(first.measure, Compare):
        return "{ }"
    selected = _spanset_before(expression.text, first.measure.function)
    conditions = [
        _condition(field, labels[name])
        for field in first.measure.by
        if labels
        and (name := label_name(str(field))) in labels
        # A secret must not be shown, and no span has its masked value.
        and value_identity(labels[name]) == labels[name]
    ]
    return " | ".join([selected, *(f"{{ {condition} }}" for condition in conditions)])


def alert_path(group: Group, rule: Rule, alert: Notification) -> str:
    """Return the page of a rule, with the query and the period of one of its alerts.

    The alert of a queue leads to that queue instead, and one about logs to their records.
    """
    labels = restored_labels(rule, alert.labels)
    if isinstance(rule.expression, QueueExpression):
        return _queue_path(labels.get("queue", ""))
    first_ns = alert.starts_ns - group.offset_ns - rule.hold_ns - rule.range_ns
    last_ns = alert.ends_ns or alert.starts_ns
    filters = log_filters(rule.expression)
    if filters is not None and _fit_link(filters):
        return page_path("/logs", first_ns, last_ns, **filters)
    query = "" if rule.state else search_query(rule.expression, labels)
    if len(quote_plus(query, errors="replace")) > _MAX_QUERY_CHARACTERS:
        query = ""
    return page_path("/alerts", first_ns, last_ns, rule=rule.id, traceql=query)


def log_filters(expression: Expression) -> dict[str, str] | None:
    """Return the parameters with which the Logs view lists what `expression` counts, if any."""
    if not isinstance(expression, LogExpression):
        return None
    filters = dict(expression.filters)
    if severity := filters.get("severity"):
        filters["severity"] = severity.lower()
    if pairs := ["=".join(map(_quoted, each)) for each in expression.attributes]:
        filters["attributes"] = " ".join(pairs)
    return filters


def _quoted(text: str) -> str:
    return (
        text if _PLAIN_NAME.fullmatch(text) else '"{}"'.format(text.replace('"', '""'))
    )


def _fit_link(parameters: Mapping[str, str]) -> bool:
    """Return whether parameters are short enough for a link, and have no secret."""
    is_short = len(urlencode(parameters, errors="replace")) <= _MAX_QUERY_CHARACTERS
    return is_short and all(
        value_identity(each) == each for each in parameters.values()
    )


def _queue_path(name: str) -> str:
    query = urlencode({"words": name}, errors="replace")
    return f"/queues?{query}" if _fit_link({"words": name}) else "/queues"


def _spanset_before(text: str, function: str) -> str:
    """Return the spanset expression before `function`, without enclosing parentheses."""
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
    name = str(field)
    if not _PLAIN_NAME.fullmatch(field.name):
        name = f"{field.scope}.{json.dumps(field.name, ensure_ascii=False)}"
    # Labels are strings, but the attribute may be a number or a boolean.
    try:
        is_literal = value in ("true", "false") or float(value) >= 0
    except ValueError:
        is_literal = False
    return f"{name} = {quoted}" + (f" || {name} = {value}" if is_literal else "")
