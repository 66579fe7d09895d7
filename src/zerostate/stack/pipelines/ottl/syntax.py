"""Parser for OTTL conditions and statements."""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Literal, TypeVar, final

from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS

_MAX_DEPTH: Final = 64

_TOKEN: Final = re.compile(
    r"""
    \s* (?: (?P<text> "(?:[^"\\]|\\.)*" )
    | (?P<bytes> 0x(?:[0-9a-fA-F]{2})+ )
    | (?P<number> (?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][-+]?[0-9]+)? )
    | (?P<word> [A-Za-z_][\w.]* )
    | (?P<sign> [=!<>]= | [-+*/<>()\[\]{}:,=] )
    | (?P<end> \Z )
    | (?P<wrong> . ) )
    """,
    re.VERBOSE | re.DOTALL,
)
_ESCAPED: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|x[0-7][0-9a-fA-F]|.)", re.DOTALL)
_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "\\": "\\"}

COMPARISONS: Final = ("==", "!=", "<", "<=", ">", ">=")

_CONSTANTS: Final[Mapping[str, object]] = {
    "nil": None,
    "true": True,
    "false": False,
    **{f"SPAN_KIND_{member.name}": int(member) for member in SpanKind},
    **{f"STATUS_CODE_{member.name}": int(member) for member in StatusCode},
    "SEVERITY_NUMBER_UNSPECIFIED": 0,
    **{f"SEVERITY_NUMBER_{name}": number for name, number in SEVERITY_NUMBERS.items()},
}

_Item = TypeVar("_Item")


@dataclass(frozen=True, slots=True)
class Node:
    """A node of the syntax tree.

    Attributes:
        start: The offset in the source text.
        name: The path, function or operator; of a ``named`` argument, its name.
        children: The operands, arguments or items; of a path, its keys. Those of ``index``
            are the value and its keys, and those of ``map`` are ``named`` nodes.
        value: The value of a constant.
    """

    kind: Literal[
        "constant", "path", "call", "operator", "list", "map", "named", "index"
    ]
    start: int
    name: str = ""
    children: tuple["Node", ...] = ()
    value: object = None

    def walk(self) -> Iterator["Node"]:
        yield self
        for child in self.children:
            yield from child.walk()

    def error(self, problem: str) -> QuerySyntaxError:
        return _error(self.start, problem)


def condition_tree(text: str) -> Node:
    """Parse a condition, or raise `QuerySyntaxError`."""
    return _Parser(text).condition()


def statement_tree(text: str) -> tuple[Node, Node | None]:
    """Parse a statement into its call and ``where`` clause, or raise `QuerySyntaxError`."""
    return _Parser(text).statement()


@contextmanager
def reporting(text: str, problems: list[str] | None = None) -> Iterator[None]:
    """Add a syntax error in the OTTL `text` to `problems`, or raise it as a ValueError."""
    try:
        yield
    except QuerySyntaxError as error:
        if problems is None:
            raise ValueError(f"{text}: {error}") from error
        problems.append(f"{text}: {error}")


@dataclass(frozen=True, slots=True)
class _Token:
    kind: str
    text: str
    start: int


@final
class _Parser:
    def __init__(self, text: str) -> None:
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

    def condition(self) -> Node:
        condition = self._any_of()
        if self._next.kind != "end":
            raise self._unexpected("and, or, or the end")
        return condition

    def statement(self) -> tuple[Node, Node | None]:
        call = self._value()
        if call.kind != "call":
            raise call.error("expected a function such as set(…)")
        if self._accept("where"):
            return call, self.condition()
        if self._next.kind != "end":
            raise self._unexpected("where or the end")
        return call, None

    @property
    def _next(self) -> _Token:
        return self._tokens[self._position]

    def _accept(self, *strings: str) -> str:
        token = self._next
        if token.text not in strings:
            return ""
        self._position += 1
        return token.text

    def _expect(self, text: str) -> None:
        if not self._accept(text):
            raise self._unexpected(f"“{text}”")

    def _unexpected(self, expected: str) -> QuerySyntaxError:
        token = self._next
        actual = f"“{token.text[:40]}”" if token.text else "the end"
        return _error(token.start, f"expected {expected}, found {actual}")

    def _nested(self, parse: Callable[[], _Item]) -> _Item:
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise _error(self._next.start, f"nested more than {_MAX_DEPTH} levels deep")
        result = parse()
        self._depth -= 1
        return result

    def _any_of(self) -> Node:
        return self._joined("or", lambda: self._joined("and", self._term))

    def _joined(self, operator: str, operand: Callable[[], Node]) -> Node:
        parts = [operand()]
        while self._accept(operator):
            parts.append(operand())
        first = parts[0]
        return (
            Node("operator", first.start, operator, tuple(parts))
            if parts[1:]
            else first
        )

    def _term(self) -> Node:
        start = self._next.start
        if self._accept("not"):
            return Node("operator", start, "not", (self._nested(self._term),))
        left = self._sum()
        if comparison := self._accept(*COMPARISONS):
            return Node("operator", start, comparison, (left, self._sum()))
        return left

    def _sum(self) -> Node:
        return self._chain("+-", lambda: self._chain("*/", self._value))

    def _chain(self, signs: str, operand: Callable[[], Node]) -> Node:
        left = operand()
        for _ in range(_MAX_DEPTH):
            if not (sign := self._accept(*signs)):
                return left
            left = Node("operator", left.start, sign, (left, operand()))
        raise left.error(f"more than {_MAX_DEPTH} operands")

    def _value(self) -> Node:
        token = self._next
        self._position += 1
        start, text = token.start, token.text
        match token.kind:
            case "text":
                return Node("constant", start, value=_unquote(text))
            case "bytes" | "number":
                value = bytes.fromhex(text[2:]) if "x" in text else _number(token, "")
                return Node("constant", start, value=value)
            case "word" if text in _CONSTANTS:
                return Node("constant", start, value=_CONSTANTS[text])
            case "word" if self._accept("("):
                call = Node("call", start, text, self._items(self._argument, ")"))
                keys = self._keys()
                return Node("index", start, children=(call, *keys)) if keys else call
            case "word":
                return Node("path", start, text, self._keys())
        return self._punctuated(token)

    def _punctuated(self, token: _Token) -> Node:
        match token.text:
            case "-" | "+" if self._next.kind == "number":
                value = _number(self._next, token.text)
                self._position += 1
                return Node("constant", token.start, value=value)
            case "(":
                inner = self._nested(self._any_of)
                self._expect(")")
                return inner
            case "[":
                return Node("list", token.start, children=self._items(self._sum, "]"))
            case "{":
                return Node("map", token.start, children=self._items(self._entry, "}"))
        self._position -= 1
        raise self._unexpected('a value such as name, attributes["…"] or "text"')

    def _items(self, item: Callable[[], Node], closing: str) -> tuple[Node, ...]:
        items: list[Node] = []
        while not self._accept(closing):
            if items and not self._accept(","):
                raise self._unexpected(f"“{closing}”")
            items.append(self._nested(item))
        return tuple(items)

    def _argument(self) -> Node:
        token = self._next
        if token.kind == "word" and self._tokens[self._position + 1].text == "=":
            self._position += 2
            return Node("named", token.start, token.text, (self._sum(),))
        return self._sum()

    def _entry(self) -> Node:
        token = self._next
        if token.kind != "text":
            raise self._unexpected("a key in double quotes")
        self._position += 1
        self._expect(":")
        return Node("named", token.start, _unquote(token.text), (self._sum(),))

    def _keys(self) -> tuple[Node, ...]:
        keys = []
        while self._accept("["):
            keys.append(self._nested(self._sum))
            self._expect("]")
        return tuple(keys)


def _error(start: int, problem: str) -> QuerySyntaxError:
    return QuerySyntaxError(f"column {start + 1}: {problem}", start=start)


def _number(token: _Token, sign: str) -> int | float:
    text = sign + token.text
    if re.match(r"0[0-9]", token.text):
        raise _error(token.start, f"leading zeros are not allowed: {text}")
    return int(text) if token.text.isdigit() else float(text)


def _unquote(text: str) -> str:
    return _ESCAPED.sub(_unescape, text[1:-1])


def _unescape(escape: re.Match[str]) -> str:
    if len(escape[1]) > 1:
        return chr(int(escape[1][1:], 16))
    # Other escapes keep their backslash: the pattern "\d" must not become "d".
    return _ESCAPES.get(escape[1], escape[0])
