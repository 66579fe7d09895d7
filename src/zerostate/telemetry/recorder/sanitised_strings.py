"""Cache of sanitised, encoded names and keys."""

from collections.abc import Callable
from typing import Final, final

from zerostate.telemetry.recorder.wire import delimited, text_bytes
from zerostate.telemetry.sanitising.truncation import TruncatedStr

MAX_CACHED_STRINGS: Final = 1024
"""Entries per cache; it is cleared when full. Names and keys should have low cardinality."""

MAX_TEXT_CHARS: Final = 256
"""Maximum length of a cached string; longer ones rarely repeat."""

CleanText = Callable[[str], str]
"""Redacts secrets in a string. Must be pure, because results are cached."""


@final
class StringFieldCache:
    """Caching encoder from strings to sanitised protobuf fields.

    Args:
        tag: Protobuf tag of the field.
        clean: Sanitiser; None exports strings unchanged.
        truncated_keys: ``"name"`` is appended to it for each truncated string.
    """

    __slots__ = ("_cache", "_clean", "_tag", "_truncated_keys")

    def __init__(
        self, tag: bytes, clean: CleanText | None, truncated_keys: list[str]
    ) -> None:
        self._tag: Final = tag
        self._clean: Final = clean
        self._truncated_keys: Final = truncated_keys
        self._cache: Final[dict[str, bytes]] = {}

    def field(self, text: str) -> bytes:
        """Return `text` sanitised and encoded as a field."""
        return self._cache.get(text) or self._new_field(text)

    def _new_field(self, text: str) -> bytes:
        cleaned = text if self._clean is None else self._clean(text)
        field = delimited(self._tag, text_bytes(cleaned))
        if type(cleaned) is TruncatedStr:
            self._truncated_keys.append("name")
        elif len(text) <= MAX_TEXT_CHARS:
            if len(self._cache) >= MAX_CACHED_STRINGS:
                self._cache.clear()
            self._cache[text] = field
        return field
