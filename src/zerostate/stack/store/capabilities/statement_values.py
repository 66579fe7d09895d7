"""The vectorised removal of values from statements, so that Python reads few distinct ones.

It changes neither the label nor the fingerprint of SQL, whatever the dialect.
"""

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.trace_analysis.reading.statements.masking import NUMBER
from zerostate.trace_analysis.reading.statements.statement import MAX_SQL_CHARS

_OPEN_STRING: Final = r"'(?:[^'\\]|\\[^'])*"
_WORDS: Final = r"[\w .,:=%?]*"
_PLAIN_TOKENS: Final = (
    r"""[^'"`\[$/#-]""",
    rf"{_OPEN_STRING}'",
    rf'"{_WORDS}"|`{_WORDS}`',
    rf"\[{_WORDS}\][ .,:;)\n]",
    r"\$[0-9]|[/-][\w (>]",
    rf"-- {_WORDS}\n",
    rf"/\*{_WORDS}(?:'[^'*\\]*'{_WORDS})*\*/",
)
_PLAIN: Final = rf"^(?:{'|'.join(_PLAIN_TOKENS)})*(?:{_OPEN_STRING}|\[{_WORDS}\])?$"
"""A statement in which all dialects pair the single quotes in the same way."""

_AMBIGUOUS: Final = r"\b[nN]?[qQ]'"
"""The start of a string of Oracle, which can contain single quotes."""

_NUMBER: Final = rf"([ =(,:]){NUMBER}"


def without_values(statements: pa.Array) -> pa.Array:
    """Replace the strings and numbers that can be recognised without knowing the database."""
    statements = pc.utf8_slice_codeunits(statements, 0, MAX_SQL_CHARS)
    is_plain = pc.and_not(
        pc.match_substring_regex(statements, _PLAIN),
        pc.match_substring_regex(statements, _AMBIGUOUS),
    )
    masked = pc.replace_substring_regex(statements, r"(?:'[^']*'?)+", "?")
    statements = pc.if_else(is_plain, masked, statements)
    return pc.replace_substring_regex(statements, _NUMBER, r"\1?")
