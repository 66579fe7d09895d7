"""Glob patterns, which ``replace_match`` and ``replace_all_matches`` take."""

import re
from typing import Final

from zerostate.stack.patterns import Pattern, compile_pattern, escape

_TOKEN: Final = re.compile(r"\\.|\[[^\]]+\]|.", re.DOTALL)
_OPERATORS: Final = {"*": ".*", "?": ".", "{": "(?:"}
_IN_BRACES: Final = {",": "|", "}": ")"}


def compile_glob(text: str) -> Pattern:
    """Compile ``*``, ``?``, ``[a-z]``, ``[!a-z]`` and ``{a,b}`` to match a whole string.

    Raises:
        ValueError: A bracket or brace is not closed.
    """
    parts, depth = [], 0
    for token in _TOKEN.findall(text):
        operators = _OPERATORS | _IN_BRACES if depth else _OPERATORS
        if token == "[":  # noqa: S105  # not a password
            raise ValueError("missing ]")
        if token in operators:
            depth += {"{": 1, "}": -1}.get(token, 0)
            parts.append(operators[token])
        elif token.startswith("["):
            members = token[1:-1].removeprefix("!").split("-")
            negation = "^" if token.startswith("[!") else ""
            parts.append(f"[{negation}{'-'.join(map(escape, members))}]")
        else:
            parts.append(escape(token[-1]))
    return compile_pattern(f"(?s)^{''.join(parts)}$")
