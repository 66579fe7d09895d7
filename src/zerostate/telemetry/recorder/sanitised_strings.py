"""Texts that the program made up, such as names and keys, as they may leave."""

from collections.abc import Callable
from typing import Final, final

from zerostate.telemetry.recorder.wire import delimited, text_bytes
from zerostate.telemetry.truncation import CutText

MAX_TEXTS: Final = 1024
"""Texts remembered in one place; then all of that place are forgotten. Names and keys
should be few anyway."""

MAX_TEXT_CHARS: Final = 256
"""Longest text remembered: longer ones are made up for one span."""

CleanText = Callable[[str], str]
"""Takes the secrets out of a text. Pure: answers are remembered."""


@final
class CleanTexts:
    """Texts as one protobuf field, cleaned; remembers them.

    Args:
        tag: The field's.
        clean: None lets everything out.
        cut: Is told ``name`` for each text that was too long.
    """

    __slots__ = ("_clean", "_cut", "_known", "_tag")

    def __init__(self, tag: bytes, clean: CleanText | None, cut: list[str]) -> None:
        self._tag: Final = tag
        self._clean: Final = clean
        self._cut: Final = cut
        self._known: Final[dict[str, bytes]] = {}

    def field(self, text: str) -> bytes:
        """Return the field of `text`."""
        return self._known.get(text) or self._new_field(text)

    def _new_field(self, text: str) -> bytes:
        cleaned = text if self._clean is None else self._clean(text)
        field = delimited(self._tag, text_bytes(cleaned))
        if type(cleaned) is CutText:
            self._cut.append("name")
        elif len(text) <= MAX_TEXT_CHARS:
            if len(self._known) >= MAX_TEXTS:
                self._known.clear()
            self._known[text] = field
        return field
