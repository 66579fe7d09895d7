"""The table of known secret formats.

`may_hold_secret` is a cheap prefilter that clears most strings with a few substring
searches. Each pattern then checks its trigger words before its regular expression runs.
Quantifiers are possessive where possible, to limit backtracking.
"""

import base64
import binascii
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from typing import Final

from zerostate._base.redaction.assignments import (
    Scanner,
    assignment_pattern,
)
from zerostate._base.redaction.database_addresses import DATABASE_PASSWORD
from zerostate._base.redaction.lists import find_named_items, find_program_passwords
from zerostate._base.redaction.preconditions import (
    may_hold_chat_address,
    may_hold_database_address,
    may_hold_short_option,
    may_hold_token,
)
from zerostate._base.redaction.prefixed_tokens import PREFIXED_TOKEN
from zerostate._base.redaction.secret_names import (
    NAMES,
    OPTION,
    PARAMETER_NAMES,
    PLACEHOLDER,
    PLURAL_NAMES,
    QUOTE,
    REDACTED,
    SHORT_NAMES,
    VERDICT,
    is_placeholder,
)
from zerostate._base.redaction.secret_values import PASSWORD, TOKEN, TOKEN_CHARACTER
from zerostate._base.redaction.sql import PASSWORD_CLAUSE, find_inserted_secrets

_Replacement = Callable[[str, re.Match[str]], str]
"""A function from the marker and a match to the text that replaces the match."""

_Finder = Callable[[str, str], Iterable[tuple[int, int]]]
"""A function from a text and its lower case to the ascending ranges of its secrets."""

_ASCII_LOWER: Final = {upper: upper + 32 for upper in range(ord("A"), ord("Z") + 1)}


@dataclass(frozen=True, slots=True)
class SecretPattern:
    name: str
    """Name under which redactions are counted."""

    triggers: tuple[str, ...]
    """Lower-case substrings, at least one of which occurs in every match."""

    source: str

    replacement: _Replacement | None
    """None if `source` is an `assignment_pattern`, which runs on lower-cased text
    because case-insensitive matching is about ten times slower.
    """

    precondition: Callable[[str], bool] | None = None
    """A quick check for a pattern whose triggers are common, or empty."""

    @property
    def pattern(self) -> re.Pattern[str]:
        return _compiled(self.source)

    def redact(
        self,
        text: str,
        folded: str,
        marker: str = REDACTED,
        scanner: type[Scanner] = Scanner,
    ) -> str:
        """Return `text` with all matches replaced. `folded` is ``fold(text)``."""
        if self.precondition is not None and not self.precondition(text):
            return text
        if self.replacement is not None:
            return self.pattern.sub(partial(self.replacement, marker), text)
        is_header = self.name == "header"
        return scanner(text, folded, to_line_end=is_header).redact(self.pattern)


@dataclass(frozen=True, slots=True)
class SecretSearch:
    """Like `SecretPattern`, for a format that no single regular expression describes."""

    name: str
    triggers: tuple[str, ...]
    find: _Finder

    def redact(
        self,
        text: str,
        folded: str,
        marker: str = REDACTED,
        _scanner: type[Scanner] = Scanner,
    ) -> str:
        parts, copied = [], 0
        for start, end in self.find(text, folded):
            if start >= copied:
                parts += [text[copied:start], marker]
                copied = end
        return "".join([*parts, text[copied:]])


@cache
def _compiled(source: str) -> re.Pattern[str]:
    """Compile a pattern on its first use, because most programs need few of them."""
    return re.compile(source, re.ASCII)


def fold(text: str) -> str:
    """Return `text` in lower case, preserving character offsets."""
    folded = text.lower()
    # Some non-ASCII capitals lower-case to two characters.
    return folded if len(folded) == len(text) else text.translate(_ASCII_LOWER)


def may_hold_secret(text: str) -> bool:  # noqa: PLR0911  # checks are ordered by cost
    """Return False if no pattern can match `text`; True means that a full scan is needed."""
    if find_mark(text) is None:
        return False
    if may_hold_token(text):
        return True
    if text.isalnum():
        return False  # an id: all other patterns need punctuation or a space
    if "eyJ" in text or ("@" in text and "://" in text):
        return True
    if "\\" in text and ("\\u00" in text or "\\/" in text):
        return True  # JSON escapes can hide any of the other marks
    if ("@" in text or "…" in text) and may_hold_database_address(text):
        return True
    if "/" in text and may_hold_chat_address(text):
        return True
    folded = text.lower()
    if "b" in folded and ("bearer" in folded or "basic" in folded):
        return True
    if "identified" in folded or ("-" in text and may_hold_short_option(text)):
        return True
    has_operator = "=" in text or ":" in text or "%3" in text or "--" in text
    is_delimited = has_operator or "'" in text or '"' in text or "</" in text
    return is_delimited and _has_secret_name(folded)


def _has_secret_name(folded: str) -> bool:
    return (
        "secret" in folded
        or "credential" in folded
        or "auth" in folded
        or ("p" in folded and ("pass" in folded or "phrase" in folded))
        or ("k" in folded and ("key" in folded or "token" in folded))
        or ("k" in folded and "cookie" in folded)
        or ("w" in folded and ("pwd" in folded or "jwt" in folded))
        or ("g" in folded and ("sig" in folded or "string" in folded))
        or ("m" in folded and ("mnemonic" in folded or "saml" in folded))
        or "jsessionid" in folded
        or "phpsessid" in folded
    )


find_mark: Final = re.compile(
    r"-|_| |\t|%|=|:|~|,|<|I|J|B(?<=/B)|E(?<=/E)|T(?<=/T)|k(?<=ok)"
    r"|@[(/]|G\.|CAES|zsinvite"
).search
"""Searches for something that every secret pattern requires: punctuation, a space, the I of
``AKIA``, ``ASIA`` and ``AIza``, the J of ``eyJ``, or a part of an address or a prefix that has
none of these. Most names and paths have none. For speed, each alternative starts with a rare literal.
"""


def _entire_match(marker: str, _: re.Match[str]) -> str:
    return marker


def _after_context(marker: str, match: re.Match[str]) -> str:
    return match[match.lastindex or 1] + marker


def _without_credentials(marker: str, match: re.Match[str]) -> str:
    # "Basic" is an ordinary word unless it is followed by an encoded user:password.
    encoded = match[2].rstrip("=")
    try:
        decoded = base64.b64decode(encoded + "=" * (-len(encoded) % 4))
    except binascii.Error:
        return match[0]
    return match[1] + marker if b":" in decoded else match[0]


def _find_elements(text: str, folded: str) -> Iterator[tuple[int, int]]:
    for match in _compiled(_XML_ELEMENT).finditer(folded):
        start, end = match.span(match.lastindex or 0)
        if not is_placeholder(text[start:end].strip()):
            yield start, end


def _secret_pattern(
    name: str,
    triggers: str,
    pattern: str,
    replacement: _Replacement | None = _entire_match,
    precondition: Callable[[str], bool] | None = None,
) -> SecretPattern:
    words = tuple(triggers.split("|"))
    return SecretPattern(name, words, pattern, replacement, precondition)


_COLON: Final = rf"{QUOTE} ?: ?"
_QUERY_NAMES: Final = (
    r"(?:(?<=[?&])|\A(?=\S{12,}+\Z))(?:sig|key|auth)"
    r"|(?<![\w.-])(?:sig|key|auth)(?==[^\s&]{8,256}+&\w{1,64}+=)"
)
"""Names that are secrets only in a query.

A query may lack its ``?``, as in the attribute ``url.query``. It must then be the entire string,
or have a further parameter.
"""

_ESCAPED_SIGNATURE: Final = r"sig(?:(?<=&amp;sig)|(?<=\\u0026sig)|(?<=%26sig))"
"""The secret of a workflow of Teams, in HTML, in JSON or inside another URL."""

_XML_ELEMENT: Final = (
    rf"<[\w:.-]{{0,64}}?(?:{NAMES}|token|authorization)(?: [^<>]{{0,512}}+(?<!/))?>"
    r"(?:<!\[cdata\[([^<]+?)\]\]>"
    rf"|([^<]++))</[\w:.-]{{0,64}}?(?:{NAMES}|token|authorization)>"
)

_PRIVATE_KEY: Final = _secret_pattern(
    "private_key",
    "private key",
    r"(?s:-----BEGIN [A-Z0-9 ]{0,40}PRIVATE KEY[A-Z ]{0,10}-----.*?"
    r"(?:(-----END [A-Z0-9 ]{0,40}PRIVATE KEY[A-Z ]{0,10}-----)|\Z))",
)

_JSON_ARGUMENT: Final = rf'"{OPTION}"\s*+,\s*+"((?!-)(?:\\.|[^"\\])+)"'
"""An option in a JSON array. The group has the secret argument."""

_CHAT_PATHS: Final = (
    r"/bot[0-9]{5,16}(?::|%3[Aa])",  # Telegram
    r"/services/T[A-Z0-9]{2,16}/B[A-Z0-9]{2,16}/",  # Slack
    r"/triggers/[ET][A-Z0-9]{2,16}/[0-9]{6,20}/",
    r"/workflows/[ET][A-Z0-9]{2,16}/A[A-Z0-9]{2,16}/[0-9]{6,20}/",
    r"/api/(?:v[0-9]{1,2}/)?webhooks/[0-9]{17,20}/",  # Discord
    r"/IncomingWebhook/(?=[\w-]{32}|[\w-]{1,32}…)",  # the connectors of Teams
    r"/hooks/(?=[a-z0-9]{26}(?![\w-])|[a-z]{0,25}[0-9][a-z0-9]{0,25}…)",  # Mattermost
    r"/hooks/[A-Za-z0-9]{17,24}/(?=[A-Za-z0-9]{48}|\w{1,48}…)",  # Rocket.Chat
    # Anybody who knows a topic of the public server can read it.
    r"(?:://| )ntfy\.sh/(?!(?:v1|docs|app|file|static)(?![\w-]))",
)
"""What precedes the secret in the URL of a chat. Some clients omit the host."""

SECRET_PATTERNS: Final[tuple[SecretPattern | SecretSearch, ...]] = (
    _PRIVATE_KEY,
    _secret_pattern(
        "header",
        "authorization|cookie",
        assignment_pattern("authorization|cookie"),
        None,
    ),
    _secret_pattern(
        "jwt",
        "eyj",
        # The first part is bounded, because a string may contain many "eyJ" prefixes.
        # If the header is longer, the payload matches instead.
        r"eyJ[A-Za-z0-9_-]{8,1024}+\.[A-Za-z0-9_-]{4,}+(?:\.[A-Za-z0-9_-]*+)?+",
    ),
    _secret_pattern("aws_key", "akia|asia", r"(?:AKIA|ASIA)[A-Z0-9]{16,}+"),
    _secret_pattern(
        "github_token",
        "ghp_|gho_|ghu_|ghs_|ghr_|github_pat_",
        r"gh[pousr]_[A-Za-z0-9]{20,}+|github_pat_[A-Za-z0-9_]{20,}+",
    ),
    _secret_pattern(
        "service_token",
        "glpat-|xox|k_live_|k_test_|aiza|sk-",
        r"glpat-[A-Za-z0-9_-]{16,}+|xox[abeoprs]-[A-Za-z0-9-]{8,}+"
        r"|[srp]k_(?:live|test)_[A-Za-z0-9]{12,}+|AIza[A-Za-z0-9_-]{35,}+"
        r"|(?<![A-Za-z0-9])sk-(?=[A-Za-z_-]{0,256}+[0-9])[A-Za-z0-9_-]{20,}+",
    ),
    _secret_pattern(
        "truncated_token",
        "…",
        r"\b(?:AKIA|ASIA|AIza|gh[pousr]_|github_pat_|glpat-|xox[abeoprs]-|sk-"
        r"|[srp]k_(?:live|test)_)[\w-]{1,64}+(?=…)",
    ),
    _secret_pattern(
        "chat_token",
        "/",
        rf"({'|'.join(_CHAT_PATHS)})(?:(?<=Webhook/)[\w/-]++|[\w-]++)",
        _after_context,
        may_hold_chat_address,
    ),
    _secret_pattern(
        "bearer",
        "bearer",
        # A plain word after "bearer" is prose, unless it is longer than words are.
        r"([Bb][Ee][Aa][Rr][Ee][Rr](?:[ \t]|%20){1,4}+)"
        rf"(?:{TOKEN}|"
        r"(?![A-Za-z]?[a-z]{0,18}+\.?(?![A-Za-z0-9._~+/=-]))[A-Za-z0-9._~+/=-]{8,}+)",
        _after_context,
    ),
    _secret_pattern(
        "basic",
        "basic",
        r"([Bb][Aa][Ss][Ii][Cc](?:[ \t]|%20){1,4}+)([A-Za-z0-9+/]{8,}+={0,2}+)",
        _without_credentials,
    ),
    _secret_pattern(
        "invalid_header",
        "'basic ",
        # HTTP clients quote an invalid header's value, which need not be valid Base64.
        rf"(value:? b?'Basic ){TOKEN_CHARACTER}++",
        _after_context,
    ),
    _secret_pattern(
        "quoted_argument",
        "--",
        # The separator of a command's arguments takes the place of the operator.
        rf"(?P<name>{OPTION})(?P<quote>{QUOTE})?(?P<gap>)"
        rf"(?P<operator>(?(quote), ?| ))(?=b?{QUOTE}(?(quote)(?!-)))",
        None,
    ),
    _secret_pattern(
        "argument", "--", rf"({OPTION} )(?:{PASSWORD}|{TOKEN})", _after_context
    ),
    _secret_pattern(
        "assignment",
        "pass|pwd|credential|mnemonic|phrase|key|secret",
        assignment_pattern(NAMES),
        None,
    ),
    _secret_pattern("sql_password", "pass|identified", PASSWORD_CLAUSE, None),
    SecretSearch("inserted_value", ("value",), find_inserted_secrets),
    SecretSearch("program_option", (" -", "\t-", "'-", '"-'), find_program_passwords),
    SecretSearch("named_item", ("',", '",'), find_named_items),
    SecretSearch("xml_element", ("</",), _find_elements),
    # These two cover JSON inside other text, and Python's repr.
    _secret_pattern(
        "quoted_name",
        "pass|keys",
        assignment_pattern(
            rf"(?:{PLURAL_NAMES})(?={_COLON}\[?{QUOTE})"
            rf"|(?<=[\"']){SHORT_NAMES}(?={_COLON}{QUOTE}(?!(?:{VERDICT}){QUOTE}))"
        ),
        None,
    ),
    _secret_pattern(
        "name_value_pair",
        "value\"|value'|value\\",
        assignment_pattern(
            rf"(?:name|key){_COLON}{QUOTE}(?:[\w.-]{{0,64}}[_.-])?"
            rf"(?:{NAMES}|authorization){QUOTE}, ?{QUOTE}value(?={_COLON}{QUOTE})"
        ),
        None,
    ),
    _secret_pattern(
        "token",
        "token|sig|key|string|auth|sess|saml",
        # "unexpected token: x" is prose; "token=x" and '"token": x' are not.
        assignment_pattern(
            f"token|{_QUERY_NAMES}|{_ESCAPED_SIGNATURE}|{PARAMETER_NAMES}",
            needs_quote_for_colon=True,
        ),
        None,
    ),
    _secret_pattern(
        "labelled_token",
        "token:| key:",
        rf"((?i:token|(?:api|secret) key): ?[\"'\[]?){TOKEN}",
        _after_context,
    ),
    _secret_pattern(
        "url_password",
        "://",
        rf"(://[^\s/:@?#\"']*+:)(?!(?:{PLACEHOLDER})@)[^\s/\"'<>]+(?=@)",
        _after_context,
    ),
    # The remaining patterns find only what no name or scheme has identified as a secret.
    _secret_pattern(
        "database_password",
        "@|…",
        DATABASE_PASSWORD,
        _after_context,
        may_hold_database_address,
    ),
    _secret_pattern("prefixed_token", "", PREFIXED_TOKEN, precondition=may_hold_token),
)
"""All built-in patterns, in matching order: those with the longest matches first."""


def secrets_across_values(document: str) -> list[tuple[int, int]]:
    """Return the ranges of a JSON document that other strings of it identify as secret.

    Each range extends beyond the strings that it covers.
    """
    keys = [m.span() for m in _PRIVATE_KEY.pattern.finditer(document) if m[1]]
    folded = fold(document)
    arguments = _compiled(_JSON_ARGUMENT).finditer(document)
    items = (
        *(match.span(1) for match in arguments if not is_placeholder(match[1])),
        *find_program_passwords(document, folded),
        *find_named_items(document, folded),
    )
    return keys + [
        (start, end + 1) for start, end in items if _is_item(document, start, end)
    ]


def _is_item(document: str, start: int, end: int) -> bool:
    """Return whether a range ends a string of one word, or is an entire string."""
    opening = document.rfind('"', 0, start)
    is_alone = " " not in document[opening:start] and document[opening - 1] != "\\"
    return is_alone and document.startswith('"', end)
