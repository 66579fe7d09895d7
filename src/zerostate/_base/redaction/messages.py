"""Masking of secrets in the messages that the stack quotes, in linear time."""

import re
from typing import Final

from zerostate._base.redaction.message_assignments import MessageScanner
from zerostate._base.redaction.preconditions import contains_any
from zerostate._base.redaction.secret_names import MASK, REDACTED
from zerostate._base.redaction.secret_patterns import (
    SECRET_PATTERNS,
    fold,
    may_hold_secret,
)

_USER_INFO: Final = re.compile(r"(?<=://)[^\s/]+(?=([@…]))")
"""The user and password of a URL. If an ellipsis ends the authority, the @ may be cut off."""

_HOST: Final = r"(?:[\w.-]++|\[[0-9a-fA-F:.]*+\]?)"
_TRUNCATED_ADDRESSES: Final = re.compile(
    # The first address has a dot or a port. With a plain name, it could be a user and the
    # start of a password, so a second port must follow.
    r"(?=[\w-]*+[.\[]|[A-Za-z_]*+[0-9-][\w-]*+:|[^,:]*+:[^,]*+,[^,:]*+:)"
    rf"(?:{_HOST}(?::[0-9]{{2,5}})?,)+(?:{_HOST}(?::[0-9]{{0,5}})?)?"
)


def without_secrets(text: str) -> str:
    """Mask the credentials in `text`, even if its end was replaced with an ellipsis.

    Call this before omitting the start or the middle of a string, because that can separate
    a secret from the name that identifies it.
    """
    if "://" in text:
        text = _USER_INFO.sub(_without_user_info, text)
    if not may_hold_secret(text):
        return text
    folded = fold(text)
    for pattern in SECRET_PATTERNS:
        if contains_any(folded, pattern.triggers):
            text = pattern.redact(text, folded, MASK, MessageScanner)
            folded = fold(text)
    return text


def _without_user_info(match: re.Match[str]) -> str:
    if match[1] == "@":
        return MASK
    # A password may contain an @, so the text after one is not necessarily a host.
    user_info, _, hosts = match[0].rpartition("@")
    if user_info.endswith((MASK, REDACTED)) or _TRUNCATED_ADDRESSES.fullmatch(hosts):
        return f"{MASK}@{hosts}" if user_info else hosts
    return MASK
