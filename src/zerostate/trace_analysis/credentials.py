"""The masking of credentials in the URLs and connection strings that errors tend to quote."""

import re
from typing import Final

from zerostate.trace_analysis.conventions import CONFIDENTIAL_WORDS

_PARAMETER: Final = re.compile(
    rf"""(?i)((?:{CONFIDENTIAL_WORDS}|[?&]key)=)(?:"[^"\n]*"|'[^'\n]*'|[^\s&;]+)"""
)

_USER_INFO: Final = re.compile(r"(?<=://)[^\s/]+(?=[@…])")
"""The user and password of a URL. If an ellipsis ends the authority, the @ may be cut off."""


def without_secrets(text: str) -> str:
    """Mask the credentials in `text`, even if its end was replaced with an ellipsis.

    Call this before omitting the start or the middle of a string, because that can separate
    a secret from the name that identifies it.
    """
    return _PARAMETER.sub(r"\1REDACTED", _USER_INFO.sub("REDACTED", text))
