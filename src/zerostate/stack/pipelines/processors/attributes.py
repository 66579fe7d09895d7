"""The ``attributes`` and ``resource`` processors, which add, edit and remove attributes."""

import asyncio
import hashlib
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, Literal, final

import numpy as np

from zerostate.stack.access.client_info import current_client
from zerostate.stack.otlp import AnyValue, Attributes
from zerostate.stack.otlp.attribute_changes import PipelineSignal, edit_resources
from zerostate.stack.patterns import Pattern
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.log_batch import Batch, LogBatch, decode_batch
from zerostate.stack.pipelines.ottl.values import as_string
from zerostate.stack.pipelines.patterns import compile_patterns, matches_any
from zerostate.stack.pipelines.processors.matching import MatchSettings, SpanMatcher

_VALUE_ACTIONS: Final = frozenset({"insert", "update", "upsert"})
_REMOVING_ACTIONS: Final = frozenset({"delete", "hash"})

_MAX_CACHED_KEY_CHARS: Final = 200

_ACTIONS_BY_SETTING: Final = {
    "value": _VALUE_ACTIONS,
    "from_attribute": _VALUE_ACTIONS,
    "from_context": _VALUE_ACTIONS,
    "default_value": _VALUE_ACTIONS,
    "pattern": _REMOVING_ACTIONS | {"extract"},
    "converted_type": frozenset({"convert"}),
}


@dataclass(frozen=True, slots=True)
class Action:
    action: Literal[
        "insert", "update", "upsert", "delete", "hash", "extract", "convert"
    ]
    key: str = ""
    value: object = None
    from_attribute: str = ""
    default_value: object = None
    pattern: str = ""
    converted_type: Literal["int", "double", "string", ""] = ""
    from_context: str = ""

    def __post_init__(self) -> None:
        if not self.key and not (self.pattern and self.action in _REMOVING_ACTIONS):
            raise ValueError("key is missing")
        sources = [] if self.value is None else ["value"]
        sources += [
            name for name in ("from_attribute", "from_context") if getattr(self, name)
        ]
        if self.action in _VALUE_ACTIONS and not sources and self.default_value is None:
            raise ValueError("value, from_attribute or default_value is missing")
        for name, actions in _ACTIONS_BY_SETTING.items():
            if self.action not in actions and getattr(self, name) not in {None, ""}:
                raise ValueError(f"{name} does not apply to {self.action}; remove it")
        if sources[1:]:
            raise ValueError(f"{sources[0]} and {sources[1]} are both set; remove one")
        pattern = _pattern(self)
        if self.action == "extract" and not (pattern and pattern.groupindex):
            raise ValueError("pattern: expected a named group such as (?P<name>…)")
        if self.action == "convert" and not self.converted_type:
            raise ValueError("converted_type is missing")


@dataclass(frozen=True, slots=True)
class AttributesSettings:
    """Actions to apply, in order, to items that match `include` and not `exclude`."""

    actions: tuple[Action, ...]
    include: MatchSettings | None = None
    exclude: MatchSettings | None = None

    def check_signal(self, signal: PipelineSignal) -> None:
        """Raise ValueError if these settings cannot be applied to `signal`."""
        for match in filter(None, (self.include, self.exclude)):
            match.check_signal(signal)

    @property
    def removes_data(self) -> bool:
        return any(action.action in _REMOVING_ACTIONS for action in self.actions)


@dataclass(frozen=True, slots=True)
class ResourceSettings:
    attributes: tuple[Action, ...]

    @property
    def removes_data(self) -> bool:
        return any(action.action in _REMOVING_ACTIONS for action in self.attributes)


@final
class AttributeActions:
    """Processor that edits the attributes of spans and log records.

    ``delete`` and ``hash`` also apply to events and links, where a secret would otherwise
    survive.
    """

    def __init__(
        self,
        _name: str,
        settings: AttributesSettings,
        next_consumer: Consumer[Batch],
        _accounting: SpanAccounting,
    ) -> None:
        self._next_consumer = next_consumer
        self._edit = _Edit(settings.actions)
        removals = [
            step for step in settings.actions if step.action in _REMOVING_ACTIONS
        ]
        self._edit_nested = _Edit(removals) if removals else None
        self._include = settings.include and SpanMatcher(settings.include)
        self._exclude = settings.exclude and SpanMatcher(settings.exclude)

    async def consume(self, batch: Batch) -> None:
        if batch.signal != "traces":
            edited = await asyncio.to_thread(self._process, batch)
        else:
            edited = self._process(batch)
        await self._next_consumer.consume(edited)

    def _process(self, batch: Batch) -> Batch:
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
    def __init__(
        self,
        _name: str,
        settings: ResourceSettings,
        next_consumer: Consumer[Batch],
        _accounting: SpanAccounting,
    ) -> None:
        self._next_consumer = next_consumer
        self._edit = _Edit(settings.attributes)

    async def consume(self, batch: Batch) -> None:
        edited = await asyncio.to_thread(self._process, batch)
        if edited is not None:
            await self._next_consumer.consume(edited)

    def _process(self, batch: Batch) -> Batch | None:
        request = edit_resources(batch.encode(), batch.signal, self._edit)
        return decode_batch(request, batch.signal)[0]


@final
class _Edit:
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


def _apply(
    action: Action, pattern: Pattern | None, attributes: dict[str, AnyValue]
) -> None:
    match action.action:
        case "delete":
            for key in list(_keys(action, pattern, attributes)):
                del attributes[key]
        case "hash":
            for key in _keys(action, pattern, attributes):
                attributes[key] = _hash(attributes[key])
        case "extract":
            value = attributes.get(action.key)
            if pattern and isinstance(value, str) and (parts := pattern.search(value)):
                attributes |= {k: v or "" for k, v in parts.groupdict().items()}
        case "convert":
            if action.key in attributes:
                attributes[action.key] = _convert(
                    attributes[action.key], action.converted_type
                )
        case _:
            _set(action, attributes)


def _set(action: Action, attributes: dict[str, AnyValue]) -> None:
    applies = {
        "insert": action.key not in attributes,
        "update": action.key in attributes,
        "upsert": True,
    }
    if applies[action.action] and (value := _value(action, attributes)) is not None:
        attributes[action.key] = value


def _keys(
    action: Action, pattern: Pattern | None, attributes: dict[str, AnyValue]
) -> Iterator[str]:
    return (
        key
        for key in attributes
        if key == action.key or (pattern is not None and _matches_key(pattern, key))
    )


def _value(action: Action, attributes: dict[str, AnyValue]) -> AnyValue:
    value = action.value
    if value is None and action.from_attribute:
        value = attributes.get(action.from_attribute)
    if action.from_context:
        value = current_client().lookup(action.from_context)
    if value is None:
        value = action.default_value
    return value  # type: ignore[return-value]  # parsed from YAML


def _hash(value: AnyValue) -> AnyValue:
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


def _convert(value: AnyValue, kind: str) -> AnyValue:
    """Convert `value` to `kind`, or return it unchanged if it cannot be converted."""
    if kind == "string":
        return as_string(value)
    if not isinstance(value, str | int | float):
        return value
    # Python accepts more than Go: surrounding spaces, and the digits of other scripts.
    if isinstance(value, str) and not (value.isascii() and value == value.strip()):
        return value
    try:
        if kind == "double":
            return float(value)
        number = int(value)
    except (ValueError, OverflowError):
        return value
    is_valid = -(2**63) <= number < 2**63 and "_" not in str(value)
    return number if is_valid else value
