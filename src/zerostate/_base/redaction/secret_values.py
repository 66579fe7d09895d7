"""Patterns of the values that follow the name of a secret.

An ellipsis marks a truncation, which may have removed what distinguishes a secret from prose.
"""

from typing import Final

_WORD: Final = r"""[^\s"']*[^\s"'\\,;)\]}]"""
"""An unquoted value, without the punctuation that follows it."""

TOKEN_CHARACTER: Final = r"[A-Za-z0-9_.~+/=-]"  # noqa: S105  # a pattern

TOKEN: Final = rf"""(?x:
    (?= {TOKEN_CHARACTER}{{0,64}} [0-9] ) [A-Za-z0-9] {TOKEN_CHARACTER}{{11,}}
  | [A-Za-z]{{20}} {TOKEN_CHARACTER}*
  | {TOKEN_CHARACTER}{{1,64}} (?=…)
)"""
"""A value that is unlike prose because of its digits or its length, or that is truncated."""

PASSWORD: Final = rf"""(?xiu:
    (?! [a-z0-9]{{1,16}} [:-] )  # the start of a wrapped error, such as "x509:"
    (?= \S{{0,64}} (?: [a-z][0-9] | [0-9][a-z] | … ) ) (?=\w) {_WORD}
)"""
"""A word that mixes letters and digits, or that is truncated."""

_QUOTED: Final = r"""(?x:
    " (?: \\. | [^"\\\n] )* (?: " | \\?… )
  | ' (?: \\. | [^'\\\n] )* (?: ' | \\?… )
  | "[^"\n]*" | '[^'\n]*'  # The last backslash is not an escape.
  | \{ [^{}\n]* [}…]
)"""

PARAMETER_VALUE: Final = rf"{_QUOTED}+[^\s&;]*|(?i:(?:basic|bearer|token) )?[^\s&;]+"
"""The value in a URL or a connection string, including its quotes or ODBC's braces."""
