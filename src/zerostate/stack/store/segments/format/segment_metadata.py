"""What occurs in a segment: enough to pass over it when nothing there can fit."""

import json
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, fields
from functools import lru_cache
from typing import Final, Generic, TypeVar

from zerostate.stack.store.records import Operation
from zerostate.stack.store.segments.format.columns import attribute_key
from zerostate.stack.store.segments.format.json_text import (
    resource_from_text,
    scope_from_text,
)
from zerostate.stack.traceql.syntax import Attribute, Scope

_MAX_CHARS: Final = 65_536
"""Characters of the texts that are listed of one kind. A store may have ten thousand
segments, all of whose labels are in memory."""

_MAX_OPERATIONS: Final = 1_000
"""Operations up to which all are listed. Some senders put an id into each name."""

_RECURRING: Final = 10
"""Spans with which an operation is listed all the same: its name has no id in it."""

_SHARED_VALUES: Final = 65_536
"""Values that are remembered, so that segments with the same labels share them."""

_Value = TypeVar("_Value", bound=Hashable)
_OfService = tuple[str, Operation]


@dataclass(frozen=True, slots=True)
class Listing(Generic[_Value]):
    """What occurs of one kind, or where there is too much of it, a part."""

    values: frozenset[_Value]
    is_complete: bool = True

    def may_hold(self, value: _Value) -> bool:
        """Return whether `value` may occur."""
        return value in self.values or not self.is_complete


@dataclass(frozen=True, slots=True, kw_only=True)
class Labels:
    """Names and texts that occur in a segment.

    Attributes:
        columns: Columns that hold attributes.
        rest_keys: Keys of attributes that have no column of their own.
        event_keys: Keys of attributes of events.
        link_keys: Keys of attributes of links.
        resources: The resources, as in the column ``resource``.
        scopes: The scopes, as in the column ``scope``.
        operations: What was done, by service.
    """

    columns: Listing[str]
    rest_keys: Listing[str]
    event_keys: Listing[str]
    link_keys: Listing[str]
    resources: Listing[str]
    scopes: Listing[str]
    operations: Listing[_OfService]

    @classmethod
    def union(cls, parts: Iterable["Labels"]) -> "Labels":
        """Return what occurs in any of `parts`."""
        given = list(parts)
        return cls(
            **{
                field.name: _union([getattr(one, field.name) for one in given])
                for field in fields(cls)
            }
        )

    @property
    def attributes(self) -> frozenset[Attribute]:
        """The attributes that occur, by what they belong to."""
        found = {(Scope.RESOURCE, "service.name")}
        for scope, names in (
            (Scope.SPAN, map(attribute_key, self.columns.values)),
            (Scope.SPAN, self.rest_keys.values),
            (Scope.EVENT, self.event_keys.values),
            (Scope.LINK, self.link_keys.values),
        ):
            found.update((scope, name) for name in names)
        for text in self.resources.values:
            found.update((Scope.RESOURCE, name) for name in _names_in_resource(text))
        for text in self.scopes.values:
            found.update(
                (Scope.INSTRUMENTATION, name) for name in _names_in_scope(text)
            )
        return frozenset(Attribute(scope, name) for scope, name in found)

    def may_have(self, attribute: Attribute) -> bool:
        """Return whether an attribute may occur; only of spans' own is the contrary known."""
        if attribute.scope is not Scope.SPAN or not self.columns.is_complete:
            return True
        in_columns = attribute.name in map(attribute_key, self.columns.values)
        return in_columns or self.rest_keys.may_hold(attribute.name)

    def to_json(self) -> str:
        """Return the labels as the catalog keeps them."""
        kept = {}
        for field in fields(self):
            listing = getattr(self, field.name)
            kept[field.name] = [listing.is_complete, *sorted(listing.values)]
        complete, *operations = kept["operations"]
        flat = ((service, one.name, one.kind) for service, one in operations)
        kept["operations"] = [complete, *flat]
        return json.dumps(kept, ensure_ascii=False, separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str) -> "Labels":
        """Return the labels that `to_json` wrote."""
        kept = json.loads(text)
        complete, *flat = kept.pop("operations")
        operations = ((service, Operation(name, kind)) for service, name, kind in flat)
        return cls(
            operations=_listing(operations, is_complete=complete),
            **{
                name: _listing(values, is_complete=complete)
                for name, (complete, *values) in kept.items()
            },
        )


@lru_cache(_SHARED_VALUES)
def _names_in_resource(text: str) -> frozenset[str]:
    return frozenset(name for name, _ in resource_from_text(text)[0].attributes)


@lru_cache(_SHARED_VALUES)
def _names_in_scope(text: str) -> frozenset[str]:
    return frozenset(name for name, _ in scope_from_text(text)[0].attributes)


def texts_listing(texts: Iterable[str]) -> Listing[str]:
    """Return all of `texts`, or none if that would be too much."""
    values = frozenset(texts)
    if sum(map(len, values)) > _MAX_CHARS:
        return Listing(frozenset(), is_complete=False)
    return _listing(values)


def operations_listing(spans: Mapping[_OfService, int]) -> Listing[_OfService]:
    """Return what was done with how many spans, or where that is much, what recurs.

    Each service is in it with one operation at least.
    """
    if len(spans) <= _MAX_OPERATIONS:
        return _listing(spans)
    most_used = {
        of_service[0]: of_service for of_service in sorted(spans, key=spans.__getitem__)
    }
    recurring = (one for one, count in spans.items() if count >= _RECURRING)
    return _listing((*most_used.values(), *recurring), is_complete=False)


def _union(parts: list[Listing[_Value]]) -> Listing[_Value]:
    values = frozenset[_Value]().union(*(one.values for one in parts))
    return _listing(values, is_complete=all(one.is_complete for one in parts))


def _listing(values: Iterable[_Value], *, is_complete: bool = True) -> Listing[_Value]:
    return Listing(_first_equal(frozenset(map(_first_equal, values))), is_complete)


@lru_cache(_SHARED_VALUES)
def _first_equal(value: _Value) -> _Value:
    """Return the first value that was equal to this one."""
    return value
