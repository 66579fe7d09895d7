"""Escaping of control and invisible characters for terminals, logs and errors."""

import logging
import re
import unicodedata
from typing import Final, final

from typing_extensions import override

COLOUR_CODE: Final = re.compile(r"\x1b\[[0-9;:]*[mK]")
"""A terminal's sequence that sets a colour or a style, or that clears the line."""

_JOINERS: Final = "\u200c\u200d"
"""Zero-width joiners, which are legitimate in some scripts and in emoji."""


def escape(text: str, *, keep: str = "") -> str:
    """Escape the unprintable characters in `text`, except those in `keep`.

    This covers terminal controls, line breaks and bidirectional controls. Idempotent.
    """
    if text.isprintable():
        return text
    allowed = _JOINERS + keep
    return "".join(
        char if char.isprintable() or char in allowed else ascii(char)[1:-1]
        for char in text
    )


def is_invisible(char: str) -> bool:
    """Return whether `char` renders as nothing or is indistinguishable from a space."""
    return not char.isprintable() and char not in "\t\r\n"


def looks_ascii_but_is_not(text: str) -> bool:
    """Return whether `text` has non-ASCII characters, all of which are invisible."""
    return not text.isascii() and all(c.isascii() or is_invisible(c) for c in text)


def describe_invisible(text: str) -> str:
    """Return the code point and name of the first invisible character, or ``""``."""
    char = next(filter(is_invisible, text), None)
    if char is None:
        return ""
    name = unicodedata.name(char, "control character")
    return f"invisible character U+{ord(char):04X} ({name})"


@final
class EscapingFormatter(logging.Formatter):
    """A formatter that prevents terminal escape injection and forged log lines."""

    @override
    def formatMessage(self, record: logging.LogRecord) -> str:
        return escape(super().formatMessage(record))

    @override
    def format(self, record: logging.LogRecord) -> str:
        # Tracebacks need line breaks but may contain client input, so indent them.
        return escape(super().format(record), keep="\n").replace("\n", "\n  ")


def escape_default_logs() -> None:
    """Escape the records that Python writes when no log handler is configured."""
    if logging.lastResort is not None:
        logging.lastResort.setFormatter(EscapingFormatter())
