"""The table of secrets in the syntax of RE2, which has no lookaround.

Each rule has a *mark*, by which the stack finds the few fields of a request that the rule
could change, and a *replacement* for the OpenTelemetry Collector, which cannot run the rule.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from zerostate._base.redaction.database_addresses import ORACLE_TOOLS
from zerostate._base.redaction.prefixed_tokens import PREFIXES
from zerostate._base.redaction.secret_names import (
    NAMES,
    PARAMETER_NAMES,
    PASSWORD_NAMES,
    PLURAL_NAMES,
)


class PortableRule(NamedTuple):
    mark: str
    """Matches in every protobuf field that the rule changes, including its tag and length.

    It must not be able to span many fields, so that a search takes linear time.
    """

    replacement: str = ""
    """Matches the common forms of the secret. Up to three groups precede it, and are kept."""


_QUOTE: Final = r"""\\*["']"""
_GAP: Final = r"(?:\s|\\+[nrt])"
_FIELD_END: Final = r"(?:\]|%5d)?"
_OPERATOR: Final = rf"{_FIELD_END}(?:{_QUOTE})?{_GAP}*(?:[=:]|%3[ad])"
_NEXT_ITEM: Final = rf"{_QUOTE},{_GAP}*b?{_QUOTE}"
_HEADERS: Final = "authorization|cookie"
_OPTION: Final = "--(?:[a-z]+-){0,3}(?:password|token|api-key|client-secret)"
_VALUE_NAMES: Final = f"(?:{NAMES}|token|{_HEADERS})"

_WORD_START: Final = r"[^A-Za-z0-9](?s:.)?"
"""The byte before a string is its length, which can be that of a letter."""

_ALL_NAMES: Final = (
    f"{NAMES}|{PLURAL_NAMES}|{PARAMETER_NAMES}|{_HEADERS}|pass|token|jwt"
)
_KEY: Final = "(?:{})[0-9]{{0,2}}[ _.:/\\])\"'-]{{0,3}}".format(
    _ALL_NAMES.replace("[_-]?", "[^a-z0-9]{0,2}")
)
"""The end of a key, whose words any punctuation may separate."""

_NESTED_KEY: Final = _KEY.replace("connection", r"(?:[^.]|[^b]\.)connection")
"""Spares ``db.connection_string``, which most calls to databases have, and whose text decides."""

# The first character rules out parameters, templates and values that are already masked.
_DOUBLE_QUOTED: Final = r'[^"\\%$?{\[](?:[^"\\]|\\[^"])*'
_SINGLE_QUOTED: Final = r"[^'%$?{\[](?:[^']|'')*"
_STRING: Final = rf"""(?:(b?\\*"){_DOUBLE_QUOTED}|([ben]?'){_SINGLE_QUOTED})"""
_UNQUOTED: Final = r"""[^\s"'\\%$?{\[(<:@=&;,)][^\s"'\\&;,)<]*"""
_TOKEN_REST: Final = r"[\w+/=.-]{20,}"  # noqa: S105  # a pattern

_PREFIXES: Final = "|".join(map(re.escape, dict.fromkeys(PREFIXES)))
_ORACLE: Final = "|".join(ORACLE_TOOLS)

SECRET_KEY: Final = (
    rf"(?i)(?:^|[^a-z0-9])(?:{NAMES}|jwt|{_HEADERS})$|{PASSWORD_NAMES}$"
    r"|^token$|(?:access|api|auth|bearer|csrf|id|refresh|session)[_.-]?token$"
)
"""The keys whose entire value the Collector masks. It cannot spare the counts of tokens."""

STRUCTURE_MARKS: Final = (
    # The key of an attribute, or an item before another one in an array.
    rf"(?i){_NESTED_KEY}[\x0a\x12]",
    r"\x05[vV]alue\x12",
    rf"(?i){_KEY}{_QUOTE}{_GAP}*:",
    # Escapes, colour codes and truncation can hide any other mark.
    r"\\u00[2-7][0-9a-fA-F]|\\/[\w\\]|\x1b\[[0-9;:]*[mK]|…",
)
"""The marks of secrets that are identified by the structure around them."""

PORTABLE_RULES: Final[Mapping[str, PortableRule]] = {
    "private_key": PortableRule(
        "PRIVATE KEY",
        r"(?s)-----BEGIN [A-Z0-9 ]*PRIVATE KEY.*?(?:-----END [A-Z0-9 ]*-----|$)",
    ),
    "header": PortableRule(
        rf"(?i)(?:{_HEADERS}){_OPERATOR}",
        rf"""(?i)((?:{_HEADERS})(?:{_QUOTE} ?[:=] ?\[?b?{_QUOTE}|[:=] ?))[^\s"'\\\[][^\r\n"'\\]*""",
    ),
    "jwt": PortableRule(r"eyJ[\w-]{8}", r"eyJ[\w-]{8,}\.[\w-]{4,}(?:\.[\w-]*)?"),
    "aws_key": PortableRule("A[KS]IA[A-Z0-9]{4}", "A[KS]IA[A-Z0-9]{16,}"),
    "github_token": PortableRule(
        "gh[pousr]_|github_pat_", r"gh[pousr]_[A-Za-z0-9]{20,}|github_pat_\w{20,}"
    ),
    "service_token": PortableRule(
        rf"glpat-|xox[abeoprs]-|k_live_|k_test_|AIza|{_WORD_START}sk-",
        r"glpat-[\w-]{16,}|xox[abeoprs]-[\w-]{8,}|[srp]k_(?:live|test)_\w{12,}"
        r"|AIza[\w-]{35,}|\bsk-[\w-]{20,}",
    ),
    "truncated_token": PortableRule("…"),
    "chat_token": PortableRule(
        r"/bot[0-9]{5}|s/[ET][A-Z0-9]{2}|hooks/[A-Za-z0-9]{17}|Webhook/|ntfy\.sh/",
        r"(/bot[0-9]{5,16}:|/services/T[A-Z0-9]+/B[A-Z0-9]+/|/webhooks/[0-9]{17,20}/"
        r"|/IncomingWebhook/)[\w/-]+",
    ),
    "bearer": PortableRule(
        r"(?i)bearer[ \t%\\]", r"(?i)(bearer )(?:[\w.~+/=-]*[0-9][\w.~+/=-]*|\w{20,})"
    ),
    "basic": PortableRule(r"(?i)basic[ \t%\\]"),
    "invalid_header": PortableRule("'Basic "),
    "quoted_argument": PortableRule(
        rf"(?i)-(?:password|token|api-key|client-secret)(?: |{_QUOTE})",
        rf"({_OPTION}(?:{_QUOTE},)? ?){_STRING}",
    ),
    "argument": PortableRule(
        "(?i)-(?:password|token|api-key|client-secret) ",
        rf"({_OPTION} ){_UNQUOTED}",
    ),
    "assignment": PortableRule(
        rf"(?i)(?:{NAMES}){_OPERATOR}",
        rf"(?i)((?:{NAMES}|token){_FIELD_END}(?:{_QUOTE})? ?(?:=>|=|:) ?){_STRING}",
    ),
    "sql_password": PortableRule(
        rf"(?i){PASSWORD_NAMES}(?: for |{_GAP}+[en]?{_QUOTE})|identified{_GAP}+(?:by|with)",
        rf"(?i)({PASSWORD_NAMES}\s+|identified\s+(?:with \S+\s+)?by\s+){_STRING}",
    ),
    "inserted_value": PortableRule(
        rf"(?i){_KEY}[^()\x00-\x08\x0e-\x1f]*\){_GAP}*value",
        # Without positions, all values from the first string are masked.
        rf"(?is)(into\s[^()]+\((?:[^()]*\W)?{_VALUE_NAMES}(?:\W[^()]*)?\)\s*values\s*\([^']*)'.*'",
    ),
    "program_option": PortableRule(
        r"""(?:[\s"']|\n(?s:.))-(?:[uUpa]|[a-zA-Z]{1,5}u[ "'\\\n]|-user|-proxy-user)""",
        r"""(curl\s(?:[^\n]|\\\n)*?(?:-u|--user)[ =]["']?[^\s:]*:"""
        r"""|(?:^|\s)mysql(?:dump)?\s(?:[^\n]*?\s)?-p["']?|sshpass -p ["']?)[^\s"']+""",
    ),
    "named_item": PortableRule(
        rf"(?i)(?:(?:[(\[]{_GAP}*b?{_QUOTE}|x-)[\w.-]*{_VALUE_NAMES}|{_HEADERS}){_NEXT_ITEM}",
        rf"""(?i)([(\[]b?{_QUOTE}(?:{_HEADERS}|x-api-key){_QUOTE}, ?){_STRING}""",
    ),
    "xml_element": PortableRule(
        rf"(?i)</[\w:.-]*{_VALUE_NAMES}>",
        rf"(?i)(<[\w:.-]*{_VALUE_NAMES}(?: [^<>]*)?>)[^<]+(?P<after></)",
    ),
    "quoted_name": PortableRule(rf"(?i)(?:{PLURAL_NAMES}|pass){_QUOTE} ?:"),
    "name_value_pair": PortableRule(
        rf"(?i):{_GAP}*{_QUOTE}[\w.-]*{_KEY}{_QUOTE}",
        rf"(?i)({_VALUE_NAMES}{_QUOTE}, ?{_QUOTE}value{_QUOTE}: ?){_STRING}",
    ),
    "token": PortableRule(
        rf"(?i)(?:token|{PARAMETER_NAMES}|(?:[?&;]|%26|u0026)(?:sig|key|auth)){_OPERATOR}"
        r"|(?:sig|key|auth)(?:=|%3d)",
        rf"(?i)((?:{NAMES}|token|{PARAMETER_NAMES}|[?&](?:sig|key|auth)){_FIELD_END}=){_UNQUOTED}",
    ),
    "labelled_token": PortableRule("(?i)(?:token|(?:api|secret) key):"),
    "url_password": PortableRule(
        r"""://[^\s/:@?#"']*:[^\s/"'<>]+@""",
        r"""(://[^\s/:@?#"']*:)[^\s/"'<>]+(?P<after>@)""",
    ),
    "database_password": PortableRule(
        r"[!-~]@(?:(?:tcp[46]?|unix|cloudsql[\w-]*)?\(|/[\w/]|\[[\w:]+\]|[\w.-]+:[0-9/])"
        rf"|jdbc:oracle:|(?:{_ORACLE}) ",
        r"""(\b[\w.-]+:)[^\s"'/:]+(?P<after>@tcp\()""",
    ),
    "prefixed_token": PortableRule(
        f"{_PREFIXES}|zsinvite1|[0-9](?::AA|Q~)",
        rf"\b(?:{_PREFIXES}|zsinvite1)[a-z]*[0-9A-Z]{_TOKEN_REST}",
    ),
}
"""The portable form of each row of `SECRET_PATTERNS`, by its name."""
