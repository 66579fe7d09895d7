"""Redaction of span data that is exposed to span processors and their exporters."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, final
from weakref import WeakKeyDictionary

from opentelemetry.util.types import AnyValue

from zerostate.semconv.attributes import TRUNCATED
from zerostate.telemetry.recorder.sanitised_strings import (
    MAX_CACHED_STRINGS,
    MAX_TEXT_CHARS,
)
from zerostate.telemetry.recorder.scope import Scope
from zerostate.telemetry.sanitising.truncation import TRUNCATED_TYPES

if TYPE_CHECKING:
    from zerostate.telemetry.sanitising import Sanitiser


@final
class Redactor:
    """Factory for redacted copies of span data.

    The span keeps its original values, because the encoder sanitises them itself and
    hashing is not idempotent.

    Args:
        sanitiser: Shared with the encoder, so that hashes match. None disables redaction.
    """

    def __init__(self, sanitiser: "Sanitiser | None") -> None:
        self.sanitiser: Final = sanitiser
        self._unchanged: Final[set[str]] = set()
        self._scopes: Final[WeakKeyDictionary[Scope, Scope]] = WeakKeyDictionary()

    def text(self, text: str) -> str:
        """Redact secrets in a name, key or status description."""
        if self.sanitiser is None or text in self._unchanged:
            return text
        cleaned = self.sanitiser.clean_text(text)
        if cleaned != text:
            return cleaned
        if len(text) <= MAX_TEXT_CHARS:
            if len(self._unchanged) >= MAX_CACHED_STRINGS:
                self._unchanged.clear()
            self._unchanged.add(text)
        return text

    def attributes(self, attributes: Mapping[str, AnyValue]) -> dict[str, AnyValue]:
        """Return a redacted copy of `attributes`, including the list of truncated keys."""
        copy = dict(attributes)
        if self.sanitiser is None:
            return copy
        redacted: dict[str, AnyValue] = {}
        for key, value in copy.items():
            cleaned = None if value is None else self.sanitiser(key, value)
            if cleaned is not None or value is None:
                redacted[self.text(key)] = cleaned
        if cut := [
            key for key, value in redacted.items() if type(value) in TRUNCATED_TYPES
        ]:
            redacted[TRUNCATED] = tuple(cut)
        return redacted

    def scope(self, scope: Scope) -> Scope:
        if self.sanitiser is None:
            return scope
        redacted = self._scopes.get(scope)
        if redacted is None:
            redacted = self._scopes[scope] = Scope(
                self.text(scope.name),
                self.text(scope.version),
                self.text(scope.schema_url),
                self.attributes(scope.attributes),
            )
        return redacted

    def restore(
        self,
        written: Sequence[Mapping[str, AnyValue] | None],
        originals: Sequence[Mapping[str, AnyValue]],
    ) -> list[dict[str, AnyValue]]:
        """Return `written` with unmodified redacted values replaced by their originals.

        Args:
            written: Attribute mappings that a processor wrote back: one for the span,
                or one per event or link.
            originals: The corresponding mappings before redaction.
        """
        copies = [dict(attributes or {}) for attributes in written]
        if self.sanitiser is None or copies == originals:
            return copies
        sources = {}
        for attributes in originals:
            for key, value in list(attributes.items()):
                for shown_key, shown in self.attributes({key: value}).items():
                    sources[shown_key, repr(shown)] = key, value
        # The encoder lists truncated values itself.
        return [
            dict(
                sources.get((key, repr(value)), (key, value))
                for key, value in attributes.items()
                if key != TRUNCATED
            )
            for attributes in copies
        ]


NO_REDACTION: Final = Redactor(None)
