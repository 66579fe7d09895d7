"""The text that all executions of a statement share, whatever the size of their batch."""

import re
from functools import lru_cache
from typing import Final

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
    # Values that a template retains. A name without a number may be a label of Cypher.
    (r"(?<=[ =(,])(?:[:@][a-z_]*+[\d?]\w*+|[NEXB]\?|'[^']*+\Z)", "?"),
    (r"([=(,] ?|\bTHEN )(?:-\?|(?:TRUE|FALSE|NULL|DEFAULT)\b)", r"\1?"),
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


@lru_cache(maxsize=128)  # at most 17 MB, since templates are truncated
def fingerprint_text(template: str) -> str:
    """Mask the generated names in a statement's template, and fold its repetitions.

    The template itself retains them, because stored incidents refer to it.
    """
    for pattern, replacement in _PATTERNS:
        template = pattern.sub(replacement, template)
    return template
