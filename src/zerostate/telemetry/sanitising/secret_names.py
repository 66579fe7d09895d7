"""Detection of secret key names, and of harmless values under such keys."""

import re
from collections.abc import Mapping
from typing import Final

REDACTED: Final = "[redacted]"

NAMES: Final = (
    r"(?:pass(?:word|wd|phrase)|pwd|credentials?|mnemonic|seed[_-]?phrase"
    r"|(?:api|access|auth|private|secret|signing|encryption|account)[_-]?key"
    r"|secret(?:[_-]?access[_-]?key)?)[0-9]{0,2}"
)
"""Pattern of the lower-case names of passwords and keys."""

PLACEHOLDER: Final = (
    r"(?:(?:Bearer|Basic|Token) )?+"
    r"(?:\[redacted\]|%(?:\(\w{1,64}\))?[sdrb]|\?\d{0,3}|\$\d{1,3}|\$[A-Z]+_[A-Z_]+"
    r"|[$#]\{[\w.]{1,64}\}|\$?\{\{ ?[\w.]{1,64} ?\}\}"
    r"|\{(?:\d?|[a-z_][a-z_.!()]{0,64}|[A-Z_]{1,64})\}"
    r"|<[A-Za-z_ -]{1,64}>|\*{3,64}|\.\.\.)"
)
"""Pattern of a bind parameter, a template variable or a value that is already masked."""

MIN_TOKEN_NUMBER: Final = 1000
"""Numbers below this under a ``*token`` key are treated as counts or positions."""

_CAMEL_CASE_BOUNDARY: Final = re.compile(r"(?<=[a-z0-9])(?=[A-Z])")
_NOT_ALNUM: Final = re.compile(r"[^a-z0-9]+")
_PASSWORD: Final = re.compile(r"pass|pwd", re.IGNORECASE)
_MODEL_TOKEN: Final = re.compile(
    r"(?:^|_)(?:to_(?:first|last)|per(?:_[a-z]+put)?|[be]os|pad|unk|sep|cls|mask)_token$"
)
_SUFFIX: Final = re.compile(
    rf"(?:{NAMES}|token|authorization|cookie|x-(?:amz|goog)-signature)$"
)
_SCHEMA_TYPES: Final = ("string", "integer", "number", "boolean", "array", "object")
_SCHEMA_KEYWORD: Final = re.compile(
    r"\$\w+|x-[\w-]+|type|title|description|format|pattern|default|examples?|enum|const"
    r"|(?:any|all|one)Of|items|required|nullable|deprecated|(?:read|write)Only"
    r"|(?:min|max|exclusive|content|unique)\w+|\w*[pP]roperties|propertyNames"
)

is_placeholder: Final = re.compile(rf"(?:{PLACEHOLDER})?", re.ASCII).fullmatch
"""Matcher for a placeholder or the empty string."""


def plain_name(key: str) -> str:
    """Normalise `key`: ``X-Api-Key`` and ``xApiKey`` both become ``x_api_key``."""
    return _NOT_ALNUM.sub("_", _CAMEL_CASE_BOUNDARY.sub("_", key).lower()).strip("_")


def is_model_token(key: str) -> bool:
    """Return whether `key` refers to a language model token, such as ``eos_token``."""
    return _MODEL_TOKEN.search(plain_name(key)) is not None


def is_secret_number(key: str, number: float) -> bool:
    """Return whether `number`, stored under the secret name `key`, could be a PIN or code."""
    if not isinstance(number, int):
        return _PASSWORD.search(key) is not None
    return abs(number) >= MIN_TOKEN_NUMBER or not key.lower().endswith("token")


def is_schema(value: object) -> bool:
    """Return whether `value` is a JSON Schema, which describes a secret but holds none."""
    if not isinstance(value, Mapping):
        return False
    keywords = ("$ref", "anyOf", "allOf", "oneOf", "description", "title")
    return (
        value.get("type") in _SCHEMA_TYPES
        or isinstance(value.get("type"), list | tuple)
        or any(keyword in value for keyword in keywords)
    ) and all(_SCHEMA_KEYWORD.fullmatch(str(key)) for key in value)


class SecretNames:
    """The built-in names of secrets and the configured `extra` ones."""

    def __init__(self, extra: tuple[str, ...] = ()) -> None:
        names = [NAMES, "token|jwt|authorization|cookie"]
        names += [re.escape(plain_name(name)) for name in extra]
        self._pattern: Final = re.compile(rf"(?:^|_)(?:{'|'.join(names)})[0-9]{{0,2}}$")

    def matches_attribute(self, key: str) -> bool:
        """Return whether the last words of `key` name a secret."""
        return bool(self._pattern.search(plain_name(key))) and not is_model_token(key)

    def matches_member(self, key: str) -> bool:
        """Return whether a JSON key names a secret; also matches suffixes, as in ``csrftoken``."""
        is_match = self._pattern.search(plain_name(key)) or _SUFFIX.search(key.lower())
        return bool(is_match) and not is_model_token(key)
