"""Alert expressions about backlogs: a gauge with label matchers, and a comparison."""

from dataclasses import dataclass
from typing import Final, NamedTuple, cast

from typing_extensions import override

from zerostate.stack.alerts.expression import Expression
from zerostate.stack.alerts.log_expression import COUNT
from zerostate.stack.patterns import anchored, full_match
from zerostate.stack.queues.schemas import QueueFigures, QueueRow
from zerostate.stack.store.evaluation.values import COMPARISONS
from zerostate.stack.store.model.records import Labels
from zerostate.stack.traceql.cursor import Cursor
from zerostate.stack.traceql.fields import parse_literal
from zerostate.stack.traceql.syntax import Threshold, Type
from zerostate.stack.traceql.tokens import tokens
from zerostate.units import NS_PER_S

_WAITING: Final = "queue_waiting"
_OLDEST: Final = "queue_oldest_seconds"
_GAUGES: Final = (_WAITING, _OLDEST)
_LABELS: Final = ("queue", "consumer", "group", "cluster", "environment")


class _Matcher(NamedTuple):
    label: str
    operator: str
    text: str

    def accepts(self, value: str) -> bool:
        is_pattern = self.operator.endswith("~")
        is_match = full_match(self.text, value) if is_pattern else value == self.text
        return is_match != self.operator.startswith("!")


@dataclass(frozen=True, slots=True)
class QueueExpression(Expression):
    gauge: str
    matchers: tuple[_Matcher, ...]

    @classmethod
    def parse(cls, text: str) -> "QueueExpression":
        """Parse an expression, or raise `QuerySyntaxError`."""
        cursor = Cursor(text)
        if cursor.token.text not in _GAUGES:
            raise cursor.unexpected(
                f"the gauge {_WAITING} or {_OLDEST} on its own, {COUNT}, or a TraceQL metrics query"
            )
        gauge = cursor.take().text
        matchers = []
        if cursor.accept("{"):
            while not cursor.accept("}"):
                matchers.append(_matcher(cursor))
                if not cursor.accept(",") and cursor.token.text != "}":
                    raise cursor.unexpected("“,” or “}”")
        threshold = _threshold(cursor, gauge)
        if not cursor.is_at_end:
            raise cursor.unexpected("the end, because a rule has one comparison")
        return cls(text, threshold, gauge, tuple(matchers))

    @property
    @override
    def label_names(self) -> frozenset[str]:
        return frozenset(_LABELS)

    def selects(self, labels: Labels) -> bool:
        values = dict(labels)
        return all(each.accepts(str(values[each.label])) for each in self.matchers)

    def value(self, figures: QueueFigures) -> float:
        """Return the gauge's value, given figures whose backlog is known."""
        if self.gauge == _WAITING:
            return float(figures["waiting"])
        return figures.get("oldestNano", 0) / NS_PER_S


def names_gauge(text: str) -> bool:
    """Return whether an expression is meant to use a gauge, even a misspelt one.

    Raises:
        QuerySyntaxError: It has an invalid token.
    """
    first, *others = tokens(text)
    # In TraceQL, only a function can start with a word.
    if first.kind == "word" and others[0].text != "(":
        return True
    return any(each.text in _GAUGES for each in (first, *others))


def labels_of(row: QueueRow) -> Labels:
    values = (
        row["queue"],
        row["consumer"],
        row["group"],
        row["cluster"],
        row["environment"],
    )
    return tuple(zip(_LABELS, values, strict=True))


def _matcher(cursor: Cursor) -> _Matcher:
    if cursor.token.text not in _LABELS:
        raise cursor.unexpected(f"one of the labels {', '.join(_LABELS)}")
    label = cursor.take().text
    if cursor.token.text not in ("=", "!=", "=~", "!~"):
        raise cursor.unexpected("=, !=, =~ or !~")
    operator = cursor.take()
    literal = parse_literal(cursor) if cursor.token.kind == "string" else None
    if literal is None:
        raise cursor.unexpected("a value in double quotes")
    text = cast("str", literal.value)
    if operator.text.endswith("~"):
        try:
            anchored(text)
        except ValueError as error:
            problem = f"invalid RE2 regular expression after {operator}: {error!s:.120}"
            raise cursor.error(operator, problem) from error
    return _Matcher(label, operator.text, text)


def _threshold(cursor: Cursor, gauge: str) -> Threshold:
    if cursor.token.text not in COMPARISONS:
        raise cursor.unexpected("a comparison such as > 100")
    operator = cursor.take().text
    kinds = ("number", "duration") if gauge == _OLDEST else ("number",)
    literal = parse_literal(cursor) if cursor.token.kind in kinds else None
    if literal is None:
        raise cursor.unexpected(f"a {' or a '.join(kinds)} to compare {gauge} with")
    value = cast("float", literal.value)
    return Threshold(
        operator, value / NS_PER_S if literal.type is Type.DURATION else value
    )
