"""The TraceQL lexer."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, Literal

from typing_extensions import override

from zerostate.errors import QuerySyntaxError

MAX_QUERY_CHARS: Final = 65_536

Kind = Literal[
    "attribute", "duration", "end", "number", "operator", "string", "word", "wrong"
]

_NAME: Final = r"""(?:[^\s{}()=~!<>&|^,"]|"(?:[^"\\]|\\["\\])*")+"""
"""An attribute name. Quoted parts may contain any character.

Arithmetic operators are valid in names, so they must be preceded by whitespace.
"""

_TOKEN: Final = re.compile(
    rf"""
    (?P<blank> \s+ | //[^\n]* | /\*.*?\*/ )
    | (?P<duration>
        (?: (?: [0-9]++(?:\.[0-9]*+)? | \.[0-9]++ ) (?:ns|us|µs|μs|ms|[smhdwy]) )+ (?!\w) )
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
    """A lexical token at the zero-based character offset `start`.

    A token of kind ``end`` terminates the stream.
    """

    kind: Kind
    text: str
    start: int

    @override
    def __str__(self) -> str:
        return "the end of the query" if self.kind == "end" else f"“{self.text[:40]}”"


def tokens(query: str) -> Iterator[Token]:
    """Yield the tokens of a query.

    Raises:
        QuerySyntaxError: The query is too long or contains an invalid token.
    """
    if len(query) > MAX_QUERY_CHARS:
        raise QuerySyntaxError(
            f"the query has {len(query)} characters; the limit is {MAX_QUERY_CHARS}"
        )
    if invalid := surrogate_error(query):
        raise QuerySyntaxError(invalid)
    for match in _TOKEN.finditer(query):
        kind: Kind = match.lastgroup  # type: ignore[assignment]  # the groups are the kinds
        if match.lastgroup == "blank":
            continue
        if kind == "wrong":
            raise syntax_error_at(
                query, match.start(), _invalid_token_message(match.group())
            )
        yield Token(kind, match.group(), match.start())
    yield Token("end", "", len(query))


def surrogate_error(text: str) -> str | None:
    """Return an error message if `text` cannot be encoded for a query engine."""
    try:
        text.encode()
    except UnicodeEncodeError as error:
        code_point = ord(text[error.start])
        return f"unpaired surrogate U+{code_point:04X}; expected valid Unicode text"
    return None


def syntax_error_at(query: str, start: int, problem: str) -> QuerySyntaxError:
    """Return a syntax error for the character offset `start`, with line and column."""
    before = query[:start]
    line, column = before.count("\n") + 1, start - (before.rfind("\n") + 1) + 1
    position = (
        f"column {column}" if "\n" not in query else f"line {line}, column {column}"
    )
    return QuerySyntaxError(f"{position}: {problem}", start=start)


def _invalid_token_message(text: str) -> str:
    if text in '"`':
        return f"unterminated string; expected a closing {text}"
    if text in "“”„'":
        return f"strings must use straight double quotes, not {text}"
    if text in "0123456789":
        return "invalid number or duration; expected a value such as 1.5 or 100ms"
    return f"unexpected character “{text}”"
