"""Detection of secret key names, and of harmless values under such keys."""

import re
from collections.abc import Mapping
from typing import Final

REDACTED: Final = "[redacted]"

MASK: Final = "REDACTED"
"""The replacement in the stack's messages. Receivers identify alerts by labels with it."""

QUOTE: Final = r"\\{0,7}+[\"']"
"""Pattern of a quote, which each level of embedding in a string escapes again."""

PASSWORD_NAMES: Final = "pass(?:word|wd|phrase)"  # noqa: S105  # a pattern
"""Names that end no other word, and so need no separator, as in ``PGPASSWORD``."""

NAMES: Final = (
    rf"(?:{PASSWORD_NAMES}(?:[_-]?(?:confirm(?:ation)?|repeat|again|new|old))?"
    r"|pwd|credentials?|mnemonic|seed[_-]?phrase"
    r"|(?:api|access|auth|private|secret|signing|encryption|account|subscription)[_-]?key"
    r"|secret(?:[_-]?access[_-]?key)?)[0-9]{0,2}"
)
"""Pattern of the lower-case names of passwords and keys."""

PARAMETER_NAMES: Final = (
    r"signature|session[._-]?key|connection[._-]?string|jsessionid|phpsessid|samlresponse"
    r"|(?:api|access|private|secret|signing)\.key"
)
"""Names of secrets in parameters and JSON, but not in prose or as keys of attributes."""

OPTION: Final = (
    r"--(?i:(?!no-|ask-)(?:[a-z]{1,16}-){0,3}(?:password|token|api-key|client-secret))"
)
"""Pattern of a command's option whose argument is a secret."""

PLURAL_NAMES: Final = r"pass(?:word|phrase)s|(?:api|private|secret)[_-]?keys"
"""Names under which strings are secrets, but numbers are counts."""

SHORT_NAMES: Final = (
    r"(?:(?:db|user|admin|auth|login|smtp|mail|ftp|ssh|redis|mysql|new|old)[_.-]?)?pass"
)
"""Entire names in which ``pass`` can mean a password, unlike in ``render_pass``."""

VERDICT: Final = r"true|false|yes|no|ok|pass(?:ed)?|fail(?:ed)?|\d+/\d+|[\d.]+%"
"""Pattern of the lower-case strings under ``pass`` that are test results."""

PAIR_NAME_KEYS: Final = ("name", "key", "Name", "Key")
PAIR_VALUE_KEYS: Final = ("value", "Value")

PLACEHOLDER: Final = (
    r"(?:(?:Bearer|Basic|Token) )?+"
    r"(?:\[redacted\]|REDACTED|%(?:\(\w{1,64}\))?[sdrb]|\?\d{0,3}|\$\d{1,3}|\$[A-Z]+_[A-Z_]+"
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
    rf"(?:{NAMES}|token|authorization|cookie|{PARAMETER_NAMES})$"
)
_PLURAL: Final = re.compile(rf"(?:^|_)(?:{PLURAL_NAMES})$")
_PASS: Final = re.compile(SHORT_NAMES)
_VERDICT: Final = re.compile(VERDICT, re.IGNORECASE)
_IDENTIFIER: Final = re.compile(r"[\w.-]{1,128}")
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


def is_ambiguous_name(key: str) -> bool:
    """Return whether `key` names a secret only if `is_secret_text` holds for its value."""
    name = plain_name(key)
    return bool(_PLURAL.search(name) or _PASS.fullmatch(name))


def is_secret_text(key: str, value: object) -> bool:
    """Return whether `value` is a secret, given that `key` is an ambiguous name."""
    if isinstance(value, str):
        return not (is_placeholder(value) or _VERDICT.fullmatch(value))
    if isinstance(value, Mapping) and not is_schema(value):
        value = list(value.values())
    return (
        isinstance(value, list | tuple)
        and key.lower().endswith(("words", "phrases", "keys"))
        and any(isinstance(item, str) and is_secret_text(key, item) for item in value)
    )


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
        self._pattern: Final = re.compile(
            rf"(?:(?:^|_)(?:{'|'.join(names)})|{PASSWORD_NAMES})[0-9]{{0,2}}$"
        )

    def matches_attribute(self, key: str) -> bool:
        """Return whether the last words of `key` name a secret."""
        return bool(self._pattern.search(plain_name(key))) and not is_model_token(key)

    def matches_pair(self, name: object) -> bool:
        """Return whether `name` is a secret's in ``{"name": ..., "value": ...}``."""
        return (
            isinstance(name, str)
            and _IDENTIFIER.fullmatch(name) is not None  # not a label in prose
            and self.matches_attribute(name)
        )

    def is_secret(self, key: str, value: object) -> bool:
        """Return whether all of `value` is a secret, given a secret or ambiguous `key`."""
        if is_ambiguous_name(key) and not self.matches_attribute(key):
            return is_secret_text(key, value)
        if isinstance(value, bool | None) or value in ("", MASK):
            return False
        if isinstance(value, int | float):
            return is_secret_number(key, value)
        return not is_schema(value)

    def matches_member(self, key: str) -> bool:
        """Return whether a JSON key names a secret; also matches suffixes, as in ``csrftoken``."""
        is_match = self._pattern.search(plain_name(key)) or _SUFFIX.search(key.lower())
        return bool(is_match) and not is_model_token(key)
