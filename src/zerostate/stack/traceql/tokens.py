"""The words and signs that a TraceQL query consists of."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, Literal

from typing_extensions import override

from zerostate.errors import QuerySyntaxError

MAX_QUERY_CHARS: Final = 65_536
"""Longest query, in characters."""

Kind = Literal[
    "attribute", "duration", "end", "number", "operator", "string", "word", "wrong"
]

_NAME: Final = r"""(?:[^\s{}()=~!<>&|^,"]|"(?:[^"\\]|\\["\\])*")+"""
"""An attribute's name: only these characters end it, so signs of arithmetic after it need
a blank before them. In quotes it may hold any character."""

_TOKEN: Final = re.compile(
    rf"""
    (?P<blank> \s+ | //[^\n]* | /\*.*?\*/ )
    | (?P<duration> (?: [0-9]+(?:\.[0-9]*)? (?:ns|us|µs|μs|ms|s|m|h|d|w) )+ (?!\w) )
    | (?P<number> (?: [0-9]+(?:\.[0-9]*)? | \.[0-9]+ ) (?:[eE][-+]?[0-9]+)? (?!\w) )
    | (?P<attribute>
        (?:span|resource|event|link|instrumentation|parent)? \. {_NAME} )
    | (?P<word> [A-Za-z_]\w* (?: : [A-Za-z]\w* )? )
    | (?P<string> "(?:[^"\\]|\\.)*" | `[^`]*` )
    | (?P<operator>
        ->> | <<- | [&!](?:>>|<<|[<>~]) | [!=<>]= | =~ | >> | << | && | \|\|
        | [{{}}()|,=<>~!+\-*/%^] )
    | (?P<wrong> . )
    """,
    re.VERBOSE | re.DOTALL,
)


@dataclass(frozen=True, slots=True)
class Token:
    """One word or sign, with where it stands.

    Attributes:
        kind: What it is; ``end`` comes after the last.
        text: As written.
        start: Its first character's place in the query, from 0.
    """

    kind: Kind
    text: str
    start: int

    @override
    def __str__(self) -> str:
        """Return it as error messages name it."""
        return "the end of the query" if self.kind == "end" else f"“{self.text[:40]}”"


def tokens(query: str) -> Iterator[Token]:
    """Yield the tokens of a query.

    Raises:
        QuerySyntaxError: The query is too long, or something is no token.
    """
    if len(query) > MAX_QUERY_CHARS:
        raise QuerySyntaxError(
            f"the query has {len(query)} characters; the limit is {MAX_QUERY_CHARS}"
        )
    if invalid := surrogate_error(query):
        raise QuerySyntaxError(invalid)
    for found in _TOKEN.finditer(query):
        kind: Kind = found.lastgroup  # type: ignore[assignment]  # the groups are the kinds
        if found.lastgroup == "blank":
            continue
        if kind == "wrong":
            raise at(query, found.start(), _why(found.group()))
        yield Token(kind, found.group(), found.start())
    yield Token("end", "", len(query))


def surrogate_error(text: str) -> str | None:
    """Return an error message if `text` cannot be encoded for a query engine."""
    try:
        text.encode()
    except UnicodeEncodeError as error:
        code_point = ord(text[error.start])
        return f"unpaired surrogate U+{code_point:04X}; expected valid Unicode text"
    return None


def at(query: str, start: int, problem: str) -> QuerySyntaxError:
    """Return the error for a problem at a place in the query."""
    before = query[:start]
    line, column = before.count("\n") + 1, start - (before.rfind("\n") + 1) + 1
    place = f"column {column}" if "\n" not in query else f"line {line}, column {column}"
    return QuerySyntaxError(f"{place}: {problem}", start=start)


def _why(text: str) -> str:
    if text in '"`':
        return f"text that begins with {text} does not end"
    if text in "“”„'":
        return f"text is written in straight double quotes, not in {text}"
    if text in "0123456789":
        return "not a number or a duration such as 1.5 or 100ms"
    return f"“{text}” means nothing here"
