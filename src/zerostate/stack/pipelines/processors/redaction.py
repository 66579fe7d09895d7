"""The ``redaction`` processor, which removes and masks secrets in spans and log records."""

import asyncio
import base64
import hashlib
import hmac
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final, Literal, final

from zerostate.stack.otlp import AnyValue, Attributes, ValueMap
from zerostate.stack.otlp.attribute_changes import Marks, RequestRewriter
from zerostate.stack.otlp.model import KeyValue
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.log_batch import Batch, decode_batch
from zerostate.stack.pipelines.patterns import compile_patterns, matches_any
from zerostate.stack.pipelines.processors.json_members import MemberMasker

_MASK: Final = "****"

_CACHED_KEYS: Final = 4096
_MAX_CACHED_KEY_CHARS: Final = 200

_HASHES: Final[Mapping[str, str]] = {"md5": "md5", "sha1": "sha1", "sha3": "sha3_256"}
_KEYED_HASHES: Final[Mapping[str, str]] = {
    "hmac-sha256": "sha256",
    "hmac-sha512": "sha512",
}


@dataclass(frozen=True, slots=True)
class RedactionSettings:
    """The Collector's redaction settings.

    Attributes:
        allow_all_keys: Whether to keep attributes that are not in `allowed_keys`.
        allowed_keys: Attributes to keep.
        ignored_keys: Attributes to keep unchanged, whatever they contain.
        ignored_key_patterns: Patterns of keys to keep unchanged.
        blocked_key_patterns: Keys whose whole value is masked, also in JSON text.
        blocked_values: Patterns to mask in all text.
        allowed_values: Patterns of values that are exempt from masking.
        redact_all_types: Whether to also match the text form of other attribute types.
        hash_function: Replaces a match with its hash instead of `masking_string`.
        hmac_key: The key for the HMAC functions.
        summary: Whether to add attributes that count, or also list, the affected keys.
        masking_string: Replacement for a match; four asterisks by default.
    """

    allow_all_keys: bool = False
    allowed_keys: tuple[str, ...] = ()
    ignored_keys: tuple[str, ...] = ()
    ignored_key_patterns: tuple[str, ...] = ()
    blocked_key_patterns: tuple[str, ...] = ()
    blocked_values: tuple[str, ...] = ()
    allowed_values: tuple[str, ...] = ()
    redact_all_types: bool = False
    hash_function: Literal["md5", "sha1", "sha3", "hmac-sha256", "hmac-sha512", ""] = ""
    hmac_key: str = field(default="", repr=False)
    summary: Literal["debug", "info", "silent", ""] = ""
    masking_string: str = ""

    def __post_init__(self) -> None:
        """Reject settings that would leave secrets in place."""
        for name in ("ignored_key_patterns", "allowed_values"):
            if "" in getattr(self, name):
                raise ValueError(
                    f"{name}: an empty pattern exempts everything from redaction; "
                    "remove it, or set the variable that it refers to"
                )
        if self.hash_function in _KEYED_HASHES and not self.hmac_key:
            raise ValueError(f"hmac_key is required for {self.hash_function}")
        if self.hmac_key and self.hash_function in _HASHES:
            raise ValueError(
                f"hmac_key: {self.hash_function} uses no key; use hmac-sha256, or "
                "remove hmac_key"
            )
        RedactionRules(self)

    def ineffective(self) -> Iterator[tuple[str, str]]:
        if self.allow_all_keys and self.allowed_keys:
            yield "allowed_keys", "allow_all_keys keeps every attribute"
        if self.hmac_key and not self.hash_function:
            yield "hmac_key", "hash_function is not set"
        if self.masking_string and self.hash_function:
            yield "masking_string", "hash_function is set"


@final
class Redaction:
    """Processor that redacts every string in spans and log records."""

    def __init__(
        self,
        _name: str,
        settings: RedactionSettings,
        next_consumer: Consumer[Batch],
        _accounting: SpanAccounting,
    ) -> None:
        self._next_consumer = next_consumer
        self._rewriter = RequestRewriter(RedactionRules(settings))

    async def consume(self, batch: Batch) -> None:
        # Matching every string of a large request would stall the event loop.
        redacted = await asyncio.to_thread(self._redact, batch)
        if redacted is not None:
            await self._next_consumer.consume(redacted)

    def _redact(self, batch: Batch) -> Batch | None:
        request = self._rewriter.apply(batch.encode(), batch.signal)
        return decode_batch(request, batch.signal)[0]


@final
class RedactionRules:
    """The `RewriteRules` for redaction. Unchanged values are returned as the same object."""

    def __init__(self, settings: RedactionSettings) -> None:
        """Compile the patterns; raises ValueError for an invalid one."""
        self._settings = settings
        self._allowed = frozenset(settings.allowed_keys)
        self._ignored = frozenset(settings.ignored_keys)
        self._ignored_patterns = compile_patterns(
            "ignored_key_patterns", settings.ignored_key_patterns
        )
        self._blocked_keys = compile_patterns(
            "blocked_key_patterns", settings.blocked_key_patterns
        )
        self._blocked_values = compile_patterns(
            "blocked_values", settings.blocked_values
        )
        self._allowed_values = compile_patterns(
            "allowed_values", settings.allowed_values
        )
        self._mask = _mask_function(settings)
        self._cached_key_rule = lru_cache(_CACHED_KEYS)(self._key_rule)
        self._members = MemberMasker(
            lambda key: any(self._rule_for(key)[:2]),
            self._member_replacement,
            too_deep=settings.masking_string or _MASK,
        )

    def text(self, text: str) -> str:
        """Return `text` with blocked JSON members and blocked values masked."""
        return self._mask_values(self._mask_members(text))

    def _mask_members(self, text: str) -> str:
        return self._members.mask(text) if self._blocked_keys else text

    def _member_replacement(self, key: str, value: str, is_string: bool) -> str | None:  # noqa: FBT001  # a callback
        """Apply the rules of `_entry` to an ignored or blocked member of JSON text."""
        is_text = is_string or self._settings.redact_all_types
        is_scalar = is_string or not value.startswith(("{", "["))
        if self._rule_for(key)[0] or (
            is_text and is_scalar and matches_any(self._allowed_values, value)
        ):
            return None
        return self._mask(value.encode() if is_text else b"").decode()

    def _mask_bytes(self, data: bytes) -> bytes:
        if self._blocked_keys and b'"' in data:
            try:
                text = data.decode()
            except UnicodeDecodeError:
                return self._mask_matches(data)
            if (masked := self._mask_members(text)) is not text:
                data = masked.encode()
        return self._mask_matches(data)

    def _mask_values(self, text: str) -> str:
        """Return `text` with blocked values masked, unless it is an allowed value."""
        if self._allowed_values and matches_any(self._allowed_values, text):
            return text
        data = text.encode()
        masked = self._mask_matches(data)
        return text if masked is data else masked.decode(errors="replace")

    def attribute(self, attribute: KeyValue) -> tuple[str, KeyValue | None]:
        if not self._is_kept(attribute[0]):
            return "redacted", None
        mark, result = self._entry(attribute, None)
        if (
            result is not None
            and mark != "ignored"
            and self._settings.redact_all_types
            and isinstance(result[1], tuple | ValueMap)
        ):
            # The Collector matches the JSON form, so a pattern may span several items.
            text = _as_text(result[1])
            if (masked := self._mask_values(text)) is not text:
                return "masked", (result[0], masked)
        return mark, result

    def body(self, body: AnyValue) -> tuple[Marks, AnyValue]:
        marks: list[tuple[str, str]] = []
        result = self._value(body, marks)
        if result is not body and not isinstance(body, ValueMap):
            marks.append(("masked", "body"))
        return [(f"body.{mark}", key) for mark, key in marks], result

    def summary(self, marks: Marks) -> Attributes:
        if self._settings.summary not in {"info", "debug"}:
            return ()
        summary: dict[str, AnyValue] = {}
        for mark in sorted({mark for mark, _ in marks}):
            keys = sorted(self._key(key) for other, key in marks if other == mark)
            if self._settings.summary == "debug" and not mark.endswith("ignored"):
                summary[f"redaction.{mark}.keys"] = ",".join(keys)
            summary[f"redaction.{mark}.count"] = len(keys)
        return tuple(summary.items())

    def _key_rule(self, key: str) -> tuple[bool, bool, str]:
        """Return whether `key` is ignored, whether it is blocked, and its masked form."""
        is_ignored = key in self._ignored or matches_any(self._ignored_patterns, key)
        return is_ignored, matches_any(self._blocked_keys, key), self._key(key)

    def _rule_for(self, key: str) -> tuple[bool, bool, str]:
        is_short = len(key) <= _MAX_CACHED_KEY_CHARS
        return self._cached_key_rule(key) if is_short else self._key_rule(key)

    def _is_kept(self, key: str) -> bool:
        return (
            self._settings.allow_all_keys
            or key in self._allowed
            or self._rule_for(key)[0]
        )

    def _key(self, key: str) -> str:
        return key if key in self._allowed else self._mask_values(key)

    def _entry(
        self, entry: KeyValue, body_marks: list[tuple[str, str]] | None
    ) -> tuple[str, KeyValue | None]:
        """Redact an attribute or a map entry; `body_marks` is None outside log bodies."""
        key, value = entry
        is_ignored, is_blocked, masked_key = self._rule_for(key)
        if is_ignored:
            return "ignored", entry
        if body_marks is not None and not self._is_kept(key):
            return "redacted", None
        is_text = isinstance(value, str) or self._settings.redact_all_types
        mark, result = "", value
        if (
            is_text
            and self._allowed_values
            and not isinstance(value, tuple | ValueMap)
            and matches_any(self._allowed_values, _as_text(value))
        ):
            mark = "allowed"
            if isinstance(value, str):
                # One allowed member does not exempt the rest of a document.
                result = self._mask_members(value)
        elif is_blocked:
            # Like the Collector, hash an empty string for types that are not matched.
            data = _as_text(value).encode() if is_text else b""
            mark, result = "masked", self._mask(data).decode()
        else:
            result = self._value(value, body_marks)
        if result is value and masked_key == key:
            return mark, entry
        return "masked", (masked_key, result)

    def _value(
        self, value: AnyValue, body_marks: list[tuple[str, str]] | None
    ) -> AnyValue:
        match value:
            case str():
                return self.text(value)
            case tuple():
                items = tuple(self._value(item, body_marks) for item in value)
                is_same = all(a is b for a, b in zip(items, value, strict=True))
                return value if is_same else items
            case ValueMap():
                return self._map(value, body_marks)
            case bytes() if (masked := self._mask_bytes(value)) is not value:
                return masked
        if value is None or (
            body_marks is None and not self._settings.redact_all_types
        ):
            return value
        text = _as_text(value)
        return value if (result := self._mask_values(text)) is text else result

    def _map(
        self, value: ValueMap, body_marks: list[tuple[str, str]] | None
    ) -> ValueMap:
        entries = []
        is_same = True
        for entry in value.entries:
            mark, result = self._entry(entry, body_marks)
            if mark and body_marks is not None:
                body_marks.append((mark, entry[0]))
            is_same &= result is entry
            if result is not None:
                entries.append(result)
        return value if is_same else ValueMap(tuple(entries))

    def _mask_matches(self, data: bytes) -> bytes:
        masked = data
        for pattern in self._blocked_values:
            if pattern.search(masked):
                # An empty match hides nothing, and may lie inside a character.
                masked = pattern.sub(lambda hit: hit[0] and self._mask(hit[0]), masked)
        return data if masked == data else masked


def _as_text(value: AnyValue) -> str:
    """Return the text form that the Collector matches."""
    plain = _as_json(value)
    if value is None or isinstance(plain, str):
        return str(plain or "")
    return json.dumps(plain, ensure_ascii=False, separators=(",", ":"))


def _as_json(value: AnyValue) -> object:
    match value:
        case bytes():
            return base64.b64encode(value).decode()
        case tuple():
            return [_as_json(item) for item in value]
        case ValueMap(entries):
            return {key: _as_json(item) for key, item in entries}
        case float() if value.is_integer():
            return int(value)
    return value


def _mask_function(settings: RedactionSettings) -> Callable[[bytes], bytes]:
    function = settings.hash_function
    if name := _HASHES.get(function):
        return lambda data: (
            hashlib.new(name, data, usedforsecurity=False).hexdigest().encode()
        )
    if keyed := _KEYED_HASHES.get(function):
        key = settings.hmac_key.encode()
        return lambda data: hmac.new(key, data, keyed).hexdigest().encode()
    mask = (settings.masking_string or _MASK).encode()
    return lambda _data: mask
