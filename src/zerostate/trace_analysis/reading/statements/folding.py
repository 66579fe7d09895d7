"""The folding of the lists and generated names in a statement whose values are masked."""

import re
from typing import Final

from zerostate._base.caches import memoise

_CACHE_BYTES: Final = 2 * 10**6
"""Most templates are short, and recur with each call."""

_VALUE_LIST: Final = re.compile(r"\?(?: ?, ?\?)+")

# A hash that an ORM uses as an alias is masked if it starts with a digit.
_IDENTIFIER: Final = r'(?:[A-Za-z_]\w*+|"[\w.?]++"|`[\w.?]++`|\[[\w.?]++\])'
_COLUMN: Final = (
    r"(?!(?i:NULL|TRUE|FALSE|DEFAULT)\b)"
    rf"{_IDENTIFIER}(?:\.{_IDENTIFIER})*(?: (?:AS|as) {_IDENTIFIER})?"
)
_COLUMN_LIST: Final = re.compile(rf"([ (])(?:{_COLUMN}, ?){{4,}}{_COLUMN}")

# Possessive or bounded repetitions keep the time linear in the length of the text.
_PARENTHESES: Final = r"\((?:[^()]++|\((?:[^()]++|\([^()]*+\))*+\))*+\)"
"""A row or a condition, with up to two levels of parentheses inside."""

_CAST: Final = (
    r'::[\w."]++(?: PRECISION| VARYING)?(?:\([?, ]++\))?'
    r"(?: WITH(?:OUT)? TIME ZONE)?(?:\[\])*"
)
_CURSOR_COMMAND: Final = (
    r"DECLARE|CLOSE|(?:FETCH|MOVE)(?: \S++){0,2} (?:FROM|IN)|DEALLOCATE(?: PREPARE)?"
)

_RULES: Final = (
    # Generated names.
    (r"\b(SAVEPOINT) \S+", r"\1 ?"),
    (rf'\A({_CURSOR_COMMAND}) (?:"[^"]*+"|[a-z_]++\d\w*+)', r"\1 ?"),
    (r'\A(ATTACH(?: DATABASE)?|VACUUM INTO) (?:"[^"]*+"|\S+)', r"\1 ?"),
    # Values that a template retains. A name without a number may be a label of Cypher.
    (r"(?<=[ =(,])(?:[:@][a-z_]*+[\d?]\w*+|(?:[NEXBQ.]|U&|_[a-z\d]++)\?)", "?"),
    (r"([=<>(,] ?|\bTHEN )(?:-\?|(?:TRUE|FALSE|NULL|DEFAULT)\b)", r"\1?"),
    (rf"\?++(?:{_CAST})*", "?"),
    # Lists, rows, alternatives, and the branches of a bulk update.
    (r"\?(?:, ?\?)+", "?"),
    (rf"({_PARENTHESES})(?:(?:, ?| OR )\1)+", r"\1"),
    (r'(?<=[ (])([\w."`]++ ?= ?\?)(?: OR \1)+', r"\1"),
    (r"\b(WHEN .{1,200}? )\1+", r"\1"),
    # The point at which a long batch is truncated depends on its values.
    (rf"\b(VALUES ?{_PARENTHESES}), ?+(?!{_PARENTHESES})(?:\(.*)?\Z", r"\1"),
    (r"\?, ?[%$]?\Z", "?"),
)
_PATTERNS: Final = [(re.compile(rule, re.IGNORECASE), text) for rule, text in _RULES]


def fold_values(masked: str) -> str:
    """Replace each list of masked values by one."""
    return _VALUE_LIST.sub("?", masked)


def fold_columns(masked: str) -> str:
    """Replace each list of five or more plain columns by an ellipsis."""
    return _COLUMN_LIST.sub(r"\1…", masked)


@memoise(_CACHE_BYTES)
def fold_repetitions(template: str) -> str:
    """Mask the generated names in a template, and fold its equal rows and conditions."""
    for pattern, replacement in _PATTERNS:
        template = pattern.sub(replacement, template)
    return template
