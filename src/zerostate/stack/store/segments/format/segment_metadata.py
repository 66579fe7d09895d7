"""Per-segment listings of keys, resources, scopes and operations, used for pruning."""

import json
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass, fields
from sys import getsizeof
from typing import Any, Final, Generic, TypeVar

from zerostate._base.caches import memoise
from zerostate.stack.store.model.json_text import (
    resource_from_text,
    scope_from_text,
)
from zerostate.stack.store.model.records import Operation
from zerostate.stack.store.segments.format.columns import attribute_key
from zerostate.stack.traceql.syntax import Attribute, Scope

_MAX_CHARS: Final = 65_536
"""Maximum total length of a string listing. The metadata of up to 10,000 segments is held
in memory."""

_MAX_OPERATIONS: Final = 1_000
"""Maximum size of a complete operation listing. Some clients put ids in span names."""

_MIN_FREQUENT_SPANS: Final = 10
"""Minimum span count for an operation to be retained in a truncated listing."""

_CACHE_BYTES: Final = 16 * 10**6

_Value = TypeVar("_Value", bound=Hashable)
_ServiceOperation = tuple[str, Operation]


@dataclass(frozen=True, slots=True)
class Listing(Generic[_Value]):
    """A set of distinct values, which may be truncated if it is too large.

    Attributes:
        lacks_keys: The values are resources or scopes, and do not even cover all their keys.
    """

    values: frozenset[_Value]
    is_complete: bool = True
    lacks_keys: bool = False

    def may_contain(self, value: _Value) -> bool:
        return value in self.values or not self.is_complete


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentLabels:
    """The distinct keys, resources, scopes and operations of a segment.

    `columns` names the dedicated attribute columns; `rest_keys` are in the overflow column.
    """

    columns: Listing[str]
    rest_keys: Listing[str]
    event_keys: Listing[str]
    link_keys: Listing[str]
    resources: Listing[str]
    scopes: Listing[str]
    operations: Listing[_ServiceOperation]

    @classmethod
    def union(cls, parts: Iterable["SegmentLabels"]) -> "SegmentLabels":
        all_parts = list(parts)
        return cls(
            **{
                field.name: _union([getattr(part, field.name) for part in all_parts])
                for field in fields(cls)
            }
        )

    @property
    def attributes(self) -> frozenset[Attribute]:
        keys = {(Scope.RESOURCE, "service.name")}
        for scope, names in (
            (Scope.SPAN, map(attribute_key, self.columns.values)),
            (Scope.SPAN, self.rest_keys.values),
            (Scope.EVENT, self.event_keys.values),
            (Scope.LINK, self.link_keys.values),
        ):
            keys.update((scope, name) for name in names)
        for text in self.resources.values:
            keys.update((Scope.RESOURCE, name) for name in names_in_resource(text))
        for text in self.scopes.values:
            keys.update((Scope.INSTRUMENTATION, name) for name in names_in_scope(text))
        return frozenset(Attribute(scope, name) for scope, name in keys)

    @property
    def truncated(self) -> frozenset[str]:
        """See `Reader.truncated_listings`.

        Truncated listings of resources and scopes are chosen to cover their keys, if they fit.
        """
        keys = self.columns, self.rest_keys, self.event_keys, self.link_keys
        is_complete = {
            "attributes": all(listing.is_complete for listing in keys)
            and not (self.resources.lacks_keys or self.scopes.lacks_keys),
            "operations": self.operations.is_complete,
        }
        return frozenset(name for name in is_complete if not is_complete[name])

    def may_have(self, attribute: Attribute) -> bool:
        """Return whether `attribute` may occur. Only span attributes can be ruled out."""
        if attribute.scope is not Scope.SPAN or not self.columns.is_complete:
            return True
        in_columns = attribute.name in map(attribute_key, self.columns.values)
        return in_columns or self.rest_keys.may_contain(attribute.name)

    def to_json(self) -> str:
        document: dict[str, list[Any]] = {}
        for field in fields(self):
            listing = getattr(self, field.name)
            # Null marks a listing that is incomplete and also lacks keys.
            state = None if listing.lacks_keys else listing.is_complete
            document[field.name] = [state, *sorted(listing.values)]
        complete, *operations = document["operations"]
        flat = (
            (service, operation.name, operation.kind)
            for service, operation in operations
        )
        document["operations"] = [complete, *flat]
        return json.dumps(document, ensure_ascii=False, separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str) -> "SegmentLabels":
        document = json.loads(text)
        complete, *flat = document.pop("operations")
        operations = ((service, Operation(name, kind)) for service, name, kind in flat)
        return cls(
            operations=_listing(operations, is_complete=complete),
            **{
                name: _listing(
                    values, is_complete=bool(state), lacks_keys=state is None
                )
                for name, (state, *values) in document.items()
            },
        )


@memoise(_CACHE_BYTES)
def names_in_resource(text: str) -> frozenset[str]:
    return frozenset(name for name, _ in resource_from_text(text)[0].attributes)


@memoise(_CACHE_BYTES)
def names_in_scope(text: str) -> frozenset[str]:
    return frozenset(name for name, _ in scope_from_text(text)[0].attributes)


def string_listing(
    strings: Iterable[str], keys_of: Callable[[str], frozenset[str]] | None = None
) -> Listing[str]:
    """Build a listing of `strings`, keeping only the shortest if the size limit is exceeded.

    With `keys_of`, a truncated listing has just enough values to cover all their keys.
    """
    values = frozenset(strings)
    if sum(map(len, values)) <= _MAX_CHARS:
        return _listing(values)
    listed: list[str] = []
    free_chars = _MAX_CHARS
    covered: set[str] = set()
    for text in sorted(values, key=lambda text: (len(text), text)):
        keys = keys_of(text) if keys_of else {text}
        if keys <= covered:
            continue
        if len(text) > free_chars:
            return _listing(listed, is_complete=False, lacks_keys=keys_of is not None)
        listed.append(text)
        covered |= keys
        free_chars -= len(text)
    return _listing(listed, is_complete=False)


def operations_listing(
    span_counts: Mapping[_ServiceOperation, int],
) -> Listing[_ServiceOperation]:
    """Build a listing of operations from their span counts.

    Above the size limit, rare operations are dropped from the services that have the
    most.
    """
    if len(span_counts) <= _MAX_OPERATIONS:
        return _listing(span_counts)
    complete, free = set(), _MAX_OPERATIONS
    for service, size in reversed(Counter(key[0] for key in span_counts).most_common()):
        free -= size
        if free >= 0:
            complete.add(service)
    most_used = {
        key[0]: key for key in sorted(span_counts, key=span_counts.__getitem__)
    }
    listed = (
        key
        for key, count in span_counts.items()
        if count >= _MIN_FREQUENT_SPANS or key[0] in complete
    )
    return _listing((*most_used.values(), *listed), is_complete=False)


def _union(parts: list[Listing[_Value]]) -> Listing[_Value]:
    values = frozenset[_Value]().union(*(part.values for part in parts))
    return _listing(
        values,
        is_complete=all(part.is_complete for part in parts),
        lacks_keys=any(part.lacks_keys for part in parts),
    )


def _listing(
    values: Iterable[_Value], *, is_complete: bool = True, lacks_keys: bool = False
) -> Listing[_Value]:
    return Listing(_intern(frozenset(map(_intern, values))), is_complete, lacks_keys)


# The members of an interned collection are interned, and so measured, separately.
@memoise(_CACHE_BYTES, getsizeof)
def _intern(value: _Value) -> _Value:
    return value
