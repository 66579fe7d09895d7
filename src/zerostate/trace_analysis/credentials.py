"""The masking of credentials in the URLs and connection strings that errors tend to quote."""

import re
from typing import Final

from zerostate.trace_analysis.conventions import CONFIDENTIAL_WORDS

_NAME: Final = rf"(?:{CONFIDENTIAL_WORDS}|secret[._-]?key|[?&]key)"

_QUOTED: Final = r"""(?x:
    " (?: \\. | [^"\\\n] )* (?: " | \\?… )
  | ' (?: \\. | [^'\\\n] )* (?: ' | \\?… )
  | "[^"\n]*" | '[^'\n]*'  # The last backslash is no escape.
  | \{ [^{}\n]* [}…]
)"""
"""A value in quotes or in ODBC's braces, whose end may be cut off."""

_VALUE: Final = rf"(?:{_QUOTED}+[^\s&;]*|(?:(?:basic|bearer) )?[^\s&;]+)"

_PARAMETER: Final = re.compile(rf"({_NAME}=){_VALUE}", re.IGNORECASE)

_USER_INFO: Final = re.compile(r"(?<=://)[^\s/]+(?=[@…])")
"""The user and password of a URL. If an ellipsis ends the authority, the @ may be cut off."""


def without_secrets(text: str) -> str:
    """Mask the credentials in `text`, even if its end was replaced with an ellipsis.

    Call this before omitting the start or the middle of a string, because that can separate
    a secret from the name that identifies it.
    """
    return _PARAMETER.sub(r"\1REDACTED", _USER_INFO.sub("REDACTED", text))
