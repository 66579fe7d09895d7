"""Redaction of secret values in ``name = value`` and ``name: value`` assignments.

The same syntax occurs in configuration, SQL, source code and prose. A value is kept only
if it is recognisably a placeholder, an expression or part of a sentence; an ambiguous one
is redacted. Every check of a kept value is bounded, and a redacted value is not scanned
again, so time is linear in the text.
"""

import re
from functools import cached_property
from typing import Final, TypeAlias

from zerostate._base.redaction.secret_names import (
    PLACEHOLDER,
    QUOTE,
    REDACTED,
    is_model_token,
    is_secret_number,
)

CONTEXT_CHARS: Final = 512
"""Number of characters inspected before a name and after an operator."""

Edit: TypeAlias = tuple[int, int, str]
"""The start and the end of a secret, and its replacement."""

_END: Final = r"(?=[\s,;&)\]}\"'`\\]|::|\.(?!\S)|$)"

_FIELD_END: Final = rf"(?:(?:\]|%5d)(?==|%3d|{QUOTE}))?"
"""The bracket of a form's nested field, as in ``user[password]=x``."""


def _compile(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern, re.ASCII)


def assignment_pattern(names: str, *, needs_quote_for_colon: bool = False) -> str:
    """Build a lower-case pattern that matches `names` followed by an assignment operator."""
    colon = "(?(quote):|(?!))" if needs_quote_for_colon else ":(?!:)|%3a"
    return (
        rf"(?P<name>{names}){_FIELD_END}(?P<quote>{QUOTE})?+(?P<gap>[ \t]*+)"
        rf"(?P<operator>={{2,3}}(?=[ \t\"'])|=>|:=|=|%3d|{colon})[ \t]*+"
    )


_TYPE: Final = (
    r"(?:str|bytes|int|bool|string|Any|Secret(?:Str|Bytes)|(?:t\.|typing\.)?"
    r"(?:Optional|Union|Annotated|Callable|[Ll]ist|[Dd]ict)\[[\w\[\], .|]{1,80}\])"
)
_ANNOTATION: Final = _compile(rf"{_TYPE}(?: \| \w{{1,40}}){{0,4}}{_END}( ?= ?)?")
_LITERAL: Final = _compile(
    # Also the first element of a list, and the argument of a wrapper or hash function.
    r"(?:(?P<list>[\[(]\s{0,40})|(?i:secret\w{0,8}|str|md5|sha\d{0,3}|crypt|password)\()?"
    rf"(?i:[bruefn]{{1,2}})?(?P<quote>{QUOTE})"
)
_NEXT_LITERAL: Final = _compile(rf",\s{{0,40}}b?(?P<quote>{QUOTE})")
_TEMPLATE: Final = _compile(rf"{PLACEHOLDER}|[\"'] ?\+ ?[\w.]{{1,64}} ?\+ ?[\"']")
_AFTER_STRING: Final = _compile(r"[\s,;)\]}]|\.format|$")
_NO_VALUE: Final = _compile(
    rf"\[redacted\]|(?:{PLACEHOLDER}|(?i:none|null|nil|true|false|yes|no|undefined)){_END}"
    r"|[{\[(](?:[\s\"'\\{]|[}\])]|$)"
)
_BARE: Final = _compile(r"[^\s&;\"'<>]++")
_LINE: Final = _compile(r"[^\r\n\"']++")
_NUMBER: Final = _compile(rf"-?\d{{1,64}}(\.\d{{1,64}}(?:e-?\d{{1,3}})?)?{_END}")
_NAMED_PARAMETER: Final = _compile(rf"[:@$]\w{{1,64}}{_END}")
_SQL: Final = _compile(r"\b(?:where|set|select|values|exec|execute)\s")
_IDENTIFIER: Final = _compile(rf"[A-Za-z_][\w.]*+{_END}")
_CALL: Final = _compile(
    r"(?:await )?(?P<callee>[A-Za-z_][\w.]*+)[(\[](?:[^\n]*?[)\]](?![\w!@#$%^*=])|\r?\n|$)"
)
_FUNCTIONS: Final = ("str", "input", "cast", "crypt", "md5", "coalesce", "values")
_ATTRIBUTE: Final = _compile(
    rf"(?:self|cls|this|args|settings|config|request|excluded)\.[A-Za-z_.]++{_END}"
)
_PROSE: Final = _compile(
    r"(?i:(?:an?|the|this|that|your|it|is|was|has|must|should|can|cannot|may|does|no|not"
    r"|too|if|when|for|to|of|at|in|see|use|used|please|field|value|expected|unable"
    r"|failed|could|permission|access) [a-z`]"
    rf"|(?:required|optional|missing|invalid|incorrect|expired|empty){_END})"
)
_DOC_FIELD: Final = _compile(r"[:@](?:param|type|arg|keyword|ivar|var) [\w ]*$")
# The margin is that of an exception group. Only source lines are indented further.
_FRAME: Final = _compile(r'\n([ |]*)  File "[^\n]*+(?:\n\1    [^\n]*+)++\Z')
_WORD_BACKWARDS: Final = _compile(r"[\w.-]*")


class Scanner:
    """The redaction of the assignments in `text`, of which `folded` is the lower case.

    With `to_line_end`, an unquoted value may contain spaces, as that of a header does.
    """

    def __init__(self, text: str, folded: str, *, to_line_end: bool) -> None:
        self._text = text
        self._folded = folded
        self._unquoted = _LINE if to_line_end else _BARE

    def redact(self, pattern: re.Pattern[str]) -> str:
        """Replace the secret values after the matches of an `assignment_pattern`."""
        parts, end = [], 0
        match = pattern.search(self._folded)
        while match is not None:
            for start, stop, replacement in self.secrets(match):
                parts += [self._text[end:start], replacement]
                end = stop
            match = pattern.search(self._folded, max(end, match.end()))
        return "".join([*parts, self._text[end:]])

    @cached_property
    def _has_sql(self) -> bool:
        return _SQL.search(self._folded) is not None

    def _at(self, pattern: re.Pattern[str], start: int) -> re.Match[str] | None:
        return pattern.match(self._text, start, start + CONTEXT_CHARS)

    def secrets(self, match: re.Match[str]) -> list[Edit]:
        """Return an edit for each secret in the assignment `match`."""
        start = match.end()
        before = self._text[max(0, match.start() - CONTEXT_CHARS) : match.end("name")]
        word = _WORD_BACKWARDS.match(before[::-1])
        name = word[0][::-1] if word else ""
        is_comparison = match["operator"].startswith("==")
        if match["name"] == "token" and (is_comparison or is_model_token(name)):
            return []
        if match["operator"] == ":" and (typed := self._at(_ANNOTATION, start)):
            if not typed[1]:
                return []
            start = typed.end()
        line = before.rpartition("\n")[2] + (match["quote"] or "")
        if literal := self._at(_LITERAL, start):
            # In input("Password: "), the quote ends the string that has the name.
            is_closing = literal.start("quote") == start and line.count(literal[0]) % 2
            if is_closing and self._at(_AFTER_STRING, literal.end()):
                return []
            return self._literals(literal)
        is_odbc = match["name"] == "pwd" and self._text.startswith("={", start - 1)
        if is_comparison or (self._at(_NO_VALUE, start) and not is_odbc):
            return []
        return self._unquoted_secret(match, start, name, before)

    def _literals(self, first: re.Match[str]) -> list[Edit]:
        secrets = []
        literal: re.Match[str] | None = first
        while literal is not None:
            quote, start = literal["quote"], literal.end()
            end = self._closing_quote(quote, start)
            if end > start and not _TEMPLATE.fullmatch(self._text, start, end):
                secrets.append((start, end, REDACTED))
            literal = (
                self._at(_NEXT_LITERAL, end + len(quote)) if first["list"] else None
            )
        return secrets

    def _closing_quote(self, quote: str, start: int) -> int:
        """Return the index of the closing quote, or the text length if there is none."""
        text, escapes = self._text, len(quote) - 1
        position = start
        while (index := text.find(quote[-1], position)) >= 0:
            run = index - position - len(text[position:index].rstrip("\\"))
            position = index + 1
            # Each level of embedding doubles the backslashes and adds one to a quote.
            if run % (2 * escapes + 2) != escapes:
                continue
            if not text.startswith(quote, position):
                return index - escapes
            position += len(quote)  # SQL escapes a quote by doubling it
        return len(text)

    def _unquoted_secret(
        self, match: re.Match[str], start: int, name: str, before: str
    ) -> list[Edit]:
        if number := self._at(_NUMBER, start):
            # A one-time code may have leading zeros; a count does not.
            is_padded = number[0].startswith("0") and number[0][1:].isdecimal()
            parsed = (float if number[1] else int)(number[0])
            if not (is_padded or is_secret_number(name, parsed)):
                return []
            if quote := match["quote"]:  # embedded JSON needs a string here
                return [(start, number.end(), f"{quote}{REDACTED}{quote}")]
        elif self._is_code(match, start, name, before) or self._is_prose(match, before):
            return []
        value = self._unquoted.match(self._text, start)
        if value is None:
            return []
        secret = (
            value[0].rstrip(",\\" if value[0][0] in "{[(" else ",)]}\\") or value[0]
        )
        return [(start, start + len(secret), REDACTED)]

    def _is_prose(self, match: re.Match[str], before: str) -> bool:
        return match["operator"] == ":" and bool(
            self._at(_PROSE, match.end()) or _DOC_FIELD.search(before)
        )

    def _is_code(
        self, match: re.Match[str], start: int, name: str, before: str
    ) -> bool:
        if self._at(_ATTRIBUTE, start) or self._is_source_line(match, before):
            return True
        if self._at(_NAMED_PARAMETER, start):
            return self._has_sql
        # A quoted key with an unquoted value is neither JSON nor a repr.
        is_spaced = bool(match["gap"] or match["quote"])
        if call := self._at(_CALL, start):
            callee = call["callee"]
            return (
                is_spaced
                or "." in callee
                or "_" in callee
                or callee.lower() in _FUNCTIONS
            )
        variable = self._at(_IDENTIFIER, start)
        if variable is None:
            return False
        # connect(password=password), self._token = token, a.token = b.token
        last = variable[0].rpartition(".")[2].lstrip("_")
        is_argument = self._text.startswith((",", ")"), variable.end())
        is_same = last == name.rpartition(".")[2].lstrip("_")
        return is_same and (is_spaced or is_argument or "." in variable[0])

    def _is_source_line(self, match: re.Match[str], before: str) -> bool:
        """Return whether the name is in a traceback's source line, outside strings."""
        if _FRAME.search(before) is None:
            return False
        line = before.rpartition("\n")[2] + (match["quote"] or "")
        open_quote = ""
        for char in re.sub(r"\\.", "", line):
            if char == open_quote:
                open_quote = ""
            elif not open_quote and char in "\"'#":
                open_quote = char if char != "#" else "\n"
        return not open_quote
