"""``attributes`` and ``resource``: add, change and remove attributes."""

import asyncio
import hashlib
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, Literal, final

import numpy as np

from zerostate.stack.otlp import AnyValue, Attributes
from zerostate.stack.otlp.attribute_changes import PipelineSignal, edit_resources
from zerostate.stack.patterns import Pattern
from zerostate.stack.pipelines.consumer import Books, Consumer
from zerostate.stack.pipelines.log_batch import Batch, LogBatch, decode_batch
from zerostate.stack.pipelines.patterns import compile_patterns, matches_any
from zerostate.stack.pipelines.processors.matching import MatchSettings, SpanMatcher

_NEED_A_VALUE: Final = frozenset({"insert", "update", "upsert"})
_REMOVE_DATA: Final = frozenset({"delete", "hash"})

_MAX_CACHED_KEY_CHARS: Final = 200

_ACTIONS_OF_SETTING: Final = {
    "value": _NEED_A_VALUE,
    "from_attribute": _NEED_A_VALUE,
    "default_value": _NEED_A_VALUE,
    "pattern": _REMOVE_DATA | {"extract"},
    "converted_type": frozenset({"convert"}),
}


@dataclass(frozen=True, slots=True)
class Action:
    """One change."""

    action: Literal[
        "insert", "update", "upsert", "delete", "hash", "extract", "convert"
    ]
    key: str = ""
    value: object = None
    from_attribute: str = ""
    default_value: object = None
    pattern: str = ""
    converted_type: Literal["int", "double", "string", ""] = ""

    def __post_init__(self) -> None:
        """Refuse what lacks something, or has too much."""
        if not self.key and not (self.pattern and self.action in _REMOVE_DATA):
            raise ValueError("key is missing")
        sources = (self.value, self.from_attribute or None, self.default_value)
        if self.action in _NEED_A_VALUE and not any(one is not None for one in sources):
            raise ValueError("value, from_attribute or default_value is missing")
        for name, actions in _ACTIONS_OF_SETTING.items():
            if self.action not in actions and getattr(self, name) not in {None, ""}:
                raise ValueError(f"{name} does not apply to {self.action}; remove it")
        if self.value is not None and self.from_attribute:
            raise ValueError("value and from_attribute are both set; remove one")
        pattern = _pattern(self)
        if self.action == "extract" and not (pattern and pattern.groupindex):
            raise ValueError("pattern: expected a group with a name, (?P<name>…)")
        if self.action == "convert" and not self.converted_type:
            raise ValueError("converted_type is missing")


@dataclass(frozen=True, slots=True)
class AttributesSettings:
    """What to do, in this order, with the spans that meet `include` and not `exclude`."""

    actions: tuple[Action, ...]
    include: MatchSettings | None = None
    exclude: MatchSettings | None = None

    def check_signal(self, signal: PipelineSignal) -> None:
        """Raise ValueError if these settings cannot be applied to `signal`."""
        for match in filter(None, (self.include, self.exclude)):
            match.check_signal(signal)

    @property
    def removes_data(self) -> bool:
        """Whether an action deletes or hashes attributes."""
        return any(action.action in _REMOVE_DATA for action in self.actions)


@dataclass(frozen=True, slots=True)
class ResourceSettings:
    """The actions to apply to resource attributes, in order."""

    attributes: tuple[Action, ...]

    @property
    def removes_data(self) -> bool:
        """Whether an action deletes or hashes attributes."""
        return any(action.action in _REMOVE_DATA for action in self.attributes)


@final
class AttributeActions:
    """Edits the attributes of spans and log records.

    ``delete`` and ``hash`` also apply to events and links, where a secret would otherwise
    survive.
    """

    def __init__(
        self,
        _name: str,
        settings: AttributesSettings,
        following: Consumer[Batch],
        _books: Books,
    ) -> None:
        """Edit what goes to `following`."""
        self._following = following
        self._edit = _Edit(settings.actions)
        removals = [step for step in settings.actions if step.action in _REMOVE_DATA]
        self._edit_nested = _Edit(removals) if removals else None
        self._include = settings.include and SpanMatcher(settings.include)
        self._exclude = settings.exclude and SpanMatcher(settings.exclude)

    async def consume(self, batch: Batch) -> None:
        """See `Consumer.consume`."""
        if batch.signal == "logs":
            edited = await asyncio.to_thread(self._edited, batch)
        else:
            edited = self._edited(batch)
        await self._following.consume(edited)

    def _edited(self, batch: Batch) -> Batch:
        is_selected = np.ones(len(batch), bool)
        if self._include:
            is_selected &= self._include.matches(batch)
        if self._exclude:
            is_selected &= ~self._exclude.matches(batch)
        if isinstance(batch, LogBatch):
            return batch.with_attributes(is_selected, self._edit)
        return batch.with_attributes(is_selected, self._edit, self._edit_nested)


@final
class ResourceActions:
    """Edits the resource attributes of spans and log records."""

    def __init__(
        self,
        _name: str,
        settings: ResourceSettings,
        following: Consumer[Batch],
        _books: Books,
    ) -> None:
        """Edit what goes to `following`."""
        self._following = following
        self._edit = _Edit(settings.attributes)

    async def consume(self, batch: Batch) -> None:
        """See `Consumer.consume`."""
        edited = await asyncio.to_thread(self._edited, batch)
        if edited is not None:
            await self._following.consume(edited)

    def _edited(self, batch: Batch) -> Batch | None:
        request = edit_resources(batch.encode(), batch.signal, self._edit)
        return decode_batch(request, batch.signal)[0]


@final
class _Edit:
    """An `AttributeEdit` that applies actions in order."""

    def __init__(self, actions: Iterable[Action]) -> None:
        self._actions = [(action, _pattern(action)) for action in actions]

    def __call__(self, attributes: Attributes) -> Attributes:
        edited = dict(attributes)
        for action, pattern in self._actions:
            _apply(action, pattern, edited)
        return tuple(edited.items())


def _pattern(action: Action) -> Pattern | None:
    return compile_patterns("pattern", [action.pattern])[0] if action.pattern else None


@lru_cache(maxsize=4096)
def _matches_short_key(pattern: Pattern, key: str) -> bool:
    return matches_any([pattern], key)


def _matches_key(pattern: Pattern, key: str) -> bool:
    # The same few keys recur in every span, and a cache hit is cheaper than RE2.
    if len(key) <= _MAX_CACHED_KEY_CHARS:
        return _matches_short_key(pattern, key)
    return matches_any([pattern], key)


def _apply(action: Action, pattern: Pattern | None, found: dict[str, AnyValue]) -> None:
    match action.action:
        case "delete":
            for key in list(_keys(action, pattern, found)):
                del found[key]
        case "hash":
            for key in _keys(action, pattern, found):
                found[key] = _hashed(found[key])
        case "extract":
            value = found.get(action.key)
            if pattern and isinstance(value, str) and (parts := pattern.search(value)):
                found |= {k: v for k, v in parts.groupdict().items() if v is not None}
        case "convert":
            if action.key in found:
                found[action.key] = _converted(found[action.key], action.converted_type)
        case _:
            _set(action, found)


def _set(action: Action, found: dict[str, AnyValue]) -> None:
    is_wanted = {
        "insert": action.key not in found,
        "update": action.key in found,
        "upsert": True,
    }
    if is_wanted[action.action] and (value := _value(action, found)) is not None:
        found[action.key] = value


def _keys(
    action: Action, pattern: Pattern | None, found: dict[str, AnyValue]
) -> Iterator[str]:
    return (
        key
        for key in found
        if key == action.key or (pattern is not None and _matches_key(pattern, key))
    )


def _value(action: Action, found: dict[str, AnyValue]) -> AnyValue:
    given = action.value
    if given is None and action.from_attribute:
        given = found.get(action.from_attribute)
    if given is None:
        given = action.default_value
    return given  # type: ignore[return-value]  # one of the types of YAML


def _hashed(value: AnyValue) -> AnyValue:
    """Return the Collector's SHA-256 of a value; empty for arrays, maps and bytes."""
    match value:
        case bool():
            data = bytes([value])
        case int():
            data = struct.pack("<q", value)
        case float():
            data = struct.pack("<d", value)
        case str():
            data = value.encode()
        case _:
            return ""
    return hashlib.sha256(data).hexdigest()


def _converted(value: AnyValue, kind: str) -> AnyValue:
    """Return `value` as another type, or as it is where that makes no sense."""
    if not isinstance(value, str | int | float):
        return value
    try:
        if kind == "string":
            return str(value).lower() if isinstance(value, bool) else str(value)
        number = float(value)
        return (
            int(value)
            if kind == "int" and isinstance(value, str)
            else _as(kind, number)
        )
    except (ValueError, OverflowError):
        return value


def _as(kind: str, number: float) -> AnyValue:
    return int(number) if kind == "int" else number
