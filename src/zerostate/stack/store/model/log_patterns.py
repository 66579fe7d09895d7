"""RE2 patterns that find words and fields, however JSON or a URL has encoded them.

Every backend applies these patterns to the stored text. A JSON parser would need many times
the memory of a batch of records, and no two parsers accept the same numbers.
"""

import json
import re
from collections.abc import Iterable, Sequence
from typing import Final
from urllib.parse import quote, quote_plus

from zerostate.stack.patterns import escape
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.traceql.tags import TagCondition

MAX_PATH_KEYS: Final = 16
"""Limits the size of the pattern for a path. Loggers truncate objects at a lower depth."""

_EXACT_DEPTH: Final = 10
"""After a value that is nested more deeply, a field matches at any depth."""

_SHORT_ESCAPES: Final = dict(zip('"\\/\b\f\n\r\t', '"\\/bfnrt', strict=True))

_KEPT_IN_URLS: Final = ("", "!'()*", "/", "/:@", "!#$&'()*+,/:;=?@[]")
"""The punctuation that common encoders of parameters, paths and whole URLs leave as it is."""

_BARE_VALUE: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?|NaN|-?Infinity")
_INTEGER: Final = re.compile(r"-?[0-9]+")

_STRING: Final = r'"(?:[^"\\]|\\.)*"'


def _skipped(depth: int) -> str:
    """Return the pattern of any text with balanced brackets."""
    if not depth:
        return f'(?:{_STRING}|[^"])*'
    return rf'(?:{_STRING}|[^"{{}}\[\]]|[{{\[]{_skipped(depth - 1)}[}}\]])*'


_MEMBER: Final = rf'[{{](?:{_skipped(_EXACT_DEPTH)},)?\s*"'
"""From the start of an object to the start of any of its own keys."""

_COLON: Final = r'"\s*:\s*'


def encoded_word_pattern(word: str) -> str:
    """Return a case-insensitive pattern for a word with any of its characters encoded.

    JSON escapes and percent-encoding may be repeated, as in JSON within a string of JSON,
    or a URL within the query of another.
    """
    cases = ({char, char.lower(), char.upper(), char.title()} for char in word)
    return "(?i)" + "".join(
        "(?:" + "|".join([_any_form(chars, r"\\+"), *_url_forms(chars)]) + ")"
        for chars in cases
    )


def url_marks(word: str) -> str:
    """Return the characters of which a text has one if `word` is URL-encoded in it."""
    return "%+" if " " in word else "%"


def encoded_words(word: str) -> list[str]:
    """Return `word` and its usual encodings, for a search that takes no pattern and ignores case."""
    forms = [word, json.dumps(word, ensure_ascii=False)[1:-1]]
    # The encodings of a letter's two cases differ.
    for cased in (word, word.lower(), word.title(), word.upper()):
        if cased.lower() == word.lower():
            forms.append(json.dumps(cased)[1:-1])
            for encode in (quote, quote_plus):
                in_urls = [encode(_utf8(cased), kept) for kept in _KEPT_IN_URLS]
                forms += [*in_urls, quote(in_urls[0])]
    distinct: dict[str, str] = {}
    for form in forms:
        distinct.setdefault(form.lower(), form)
    return list(distinct.values())


def _url_forms(chars: set[str]) -> list[str]:
    """Return the patterns of the percent-encodings of some characters."""
    forms = [
        "".join(f"%(?:25)*{byte:02x}" for byte in _utf8(char))
        for char in sorted(chars)
        if len(char) == 1
    ]
    return [*forms, r"\+", "%(?:25)*2b"] if " " in chars else forms


def _utf8(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def documents_of(key: str) -> dict[str, list[str]]:
    """Return the attributes that can contain the field `key`, and its path in each."""
    path = path_of(key)
    return {".".join(path[:at]): path[at:] for at in range(1, len(path))}


def path_of(key: str) -> list[str]:
    return key.split(".", MAX_PATH_KEYS - 1)


def field_pattern(
    path: Sequence[str], tag: TagCondition, other_values: Iterable[str] = ()
) -> str:
    """Return the pattern of an object in which a field has a value that `tag` accepts.

    Each dot of a path may also be part of a key. `other_values` are further encodings of the value.
    """
    # The embedded store doubles a dollar sign at the start of a key.
    keys = (r"\$?" * key.startswith("$") + _string(key) for key in path)
    joined = f"(?:{_string('.')}|{_COLON}{_MEMBER})".join(keys)
    values = [f'"{_string(text)}"' for text in tag.strings]
    values += [*_bare_values(tag), *map(escape, other_values)]
    return rf"^\s*{_MEMBER}{joined}{_COLON}(?:{'|'.join(values)})\s*[,}}]"


def _bare_values(tag: TagCondition) -> list[str]:
    """Return the patterns of the numbers and booleans that `tag` accepts."""
    text = tag.text or ""
    literals = {text} if _BARE_VALUE.fullmatch(text) else set()
    for kind, value in tag.typed:
        # An integer above 64 bits has been rounded.
        is_rounded = isinstance(value, float) and _INTEGER.fullmatch(text)
        if kind is not str and not is_rounded:
            literals.add(attribute_text(value))
            if kind is float and float(value) == value:
                literals.add(repr(float(value)))
    return [escape(each) + _trailing_zeros(each) for each in sorted(literals)]


def _trailing_zeros(literal: str) -> str:
    if _INTEGER.fullmatch(literal):
        return r"(?:\.0+)?"
    return "0*" if _INTEGER.fullmatch(literal.replace(".", "")) else ""


def _string(text: str) -> str:
    """Return the pattern of the contents of a JSON string."""
    return "".join(_any_form({char}, r"\\", is_bare=char not in '"\\') for char in text)


def _any_form(chars: set[str], backslash: str, *, is_bare: bool = True) -> str:
    """Return the pattern of any of some characters, or of their escapes."""
    forms = []
    for char in sorted(each for each in chars if len(each) == 1):
        if is_bare:
            forms.append(escape(char))
        units = re.findall("....", char.encode("utf-16-be", "surrogatepass").hex())
        forms.append("".join(f"{backslash}u(?i:{unit})" for unit in units))
        if letter := _SHORT_ESCAPES.get(char):
            forms.append(f"{backslash}(?-i:{escape(letter)})")
    return f"(?:{'|'.join(forms)})"
