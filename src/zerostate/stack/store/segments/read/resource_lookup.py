"""Lookup tables for resource and scope attributes.

A segment has few distinct resources and scopes, so each is parsed once, not once per span.
"""

from collections.abc import Callable, Iterable, Mapping
from math import isfinite
from typing import Final, final

from sqlglot import exp

from zerostate.stack.otlp import AnyValue, Attributes
from zerostate.stack.store.segments.format.segment_metadata import Listing
from zerostate.stack.traceql.syntax import Type

_MAX_ENTRIES: Final = 256
"""Maximum size of a lookup table, which is inlined in the SQL."""

_PYTHON_TYPES: Final[dict[Type, tuple[type, ...]]] = {
    Type.STRING: (str,),
    Type.NUMBER: (int, float),
    Type.BOOLEAN: (bool,),
}


@final
class AttributeLookup:
    """A mapping from the distinct JSON values of a column to their attributes."""

    def __init__(
        self,
        column: str,
        listings: Iterable[Listing[str]],
        parse: Callable[[str], Attributes],
    ) -> None:
        """Parse the listed values, unless a listing is truncated or there are too many."""
        all_listings = list(listings)
        strings = frozenset[str]().union(*(listing.values for listing in all_listings))
        is_known = len(strings) <= _MAX_ENTRIES and all(
            listing.is_complete for listing in all_listings
        )
        self.column: Final = column
        self._parsed: Mapping[str, Attributes] | None = (
            {text: parse(text) for text in sorted(strings)} if is_known else None
        )

    def can_resolve(self, name: str) -> bool:
        """Return whether `values` supports an attribute. Arrays, NaN and infinity are unsupported."""
        return self._parsed is not None and not any(
            isinstance(value := _value(attributes, name), tuple)
            or (isinstance(value, float) and not isfinite(value))
            for attributes in self._parsed.values()
        )

    def values(self, name: str, kind: Type) -> list[exp.Expr]:
        """Return a lookup expression for the attribute, or [] if no value has this type."""
        types = _PYTHON_TYPES.get(kind, ())
        by_text = {
            text: value
            for text, attributes in (self._parsed or {}).items()
            if type(value := _value(attributes, name)) in types
        }
        if not by_text or not self.can_resolve(name):
            return []
        keys, values = (
            exp.Array(expressions=list(map(exp.convert, items)))
            for items in (by_text, by_text.values())
        )
        lookup = exp.Anonymous(this="map", expressions=[keys, values])
        return [
            exp.Anonymous(
                this="map_extract_value", expressions=[lookup, exp.column(self.column)]
            )
        ]


def _value(attributes: Attributes, name: str) -> AnyValue:
    return next((value for key, value in attributes if key == name), None)
