"""What resources and scopes have, looked up by their texts.

Segments have few of them, so that parsing the text of each span's would be a waste.
"""

from collections.abc import Callable, Iterable, Mapping
from math import isfinite
from typing import Final, final

from sqlglot import exp

from zerostate.stack.otlp import AnyValue, Attributes
from zerostate.stack.store.segments.format.segment_metadata import Listing
from zerostate.stack.traceql.syntax import Type

_MOST: Final = 256
"""Different texts that are looked up: all of them are in the query."""

_PYTHON_TYPES: Final[dict[Type, tuple[type, ...]]] = {
    Type.STRING: (str,),
    Type.NUMBER: (int, float),
    Type.BOOLEAN: (bool,),
}


@final
class Described:
    """The values behind the texts of one column."""

    def __init__(
        self,
        column: str,
        listings: Iterable[Listing[str]],
        parse: Callable[[str], Attributes],
    ) -> None:
        """Parse the texts that are listed, if all are, and there are not too many."""
        given = list(listings)
        texts = frozenset[str]().union(*(one.values for one in given))
        is_known = len(texts) <= _MOST and all(one.is_complete for one in given)
        self.column: Final = column
        self._known: Mapping[str, Attributes] | None = (
            {text: parse(text) for text in sorted(texts)} if is_known else None
        )

    def can_tell(self, name: str) -> bool:
        """Return whether `values` knows an attribute: arrays, for example, it does not."""
        return self._known is not None and not any(
            isinstance(value := _value(one, name), tuple)
            or (isinstance(value, float) and not isfinite(value))
            for one in self._known.values()
        )

    def values(self, name: str, kind: Type) -> list[exp.Expr]:
        """Return what is the value of a type, if any has one."""
        types = _PYTHON_TYPES.get(kind, ())
        found = {
            text: value
            for text, one in (self._known or {}).items()
            if type(value := _value(one, name)) in types
        }
        if not found or not self.can_tell(name):
            return []
        keys, values = (
            exp.Array(expressions=list(map(exp.convert, one)))
            for one in (found, found.values())
        )
        lookup = exp.Anonymous(this="map", expressions=[keys, values])
        return [
            exp.Anonymous(
                this="map_extract_value", expressions=[lookup, exp.column(self.column)]
            )
        ]


def _value(attributes: Attributes, name: str) -> AnyValue:
    return next((value for key, value in attributes if key == name), None)
