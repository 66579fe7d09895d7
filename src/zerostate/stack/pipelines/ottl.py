"""Vectorised conditions in the OpenTelemetry Transformation Language (OTTL)."""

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
"""A compiled condition, which maps a batch of its signal to one boolean per item."""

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
    **{f"SPAN_KIND_{member.name}": int(member) for member in SpanKind},
    **{f"STATUS_CODE_{member.name}": int(member) for member in StatusCode},
    "SEVERITY_NUMBER_UNSPECIFIED": 0,
    **{f"SEVERITY_NUMBER_{name}": number for name, number in SEVERITY_NUMBERS.items()},
}


def _number(name: str) -> _Value:
    def values(spans: SpanBatch) -> SpanValues:
        distinct, numbers = np.unique(getattr(spans.spans, name), return_inverse=True)
        return SpanValues(numbers, distinct.tolist())

    return values


def _status(field: str) -> _Value:
    def values(spans: SpanBatch) -> SpanValues:
        numbers, statuses = spans.columns.statuses()
        return SpanValues(
            numbers[spans.rows], [getattr(status, field) for status in statuses]
        )

    return values


_PATHS: Final[Mapping[str, _Value]] = {
    "name": SpanBatch.names,
    "kind": _number("kind"),
    "status.code": _status("code"),
    "status.message": _status("message"),
    "scope.name": lambda spans: spans.of_scope(lambda scope: scope.name),
    "scope.version": lambda spans: spans.of_scope(lambda scope: scope.version),
}
"""Supported span paths other than attributes."""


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

_PATH_ALIASES: Final = {"instrumentation_scope": "scope"}


def parse_condition(text: str, signal: PipelineSignal = "traces") -> Condition:
    """Parse a condition. Paths may have the prefix ``span.`` or ``log.``.

    Raises:
        QuerySyntaxError: The condition is malformed or uses an unsupported feature. The
            message includes the column.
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
                match.lastgroup or "",
                match[match.lastgroup or 0],
                match.start(match.lastgroup or 0),
            )
            for match in _TOKEN.finditer(text)
        ]
        self._position = 0
        self._depth = 0

    def condition(self) -> Condition:
        condition = self._any_of()
        if self._next.kind != "end":
            raise self._unexpected("and, or, or the end")
        return condition

    @property
    def _next(self) -> _Token:
        return self._tokens[self._position]

    def _accept(self, *strings: str) -> str:
        token = self._next
        if token.text not in strings or token.kind == "text":
            return ""
        self._position += 1
        return token.text

    def _expect(self, text: str) -> None:
        if not self._accept(text):
            raise self._unexpected(f"“{text}”")

    def _unexpected(self, expected: str) -> QuerySyntaxError:
        token = self._next
        actual = f"“{token.text[:40]}”" if token.text else "the end"
        return self._error(token, f"expected {expected}, found {actual}")

    def _error(self, token: _Token, problem: str) -> QuerySyntaxError:
        return QuerySyntaxError(
            f"column {token.start + 1}: {problem}", start=token.start
        )

    def _any_of(self) -> Condition:
        parts = [self._all_of()]
        while self._accept("or"):
            parts.append(self._all_of())
        return parts[0] if len(parts) == 1 else partial(_combine, np.logical_or, parts)

    def _all_of(self) -> Condition:
        parts = [self._term()]
        while self._accept("and"):
            parts.append(self._term())
        return parts[0] if len(parts) == 1 else partial(_combine, np.logical_and, parts)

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
            predicate = partial(_compare, comparison)
            return lambda spans: left(spans).against(right(spans), predicate)
        return lambda spans: left(spans).where(lambda value: value is True)

    def _value(self) -> _Value:
        token = self._next
        self._position += 1
        match token.kind:
            case "text":
                return _constant(_unquote(token.text))
            case "number" if re.match(r"-?0[0-9]", token.text):
                raise self._error(token, f"leading zeros are not allowed: {token.text}")
            case "number":
                is_integer = token.text.lstrip("-").isdigit()
                return _constant(int(token.text) if is_integer else float(token.text))
            case "word" if token.text in _CONSTANTS:
                return _constant(_CONSTANTS[token.text])
            case "word" if self._next.text == "(":
                return self._call(token)
            case "word":
                return self._path(token)
        self._position -= 1
        raise self._unexpected('a value such as name, attributes["…"] or "text"')

    def _path(self, token: _Token) -> _Value:
        name = token.text.removeprefix(self._prefix)
        first, _, rest = name.partition(".")
        name = ".".join(filter(None, (_PATH_ALIASES.get(first, first), rest)))
        if name in {"attributes", "resource.attributes"}:
            self._expect("[")
            key = self._key()
            self._expect("]")
            if name == "attributes":
                return lambda spans: spans.attribute(key)
            return lambda spans: spans.of_resource(
                lambda resource: dict(resource.attributes).get(key)
            )
        if name not in self._paths:
            supported = ", ".join(("attributes", "resource.attributes", *self._paths))
            raise self._error(
                token, f"{token.text} is not supported; supported: {supported}"
            )
        return self._paths[name]

    def _key(self) -> str:
        token = self._next
        if token.kind != "text":
            raise self._unexpected("a key in double quotes")
        self._position += 1
        return _unquote(token.text)

    def _call(self, token: _Token) -> _Value:
        if token.text not in _FUNCTIONS:
            supported = ", ".join(_FUNCTIONS)
            raise self._error(
                token, f"{token.text}() is not supported; supported: {supported}"
            )
        self._expect("(")
        value = self._value()
        arguments = []
        while self._accept(","):
            arguments.append(self._key())
        self._expect(")")
        function, count = _FUNCTIONS[token.text]
        if len(arguments) != count:
            raise self._error(token, f"{token.text}() takes {count + 1} arguments")
        try:
            function(SpanValues(np.zeros(0, int), [""]), *arguments)
        except pa.ArrowInvalid as error:
            raise self._error(token, f"{token.text}(): {error}") from error
        return lambda spans: function(value(spans), *arguments)


def _combine(
    combine: Callable[[Numbers, Numbers], Numbers],
    parts: list[Condition],
    spans: SpanBatch,
) -> Numbers:
    result = parts[0](spans)
    for part in parts[1:]:
        result = combine(result, part(spans))
    return result


def _constant(value: AnyValue) -> _Value:
    return lambda spans: SpanValues(np.zeros(len(spans), np.int64), [value])


def _unquote(text: str) -> str:
    return _ESCAPED.sub(_unescape, text[1:-1])


def _unescape(escape: re.Match[str]) -> str:
    if len(escape[1]) > 1:
        return chr(int(escape[1][1:], 16))
    # Other escapes keep their backslash: the pattern "\d" must not become "d".
    return _ESCAPES.get(escape[1], escape[0])


def _compare(comparison: str, left: AnyValue, right: AnyValue) -> bool:
    """Compare like the Collector: values of different types satisfy only ``!=``."""
    numbers = (int, float)
    is_comparable = type(left) is type(right) or (
        type(left) in numbers and type(right) in numbers
    )
    if not is_comparable:
        return comparison == "!="
    if left is None or isinstance(left, tuple | ValueMap):
        return comparison in {"==", "<=", ">="} if left == right else comparison == "!="
    return bool(_COMPARISONS[comparison](left, right))  # type: ignore[arg-type]  # checked above


def is_match(values: SpanValues, pattern: str) -> SpanValues:
    """Return whether `pattern` matches anywhere in the string form of each value.

    Raises:
        ArrowInvalid: `pattern` is not a valid regular expression.
    """
    # Arrow uses RE2, like the Collector, so matching takes linear time.
    strings = pa.array([_text(value) for value in values.distinct], pa.string())
    matches = pc.match_substring_regex(strings, pattern).to_pylist()
    return SpanValues(values.numbers, [value is True for value in matches])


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
    return lambda values: values.each(lambda value: type(value) in types)


_FUNCTIONS: Final[Mapping[str, tuple[Callable[..., SpanValues], int]]] = {
    "IsMatch": (is_match, 1),
    "HasPrefix": (
        lambda values, text: values.each(
            lambda value: isinstance(value, str) and value.startswith(text)
        ),
        1,
    ),
    "HasSuffix": (
        lambda values, text: values.each(
            lambda value: isinstance(value, str) and value.endswith(text)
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
"""Functions by name, each with its number of string arguments after the first value."""
