"""Alert expressions about logs: the filters of a log search, and a comparison of their count."""

import re
from dataclasses import dataclass
from typing import Final, cast

from typing_extensions import override

from zerostate.errors import QuerySyntaxError
from zerostate.stack.alerts.expression import Expression
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS, severity_name
from zerostate.stack.store import LogQuery, TagCondition
from zerostate.stack.store.evaluation.values import COMPARISONS
from zerostate.stack.store.model.logs import MAX_WORDS, search_terms
from zerostate.stack.store.model.records import Labels
from zerostate.stack.traceql.cursor import Cursor
from zerostate.stack.traceql.fields import parse_literal
from zerostate.stack.traceql.syntax import Threshold
from zerostate.stack.traceql.tokens import tokens
from zerostate.trace_analysis.reading.log_fields import severity_of

COUNT: Final = "log_records"

_FILTERS: Final = ("service", "environment", "severity", "logger", "words", "exclude")
"""Named like the parameters of a log search."""

_LOG_FIELD: Final = re.compile(
    r"unknown field “(?:log[._]?)?(?:level|severity|logger|body|message|msg)\w*”",
    re.IGNORECASE,
)

_LEVEL_ATTRIBUTE: Final = re.compile(
    r"\.(?:log[._]?)?(?:level|severity|lvl)(?:[._]?(?:name|text))?", re.IGNORECASE
)
"""Most records have their level outside their fields, so such a filter would miss them."""


@dataclass(frozen=True, slots=True)
class LogExpression(Expression):
    """The number of matching records in a window.

    Attributes:
        filters: The names and values of those in `_FILTERS`.
        attributes: The keys and values of the attributes or fields that a record must have.
    """

    filters: tuple[tuple[str, str], ...]
    attributes: tuple[tuple[str, str], ...]

    @classmethod
    def parse(cls, text: str) -> "LogExpression":
        """Parse an expression, or raise `QuerySyntaxError`."""
        cursor = Cursor(text)
        if not cursor.accept(COUNT):
            raise cursor.unexpected(f"{COUNT} on its own")
        given: dict[str, str] = {}
        if cursor.accept("{"):
            while not cursor.accept("}"):
                if cursor.token.text in given:
                    raise cursor.error(cursor.token, f"{cursor.token} is repeated")
                name, value = _filter(cursor)
                given[name] = value
                if not cursor.accept(",") and cursor.token.text != "}":
                    raise cursor.unexpected("“,” or “}”")
        threshold = _threshold(cursor)
        filters = tuple(each for each in given.items() if each[0] in _FILTERS)
        attributes = tuple(
            (name[1:].replace('"', ""), value)
            for name, value in given.items()
            if name not in _FILTERS
        )
        return cls(text, threshold, filters, attributes)

    @property
    @override
    def labels(self) -> Labels:
        names = "service", "environment"
        return tuple(each for each in self.filters if each[0] in names)

    @property
    @override
    def label_names(self) -> frozenset[str]:
        return frozenset(name for name, _ in self.labels)

    @property
    def query(self) -> LogQuery:
        given = dict(self.filters)
        return LogQuery(
            service=given.get("service"),
            environment=given.get("environment", ""),
            severity_min=SEVERITY_NUMBERS.get(given.get("severity", "").upper(), 0),
            logger=given.get("logger", ""),
            words=search_terms(given.get("words", "")),
            excluded_words=search_terms(given.get("exclude", "")),
            tags=tuple(TagCondition.from_text(*each) for each in self.attributes),
        )


def counts_logs(text: str) -> bool:
    """Return whether an expression is meant to count records, or raise `QuerySyntaxError`."""
    return any(each.text == COUNT for each in tokens(text))


def with_log_hint(error: QuerySyntaxError) -> str:
    """Return an error of TraceQL, with the remedy if it is about a field of log records."""
    if not _LOG_FIELD.search(str(error)):
        return str(error)
    return (
        f"{error} That would select spans; to count log records, "
        f'write an expression such as {COUNT}{{severity="error"}} > 0'
    )


def _filter(cursor: Cursor) -> tuple[str, str]:
    name = cursor.token.text
    is_attribute = cursor.token.kind == "attribute" and name.startswith(".")
    if not (is_attribute or name in _FILTERS):
        raise cursor.unexpected(
            f"one of the filters {', '.join(_FILTERS)}, or an attribute such as .user.id"
        )
    cursor.take()
    cursor.expect("=")
    token = cursor.token
    literal = parse_literal(cursor) if token.kind == "string" else None
    if literal is None:
        raise cursor.unexpected("a value in double quotes")
    value = cast("str", literal.value)
    if not (is_attribute or value.strip()):
        raise cursor.error(token, f"{name} is empty; remove it to count all records")
    if name == "severity" and value.upper() not in SEVERITY_NUMBERS:
        expected = "trace, debug, info, warn, error or fatal"
        raise cursor.error(token, f"expected {expected}, found {token}")
    if _LEVEL_ATTRIBUTE.fullmatch(name) and (number := severity_of(0, value, 0)):
        raise cursor.error(
            token,
            f"{name} matches only records that have such a field; to select by level, "
            f'write severity="{severity_name(number).lower()}"',
        )
    if name in ("words", "exclude") and len(search_terms(value)) > MAX_WORDS:
        raise cursor.error(token, f"{name} has more than {MAX_WORDS} words")
    return name, value


def _threshold(cursor: Cursor) -> Threshold:
    if cursor.token.text not in COMPARISONS:
        raise cursor.unexpected("a comparison such as > 0")
    operator = cursor.take().text
    literal = parse_literal(cursor) if cursor.token.kind == "number" else None
    if literal is None:
        raise cursor.unexpected("a number of records")
    if not cursor.is_at_end:
        raise cursor.unexpected("the end, because a rule has one comparison")
    return Threshold(operator, cast("float", literal.value))
