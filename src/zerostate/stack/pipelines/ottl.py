"""Conditions in the OpenTelemetry Transformation Language, evaluated for a whole batch."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from operator import attrgetter, eq, ge, gt, le, lt, ne
from typing import Annotated, Any, Final, Literal, TypeAlias, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp import AnyValue, SpanKind, StatusCode, ValueMap
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.pipelines.settings import NoEffect
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.span_values import SpanValues

Condition: TypeAlias = Callable[[Any], Numbers]
"""Evaluates to a boolean per item, for a batch of the signal that it was parsed for."""

ErrorMode: TypeAlias = Annotated[
    Literal["propagate", "ignore", "silent"],
    NoEffect("the supported conditions cannot fail"),
]

_Value: TypeAlias = Callable[[Any], SpanValues]

_MAX_DEPTH: Final = 64

_TOKEN: Final = re.compile(
    r"""
    \s* (?: (?P<text> "(?:[^"\\]|\\.)*" )
    | (?P<number> -?[0-9]+(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)? )
    | (?P<word> [A-Za-z_][\w.]* )
    | (?P<sign> [=!<>]= | [<>()\[\],] )
    | (?P<end> \Z )
    | (?P<wrong> . ) )
    """,
    re.VERBOSE | re.DOTALL,
)
_ESCAPED: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|x[0-7][0-9a-fA-F]|.)", re.DOTALL)
_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "\\": "\\"}

_COMPARISONS: Final = {"==": eq, "!=": ne, "<": lt, "<=": le, ">": gt, ">=": ge}

_CONSTANTS: Final[Mapping[str, AnyValue]] = {
    "nil": None,
    "true": True,
    "false": False,
    **{f"SPAN_KIND_{one.name}": int(one) for one in SpanKind},
    **{f"STATUS_CODE_{one.name}": int(one) for one in StatusCode},
    "SEVERITY_NUMBER_UNSPECIFIED": 0,
    **{f"SEVERITY_NUMBER_{name}": number for name, number in SEVERITY_NUMBERS.items()},
}


def _number(name: str) -> _Value:
    def values(spans: SpanBatch) -> SpanValues:
        distinct, numbers = np.unique(getattr(spans.spans, name), return_inverse=True)
        return SpanValues(numbers, distinct.tolist())

    return values


def _status(part: str) -> _Value:
    def values(spans: SpanBatch) -> SpanValues:
        numbers, statuses = spans.columns.statuses()
        return SpanValues(numbers[spans.rows], [getattr(one, part) for one in statuses])

    return values


_PATHS: Final[Mapping[str, _Value]] = {
    "name": SpanBatch.names,
    "kind": _number("kind"),
    "status.code": _status("code"),
    "status.message": _status("message"),
    "scope.name": lambda spans: spans.of_scope(lambda one: one.name),
    "scope.version": lambda spans: spans.of_scope(lambda one: one.version),
}
"""What a condition may look at, beside attributes."""


def _log_field(path: str) -> _Value:
    return lambda logs: logs.values(attrgetter(path))


_LOG_PATHS: Final[Mapping[str, _Value]] = {
    "body": _log_field("body"),
    "severity_number": _log_field("message.severity_number"),
    "severity_text": _log_field("message.severity_text"),
    "event_name": _log_field("message.event_name"),
    "scope.name": _PATHS["scope.name"],
    "scope.version": _PATHS["scope.version"],
}

_OTHER_NAMES: Final = {"instrumentation_scope": "scope"}


def parse_condition(text: str, signal: PipelineSignal = "traces") -> Condition:
    """Parse a condition, whose paths may have the prefix ``span.`` or ``log.``.

    Raises:
        QuerySyntaxError: It is none, or has something that is not supported; says where
            and what.
    """
    return _Parser(text, signal).condition()


@dataclass(frozen=True, slots=True)
class _Token:
    kind: str
    text: str
    start: int


@final
class _Parser:
    def __init__(self, text: str, signal: PipelineSignal) -> None:
        self._prefix = "log." if signal == "logs" else "span."
        self._paths = _LOG_PATHS if signal == "logs" else _PATHS
        self._tokens = [
            _Token(
                one.lastgroup or "",
                one[one.lastgroup or 0],
                one.start(one.lastgroup or 0),
            )
            for one in _TOKEN.finditer(text)
        ]
        self._at = 0
        self._depth = 0

    def condition(self) -> Condition:
        found = self._any_of()
        if self._next.kind != "end":
            raise self._unexpected("and, or, or the end")
        return found

    @property
    def _next(self) -> _Token:
        return self._tokens[self._at]

    def _accept(self, *texts: str) -> str:
        token = self._next
        if token.text not in texts or token.kind == "text":
            return ""
        self._at += 1
        return token.text

    def _expect(self, text: str) -> None:
        if not self._accept(text):
            raise self._unexpected(f"“{text}”")

    def _unexpected(self, wanted: str) -> QuerySyntaxError:
        token = self._next
        found = f"“{token.text[:40]}”" if token.text else "the end"
        return self._error(token, f"expected {wanted}, found {found}")

    def _error(self, token: _Token, problem: str) -> QuerySyntaxError:
        return QuerySyntaxError(
            f"column {token.start + 1}: {problem}", start=token.start
        )

    def _any_of(self) -> Condition:
        parts = [self._all_of()]
        while self._accept("or"):
            parts.append(self._all_of())
        return parts[0] if len(parts) == 1 else partial(_together, np.logical_or, parts)

    def _all_of(self) -> Condition:
        parts = [self._term()]
        while self._accept("and"):
            parts.append(self._term())
        return (
            parts[0] if len(parts) == 1 else partial(_together, np.logical_and, parts)
        )

    def _term(self) -> Condition:
        if self._accept("not"):
            inner = self._term()
            return lambda spans: ~inner(spans)
        if self._accept("("):
            self._depth += 1
            if self._depth > _MAX_DEPTH:
                raise self._error(
                    self._next, f"nested more than {_MAX_DEPTH} levels deep"
                )
            inner = self._any_of()
            self._expect(")")
            self._depth -= 1
            return inner
        left = self._value()
        if comparison := self._accept(*_COMPARISONS):
            right = self._value()
            holds = partial(_compare, comparison)
            return lambda spans: left(spans).against(right(spans), holds)
        return lambda spans: left(spans).where(lambda value: value is True)

    def _value(self) -> _Value:
        token = self._next
        self._at += 1
        match token.kind:
            case "text":
                return _constant(_unquoted(token.text))
            case "number" if re.match(r"-?0[0-9]", token.text):
                raise self._error(token, f"remove the leading zero of {token.text}")
            case "number":
                is_whole = token.text.lstrip("-").isdigit()
                return _constant(int(token.text) if is_whole else float(token.text))
            case "word" if token.text in _CONSTANTS:
                return _constant(_CONSTANTS[token.text])
            case "word" if self._next.text == "(":
                return self._call(token)
            case "word":
                return self._path(token)
        self._at -= 1
        raise self._unexpected('a value such as name, attributes["…"] or "text"')

    def _path(self, token: _Token) -> _Value:
        name = token.text.removeprefix(self._prefix)
        first, _, rest = name.partition(".")
        name = ".".join(filter(None, (_OTHER_NAMES.get(first, first), rest)))
        if name in {"attributes", "resource.attributes"}:
            self._expect("[")
            key = self._key()
            self._expect("]")
            if name == "attributes":
                return lambda spans: spans.attribute(key)
            return lambda spans: spans.of_resource(
                lambda one: dict(one.attributes).get(key)
            )
        if name not in self._paths:
            known = ", ".join(("attributes", "resource.attributes", *self._paths))
            raise self._error(
                token, f"{token.text} is not supported; there are {known}"
            )
        return self._paths[name]

    def _key(self) -> str:
        token = self._next
        if token.kind != "text":
            raise self._unexpected("a key in double quotes")
        self._at += 1
        return _unquoted(token.text)

    def _call(self, token: _Token) -> _Value:
        if token.text not in _FUNCTIONS:
            known = ", ".join(_FUNCTIONS)
            raise self._error(
                token, f"{token.text}() is not supported; there are {known}"
            )
        self._expect("(")
        value = self._value()
        texts = []
        while self._accept(","):
            texts.append(self._key())
        self._expect(")")
        function, count = _FUNCTIONS[token.text]
        if len(texts) != count:
            raise self._error(token, f"{token.text}() takes {count + 1} values")
        try:
            function(SpanValues(np.zeros(0, int), [""]), *texts)
        except pa.ArrowInvalid as error:
            raise self._error(token, f"{token.text}(): {error}") from error
        return lambda spans: function(value(spans), *texts)


def _together(
    combine: Callable[[Numbers, Numbers], Numbers],
    parts: list[Condition],
    spans: SpanBatch,
) -> Numbers:
    found = parts[0](spans)
    for one in parts[1:]:
        found = combine(found, one(spans))
    return found


def _constant(value: AnyValue) -> _Value:
    return lambda spans: SpanValues(np.zeros(len(spans), np.int64), [value])


def _unquoted(text: str) -> str:
    return _ESCAPED.sub(_unescaped, text[1:-1])


def _unescaped(escape: re.Match[str]) -> str:
    if len(escape[1]) > 1:
        return chr(int(escape[1][1:], 16))
    # Other escapes keep their backslash: the pattern "\d" must not become "d".
    return _ESCAPES.get(escape[1], escape[0])


def _compare(comparison: str, left: AnyValue, right: AnyValue) -> bool:
    """Compare as the Collector does: values of different types are only ever unequal."""
    numbers = (int, float)
    is_alike = type(left) is type(right) or (
        type(left) in numbers and type(right) in numbers
    )
    if not is_alike:
        return comparison == "!="
    if left is None or isinstance(left, tuple | ValueMap):
        return comparison in {"==", "<=", ">="} if left == right else comparison == "!="
    return bool(_COMPARISONS[comparison](left, right))  # type: ignore[arg-type]  # alike, as was seen above


def is_match(values: SpanValues, pattern: str) -> SpanValues:
    """Return whether a regular expression finds something in each value, as a text.

    Raises:
        ArrowInvalid: `pattern` is none.
    """
    # RE2, as the Collector has it: no text takes it longer than its length allows.
    texts = pa.array([_text(one) for one in values.distinct], pa.string())
    found = pc.match_substring_regex(texts, pattern).to_pylist()
    return SpanValues(values.numbers, [one is True for one in found])


def _text(value: AnyValue) -> str | None:
    match value:
        case None:
            return None
        case bool():
            return str(value).lower()
        case str():
            return value
        case _:
            return str(value)


def _typed(*types: type) -> Callable[[SpanValues], SpanValues]:
    return lambda values: values.each(lambda one: type(one) in types)


_FUNCTIONS: Final[Mapping[str, tuple[Callable[..., SpanValues], int]]] = {
    "IsMatch": (is_match, 1),
    "HasPrefix": (
        lambda values, text: values.each(
            lambda one: isinstance(one, str) and one.startswith(text)
        ),
        1,
    ),
    "HasSuffix": (
        lambda values, text: values.each(
            lambda one: isinstance(one, str) and one.endswith(text)
        ),
        1,
    ),
    "IsString": (_typed(str), 0),
    "IsInt": (_typed(int), 0),
    "IsDouble": (_typed(float), 0),
    "IsBool": (_typed(bool), 0),
    "IsList": (_typed(tuple), 0),
    "IsMap": (_typed(ValueMap), 0),
}
"""Functions by name, with how many texts they take after the first value."""
