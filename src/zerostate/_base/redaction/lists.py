"""Secrets that an earlier item of a list identifies: arguments of commands, and header pairs.

The list may be a shell command, JSON or Python's `repr`. Each function takes a text and its
lower case, and yields the start and the end of each secret.
"""

import re
from collections.abc import Iterator
from typing import Final

from zerostate._base.redaction.secret_names import (
    NAMES,
    QUOTE,
    SecretNames,
    is_placeholder,
)

_NEXT_ITEM: Final = rf"{QUOTE},\s{{0,64}}+b?{QUOTE}"
_QUOTED_VALUE: Final = r"""(?>(?:[^"'\\]++|\\++[^"'])+)"""

_OPTION: Final = (
    r"""-(?<=[\s"']-)(?P<option>[a-zA-Z]{0,5}u(?=[ "'\\])|[uUpa]|-user|-proxy-user)"""
    rf"(?P<gap>(?P<quoted>{_NEXT_ITEM}|[ =]?{QUOTE})|[ =]?)"
    rf"""(?!-)(?P<value>(?(quoted){_QUOTED_VALUE}|[^\s"'\\]++))"""
)
_PROGRAM: Final = (
    r"""(?:(?<![^\s"'(=:])|(?<=bin/))(?:(?P<user>curl)|(?P<a>redis-cli)"""
    r"|(?P<attached>(?:mysql|mariadb)-?(?:admin|dump|import)?)"
    r"|(?P<p>sshpass|mongo(?:sh|dump|restore)"
    rf"""|(?:docker|podman)(?: |{_NEXT_ITEM})login))(?=[\s"'\\])"""
)
_COMMAND_END: Final = r"""&&|[|;] |(?<=["'])\]|(?<!\\)\n(?! *["'])"""

_NAME_AND_VALUE: Final = (
    rf"(?:{NAMES}|token|authorization|cookie)(?={_NEXT_ITEM}(?P<value>{_QUOTED_VALUE}))"
)
_NAME: Final = r"""(?P<bracket>[(\[]\s*+b?\\*+)?["'](?P<name>[\w.-]++)\Z"""
_MAX_NAME_CHARS: Final = 128
_PAIR_END: Final = rf"{QUOTE}\s{{0,64}}+[)\]]"
_HEADER_NAME: Final = r"(?:proxy-)?authorization|(?:set-)?cookie|x-.+"
_WORD: Final = r"[A-Za-z_.-]{1,32}"

_NAMES: Final = SecretNames()


def find_program_passwords(text: str, _folded: str) -> Iterator[tuple[int, int]]:
    """Find the arguments of short options, which are passwords only for some programs."""
    first = re.search(_PROGRAM, text)
    if first is None:
        return
    program = None
    parts = re.compile(f"{_COMMAND_END}|{_PROGRAM}|{_OPTION}")
    for match in parts.finditer(text, first.start()):
        if match["option"] is None:
            program = match.lastgroup
        if match["option"] is None or program is None:
            continue
        start, end = match.span("value")
        option, value = match["option"], match["value"]
        if program == "user":
            is_secret = option.lower().endswith(("u", "user")) and ":" in value
            start += value.find(":") + 1
        elif program == "attached":
            is_secret = option == "p" and not match["gap"].strip("\"'\\")
        else:
            is_secret = option == program
        is_port = program != "user" and re.fullmatch(r"[\d:]{1,11}", value)
        if is_secret and not (is_port or is_placeholder(text[start:end])):
            yield start, end


def find_named_items(text: str, folded: str) -> Iterator[tuple[int, int]]:
    """Find the values of ``(name, value)`` pairs, and of headers in a flat list.

    A plain word is kept, because lists of names, such as columns, have the same form.
    """
    for match in re.finditer(_NAME_AND_VALUE, folded):
        start, end = match.span("value")
        before = text[max(0, match.end() - _MAX_NAME_CHARS) : match.end()]
        named, value = re.search(_NAME, before), text[start:end]
        if named is None or not _NAMES.matches_attribute(named["name"]):
            continue
        is_pair = named["bracket"] and re.compile(_PAIR_END).match(text, end)
        is_name = re.fullmatch(_WORD, value) or _NAMES.matches_pair(value)
        if (is_pair or re.fullmatch(_HEADER_NAME, named["name"].lower())) and not (
            is_name or is_placeholder(value)
        ):
            yield start, end
