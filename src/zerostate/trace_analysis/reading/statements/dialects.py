"""The syntax of strings, quoted names and comments in the default mode of each database."""

import re
from enum import Enum, auto
from typing import Final, NamedTuple


class DoubleQuotes(Enum):
    """The meaning of text in double quotes."""

    NAME = auto()
    STRING = auto()
    EITHER = auto()


class Dialect(NamedTuple):
    """The ways in which a statement is scanned.

    Attributes:
        grammars: Patterns whose named groups are the kinds of tokens. A character is
            shown only if none of them finds it in a string or comment.
    """

    grammars: tuple[re.Pattern[str], ...]
    double_quotes: DoubleQuotes


def _grammar(**tokens: tuple[str, ...]) -> re.Pattern[str]:
    groups = (f"(?P<{kind}>{'|'.join(each)})" for kind, each in tokens.items())
    # The lookahead rejects most positions without trying every alternative.
    return re.compile(rf"""(?=['"`\[$/#-])(?:{"|".join(groups)})""", re.DOTALL)


# Every closing delimiter is optional. A truncated token therefore extends to the end of
# the text, and no character is scanned twice. Groups are not possessive, because
# Python before 3.11.5 mismatches those.
_STRING: Final = r"'(?:[^']++|'')*'?"
_ESCAPED_STRING: Final = r"'(?:[^'\\]++|''|\\.?)*'?"
_PREFIXED_STRING: Final = rf"(?<=\b[eE]){_ESCAPED_STRING}"
_DOLLAR_STRING: Final = r"(?<![\w$])(?P<tag>\$(?!\d)\w{0,63}+\$).*?(?:(?P=tag)|\Z)"
_ORACLE_STRING: Final = (
    r"(?:(?<=\b[qQ])|(?<=\b[nN][qQ]))'"
    r"(?:\[.*?\]'|\(.*?\)'|\{.*?\}'|<.*?>'|(?P<mark>[^\[({<]).*?(?P=mark)'|.*)"
)
_QUOTED: Final = r'"(?:[^"]++|"")*"?'
_ESCAPED_QUOTED: Final = r'"(?:[^"\\]++|""|\\.?)*"?'
_BACKTICKS: Final = r"`[^`]*+`?"
_BRACKETS: Final = r"\[(?:[^\]]++|\]\])*\]?"
_LINE_COMMENT: Final = r"--[^\r\n]*+"
_BLOCK_COMMENT: Final = r"/\*.*?(?:\*/|\Z)"
_COMMENT_START: Final = r"/\*"


def _mysql_grammar(hash_sign: str, string: str) -> re.Pattern[str]:
    return _grammar(
        string=(string,),
        quoted=(_ESCAPED_QUOTED,),
        name=(_BACKTICKS,),
        comment=(rf"(?:--(?!\S)|{hash_sign})[^\n]*+", _BLOCK_COMMENT),
    )


_POSTGRESQL: Final = _grammar(
    string=(_PREFIXED_STRING, _STRING, _DOLLAR_STRING),
    quoted=(_QUOTED,),
    comment=(_LINE_COMMENT,),
    nested_comment=(_COMMENT_START,),
)
_MYSQL: Final = _mysql_grammar("#", _ESCAPED_STRING)
_SQL_SERVER: Final = _grammar(
    string=(_STRING,),
    quoted=(_QUOTED,),
    name=(_BRACKETS,),
    comment=(_LINE_COMMENT,),
    nested_comment=(_COMMENT_START,),
)
_SQLITE: Final = _grammar(
    string=(_STRING,),
    quoted=(_QUOTED,),
    name=(_BACKTICKS, _BRACKETS),
    comment=(_LINE_COMMENT, _BLOCK_COMMENT),
)
_ORACLE: Final = _grammar(
    string=(_ORACLE_STRING, _STRING),
    quoted=(_QUOTED,),
    comment=(_LINE_COMMENT, _BLOCK_COMMENT),
)
_TEMPORARY_TABLE: Final = r"(?i:(?<=FROM |JOIN |INTO )|(?<=TABLE )|(?<=UPDATE ))##?\w"
_POSSIBLY_MYSQL: Final = _mysql_grammar(
    hash_sign=rf"(?!{_TEMPORARY_TABLE})(?<!#)#(?!>|- )",
    string=rf"(?i:(?<=\bESCAPE ))'\\'(?!')|{_ESCAPED_STRING}",
)
"""MySQL, except for the temporary tables, JSON operators and ESCAPE clause of the others."""

UNKNOWN: Final = Dialect(
    (_POSTGRESQL, _POSSIBLY_MYSQL, _SQL_SERVER), DoubleQuotes.EITHER
)

DIALECTS: Final = {
    "postgresql": Dialect((_POSTGRESQL,), DoubleQuotes.NAME),
    "mysql": Dialect((_MYSQL,), DoubleQuotes.STRING),
    "sql_server": Dialect((_SQL_SERVER,), DoubleQuotes.NAME),
    "sqlite": Dialect((_SQLITE,), DoubleQuotes.EITHER),
    "oracle": Dialect((_ORACLE,), DoubleQuotes.NAME),
}
"""The dialects, by their names in `conventions.SQL_DIALECTS`."""
