"""Patterns of the passwords in database addresses that have no ``scheme://``.

Image digests, Git remotes and package specifiers also have the form ``a:b@c`` or ``a/b@c``, so
each pattern needs more than that. The only group of each is the text before the password.
"""

from typing import Final

from zerostate._base.redaction.secret_names import PLACEHOLDER

ORACLE_TOOLS: Final = ("sqlplus", "sqlldr", "expdp", "impdp", "rman")

_USER: Final = r"[\w.$#-]{1,64}+"
_NO_PLACEHOLDER: Final = rf"(?!(?:{PLACEHOLDER})[@…])"
_PASSWORD: Final = rf"""{_NO_PLACEHOLDER}[^\s"']{{1,128}}?"""
"""The length is limited, because every word before a colon or a slash can be a user."""

_PLAIN_PASSWORD: Final = rf"""{_NO_PLACEHOLDER}[^\s"'/:,]{{1,128}}?"""
_ORACLE_PASSWORD: Final = rf"""(?:\\?"[^"\n]{{1,128}}+"|{_PLAIN_PASSWORD})"""
_MIXES_LETTERS_AND_DIGITS: Final = r"(?=[^\s@]{0,64}?(?:[A-Za-z][0-9]|[0-9][A-Za-z]))"

_HOST: Final = r"(?!sha[0-9]{0,3}[:…])(?:[\w.-]{1,253}+|\[[0-9a-fA-F:]{2,39}+\])"
_PORT: Final = r":[0-9]{2,5}+(?![\w-])"
_GO_NETWORK: Final = r"(?:tcp[46]?|unix|cloudsql[\w-]{0,16}+)?\("

_SCHEME_WITH_USER: Final = r"(?i:mailto|sips?|xmpp|acct|ssh|git|npm):"

_GO_ADDRESS: Final = (
    rf"(?<![\w.$#-])({_USER}:)(?!//){_PASSWORD}(?=@(?:{_GO_NETWORK}|/\w|(?:tc?p?)?…))"
)
"""The DSN of Go's MySQL driver: ``user:password@tcp(host)/name`` or ``user:password@/name``."""

_HOST_ADDRESS: Final = (
    rf"(?<![\w.$#/:@-])(?!{_SCHEME_WITH_USER})({_USER}:)"
    rf"(?:{_PLAIN_PASSWORD}(?=@{_HOST}{_PORT}/\w)"
    rf"|{_MIXES_LETTERS_AND_DIGITS}{_PLAIN_PASSWORD}(?=@{_HOST}(?:{_PORT}|[:0-9]{{0,6}}…)))"
)
"""``user:password@host:port/name``. Without the name, the password must be unlike a word."""

_ORACLE_ADDRESS: Final = (
    rf"(?<![\w.$#/@-])({_USER}/){_ORACLE_PASSWORD}"
    rf"(?=@(?://|tcps?://|\((?i:description)|{_HOST}{_PORT}[/:][A-Za-z]))"
)
"""Easy Connect, as in ``user/password@host:port/service``, or a connect descriptor."""

_ORACLE_LOGON: Final = (
    r"((?:jdbc:oracle:[a-z0-9]{3,4}:"
    rf"|\b(?:{'|'.join(ORACLE_TOOLS)}) (?:-\w{{1,16}} ){{0,4}}(?:userid=|target )?['\"]?)"
    rf"{_USER}/){_ORACLE_PASSWORD}(?=@[^@\s]{{0,256}}+(?!@)|…)"
)
"""``user/password@alias`` after the prefix of JDBC or the name of a tool."""

DATABASE_PASSWORD: Final = (
    f"{_ORACLE_LOGON}|{_GO_ADDRESS}|{_HOST_ADDRESS}|{_ORACLE_ADDRESS}"
)

AFTER_PASSWORD: Final = rf"@(?:[(/…]|[\w.-]{{1,253}}+[(…]|tcps?://|{_HOST}:[0-9…])"
"""A part of every address, other than those of `_ORACLE_LOGON`."""
