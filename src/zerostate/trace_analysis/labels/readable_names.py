"""The display form of routes and SQL statements. Ids, links and queries use the recorded form.

``make docs`` writes `RULES` to the web UI, so their patterns must also be valid in JavaScript.

For example, ``GET devices/<int:pk>/`` is shown as ``GET /devices/{pk}/``.
"""

import re
from functools import lru_cache
from typing import Final, NamedTuple

MAX_CHARS: Final = 20_000
"""Longer names are truncated first. This covers an ORM's query of about 500 columns."""

_FLAGS: Final = re.ASCII | re.IGNORECASE | re.DOTALL

_MAX_DEPTH: Final = 6
"""The nesting of parentheses up to which a list or a group is recognised."""


class Rule(NamedTuple):
    """Patterns and their replacements, which apply in order if the condition matches."""

    condition: str
    substitutions: tuple[tuple[str, str], ...]


def _parenthesised(atom: str, depth: int = _MAX_DEPTH) -> str:
    nested = f"|{_parenthesised(atom, depth - 1)}" if depth else ""
    return rf"\((?:{atom}{nested})*\)"


_METHOD: Final = "(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) "
_REGEX_ATOM: Final = r"\\.|\[(?:\\.|[^\]\\])*\]|[^()\[\\]"
_GROUP: Final = _parenthesised(_REGEX_ATOM)

_ROUTE: Final = Rule(
    # A regular expression, or one of Django's routes, which lack the first slash.
    rf"^(?=(?:{_METHOD})?\S{{1,400}}$)"
    rf"(?:.*\(\?P?<\w|(?={_METHOD}|.*/)(?:(?:\S+ )?\^|.*\$$)"
    rf"|{_METHOD}(?:[\w-]+/)*(?:<|[\w-]+/$))",
    (
        (rf"(?=\(\?P?<(\w+)>){_GROUP}", r"{\1}"),
        (r"<(?:\w+:)?(\w+)>", r"{\1}"),
        (rf"(?<!\\)(?=\([\\\[.]){_GROUP}", "{…}"),
        (r"(^|[ /])\^|(?<!\\)\$$|\\Z$", r"\1"),
        (r"(/)\?$|(\()\?:|\\([./$-])", r"\1\2\3"),
        (r"^(\S+ )?/?", r"\1/"),
    ),
)

_STRING: Final = "'[^']*'"
_SQL_ATOM: Final = rf"{_STRING}|[^()']"
_IN_LIST: Final = (
    rf"(?:(?!\b(?:SELECT|FROM|SET|WHERE) )(?:{_SQL_ATOM}|{_parenthesised(_SQL_ATOM)}))"
)
_ELEMENT: Final = r"[\w.%?$]+(?: AS \w+)?"

_STATEMENT: Final = Rule(
    # A statement that fits in a line is shown as it is, unless it was folded to fit.
    r"^(?=.{81}|.*…)\s*(?:/\*[^*]*\*/\s*)?\(?"
    r"(?:SELECT|INSERT\s+INTO|UPDATE\s+\S+\s+SET|DELETE\s+FROM|WITH\s.{1,80}\sAS)\s",
    (
        (r"^\s*(?:/\*[^*]*\*/\s*)?", ""),
        (r"\s+", " "),
        (rf'({_STRING})|["`](\w+)["`]', r"\1\2"),
        # A short list, such as COUNT(*), states the purpose of its query.
        (rf"\b(SELECT (?:DISTINCT )?){_IN_LIST}{{20,}}(?= FROM )", r"\1…"),  # noqa: S608  # a pattern
        (rf"\b(SET ){_IN_LIST}{{60,}}(?= (?:FROM|WHERE) )", r"\1…"),
        (r"\b(ON) \(\w+\.\w+ = \w+\.\w+\)", r"\1 …"),
        # In a statement that was truncated, only the first column names the table.
        (rf"([ (]{_ELEMENT})(?:, ?{_ELEMENT}){{4,}}", r"\1, …"),
    ),
)

_SINGLE_TABLE: Final = Rule(
    r"^(?:SELECT (?:DISTINCT )?… FROM \w+|UPDATE \w+ SET …) (?:WHERE|ORDER) (?!.*\bSELECT )",
    ((rf"({_STRING})|\b[a-z_]\w*\.(?=\w+\b(?!\())", r"\1"),),
)

RULES: Final = (_ROUTE, _STATEMENT, _SINGLE_TABLE)


def readable_name(name: str) -> str:
    """Return a route without regular expressions, or a statement without its columns."""
    return _rewritten(name[:MAX_CHARS])


@lru_cache(maxsize=128)  # at most 20 MB, since the caller truncates the argument
def _rewritten(name: str) -> str:
    for condition, substitutions in RULES:
        if re.match(condition, name, _FLAGS):
            for pattern, replacement in substitutions:
                name = re.sub(pattern, replacement, name, flags=_FLAGS)
    return name
