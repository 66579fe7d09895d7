"""The sanitiser itself: attribute by attribute, text by text."""

import os
import re
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache, partial
from typing import Any, Final, Literal, final, get_args

from opentelemetry.util.types import AttributeValue

from zerostate.semconv.model import Sensitivity
from zerostate.semconv.sensitivity import SENSITIVITY
from zerostate.telemetry.json_text import is_json, shorten_json, starts_like_json
from zerostate.telemetry.sanitising.config import (
    CLASS_ACTIONS,
    DEFAULT_VALUE_CHARS,
    MAX_VALUE_CHARS,
    Action,
    SanitiseConfig,
)
from zerostate.telemetry.sanitising.json_redaction import redact_json
from zerostate.telemetry.sanitising.secret_names import (
    REDACTED,
    SecretNames,
    is_schema,
    is_secret_number,
)
from zerostate.telemetry.sanitising.secret_patterns import (
    PRIVATE_KEY,
    SHAPES,
    Shape,
    fold,
    may_hold_secret,
)
from zerostate.telemetry.truncation import (
    CUT_TYPES,
    KEEPS_END,
    CutBytes,
    CutText,
    as_cut,
    truncate,
    without_middle,
)

MAX_EVIDENCE_BYTES: Final = 4096
"""Largest signed record that leaves, in bytes (the registry's bound). A larger one is
dropped: cut short, it would prove nothing."""

MAX_DEPTH: Final = 16
"""Deepest nesting of a value that is looked at: as deep as spans keep them."""

OVERLAP_CHARS: Final = 512
"""How far beyond the cut a text is looked at, in characters, so that a secret across
the cut is whole when it is looked for."""

MAX_KEYS: Final = 4096
"""Attribute keys whose rule is remembered."""

MAX_JSON_LEVELS: Final = 8
"""Levels of JSON inside JSON strings that are parsed; deeper ones are plain text."""

UNREGISTERED: Final[Sensitivity] = "guild"
"""Class of an attribute that the registry does not know: a user's own."""

_HASH_DIGITS: Final = 16

_Plan = Literal["evidence", "keep", "truncate", "hash", "mask", "drop"]

_STRICTNESS: Final[tuple[_Plan, ...]] = get_args(_Plan)
"""An entry of a mapping follows the stricter of its own rule and the mapping's."""


@final
class Sanitiser:
    """Says what of an attribute may leave. Made by `build_sanitiser`.

    Pure but for its counts: the same key and value always give the same answer, so
    callers may remember it (then `sanitised` counts what they asked). Safe to share
    between threads. Never raises: what it cannot look into does not leave.

    Attributes:
        sanitised: How many values were changed, by rule: a class's or attribute's
            action (``hash``), a secret's shape (``aws_key``), ``secret_name``, a
            pattern of the user's (``pattern.<name>``), ``too_long``, ``error``.
    """

    __slots__ = (
        "_config",
        "_hash_key",
        "_max_chars",
        "_may_hold_secret",
        "_patterns",
        "_plans",
        "_quick_chars",
        "_secret_names",
        "_shapes",
        "sanitised",
    )

    def __init__(
        self, config: SanitiseConfig, longest_chars: int = DEFAULT_VALUE_CHARS
    ) -> None:
        self.sanitised: Final[Counter[str]] = Counter()
        self._config: Final = config
        self._hash_key: Final = config.hash_key or os.urandom(32)
        self._patterns: Final = [
            (f"pattern.{name}", re.compile(text))
            for name, text in config.patterns.items()
        ]
        self._shapes: Final[tuple[Shape, ...]] = SHAPES if config.enabled else ()
        self._secret_names: Final = SecretNames(config.secret_names)
        self._may_hold_secret: Final = (
            _is_json_or_may_hold_secret if config.secret_names else may_hold_secret
        )
        self._plans: Final[dict[str, _Plan]] = {}
        if "hash" in config.attributes.values() or config.audience != "operator":
            # Here, not on the exporting thread: a fork during an import would leave
            # its lock held in the child. Not always: OpenSSL takes megabytes.
            import hmac  # noqa: F401, PLC0415  # see above
        if config.max_value_chars is not None:
            longest_chars = config.max_value_chars
        elif not config.enabled:
            longest_chars = sys.maxsize
        self._max_chars: Final = longest_chars
        # Up to which length the quick look alone can clear a text.
        self._quick_chars: Final = -1 if self._patterns else longest_chars

    def __call__(self, key: str, value: AttributeValue) -> AttributeValue | None:
        """Return what may leave of the attribute `key`: of a span, event or link.

        Returns:
            `value` itself if there is nothing against it; None to leave it out.
        """
        try:
            plan = self._plans.get(key) or self._plan(key)
            if plan == "keep":
                kind = type(value)
                if kind is str:
                    text: str = value  # type: ignore[assignment]  # as just seen
                    if len(text) <= self._quick_chars and not self._may_hold_secret(
                        text
                    ):
                        return text
                    return self._cleaned(text, keeps_end=key.endswith(KEEPS_END))
                if kind is int or kind is bool or kind is float:
                    return value
                if kind is CutText:
                    return self._cleaned(value, keeps_end=key.endswith(KEEPS_END))  # type: ignore[arg-type]  # as just seen
            return self._by_plan(plan, key, value, 0)  # type: ignore[return-value]  # as given
        except Exception:  # noqa: BLE001  # export goes on; counted, and nothing leaves
            self._count("error")
            return None

    def free_chars(self, key: str) -> int:
        """Return how long a text of the attribute `key` may be and leave unasked.

        That holds if `find_mark` finds nothing in it, and for any number. -1: ask always.
        """
        return self._quick_chars if self._plan(key) == "keep" else -1

    def clean_text(self, text: str) -> str:
        """Return `text` without the secrets in it.

        For what has no key: a status description, a log message.
        """
        try:
            return self._cleaned(str.__str__(text))
        except Exception:  # noqa: BLE001  # as in __call__
            self._count("error")
            return REDACTED

    # Which rule

    def _plan(self, key: str) -> _Plan:
        plan = self._new_plan(key)
        if len(self._plans) >= MAX_KEYS:
            self._plans.clear()
        self._plans[key] = plan
        return plan

    def _new_plan(self, key: str) -> _Plan:
        action: Action | None = self._config.attributes.get(key)
        if action is not None:
            return action
        sensitivity = SENSITIVITY.get(key)
        if sensitivity is None:
            if self._config.enabled and self._secret_names.matches_attribute(key):
                return "mask"
            sensitivity = UNREGISTERED
        return self._class_plan(sensitivity)

    def _class_plan(self, sensitivity: Sensitivity) -> _Plan:
        action = CLASS_ACTIONS[self._config.audience][sensitivity]
        return "evidence" if (sensitivity, action) == ("evidence", "keep") else action

    # What a rule does

    def _by_plan(self, plan: _Plan, key: str, value: object, depth: int) -> object:
        if plan == "drop":
            self._count("drop")
            return None
        if plan == "evidence" and isinstance(value, bytes):
            return self._evidence(value)
        if plan == "mask":
            if _is_secret(key, value):
                return self._masked(value)
            plan = self._class_plan(UNREGISTERED)
        if isinstance(value, list | tuple | Mapping):
            return self._nested(plan, value, depth + 1)
        return self._leaf(plan, value)

    def _evidence(self, value: bytes) -> bytes | None:
        if len(value) <= MAX_EVIDENCE_BYTES:
            return value
        self._count("too_long")
        return None

    def _masked(self, value: object) -> str:
        if value != REDACTED:
            self._count("secret_name")
        return REDACTED

    def _nested(
        self,
        plan: _Plan,
        value: list[object] | tuple[object, ...] | Mapping[object, object],
        depth: int,
    ) -> object:
        if depth > MAX_DEPTH:
            self._count("too_deep")
            return None
        if isinstance(value, Mapping):
            return _with_cuts_known(
                {
                    self.clean_text(str(key)): self._by_plan(
                        max(plan, self._plan(str(key)), key=_STRICTNESS.index),
                        str(key),
                        item,
                        depth,
                    )
                    for key, item in value.items()
                }
            )
        items = [self._by_plan(plan, "", item, depth) for item in value]
        if all(new is old for new, old in zip(items, value, strict=True)):
            return value
        return _with_cuts_known(items if isinstance(value, list) else tuple(items))

    def _leaf(self, plan: _Plan, value: object) -> object:
        if value is None:
            return None
        if isinstance(value, bytes):
            return self._bytes(plan, value)
        if isinstance(value, str):
            return self._text(plan, str.__str__(value))
        if isinstance(value, int | float):
            if plan != "hash":
                return value
            self._count("hash")
            return None
        return self._text(plan, str(value))

    def _bytes(self, plan: _Plan, value: bytes) -> object:
        encoding = _encoding_of(value)
        text = self._text(plan, value.decode(encoding))
        if plan == "hash":
            return text
        left = text.encode(encoding, "backslashreplace")
        if left == value:
            return value
        return CutBytes(left) if type(text) is CutText else left

    def _text(self, plan: _Plan, text: str) -> str:
        if plan == "hash":
            self._count("hash")
            return self._hashed(text)
        cleaned = self._cleaned(text)
        if plan == "truncate" and len(cleaned) > self._config.truncate_chars:
            self._count("truncate")
            return truncate(cleaned, self._config.truncate_chars)
        return cleaned

    def _hashed(self, text: str) -> str:
        import hmac  # noqa: PLC0415  # loaded by the constructor where it is needed

        data = text.encode("utf-8", "surrogatepass")
        return hmac.digest(self._hash_key, data, "sha256").hex()[:_HASH_DIGITS]

    # Texts

    def _cleaned(self, text: str, *, keeps_end: bool = False) -> str:
        limit = self._max_chars
        if len(text) <= limit:
            return self._scrubbed(text)
        self._count("too_long")
        if (short := self._short_json(text)) is not None:
            return short
        return self._both_ends(text) if keeps_end else self._beginning(text)

    def _short_json(self, text: str) -> CutText | None:
        # Redacted before it is shortened, since a cut may go through a secret.
        most = max(2 * self._max_chars, MAX_VALUE_CHARS)
        bounded = shorten_json(text, most) if len(text) > most else text
        if bounded is None or not is_json(bounded):
            return None
        short = shorten_json(self._scrubbed(bounded), self._max_chars, keeps_ends=True)
        return None if short is None else CutText(short)

    def _beginning(self, text: str) -> CutText:
        window = text[: self._max_chars + OVERLAP_CHARS]
        cleaned = self._scrubbed(window)
        if len(window) < len(text):
            # The window's end may be half a secret, which no shape knows.
            cleaned = cleaned[: max(0, len(cleaned) - OVERLAP_CHARS)]
        return CutText(cleaned[: self._max_chars])

    def _both_ends(self, text: str) -> str:
        # Looked at whole, since a cut may go through a secret; but not without bound.
        most = max(self._max_chars, MAX_VALUE_CHARS)
        if len(text) > most:
            text = without_middle(text, most)
        cleaned = self._scrubbed(text)
        if len(cleaned) <= self._max_chars:
            return cleaned
        return without_middle(cleaned, self._max_chars)

    def _scrubbed(self, text: str, json_level: int = 0) -> str:
        is_suspect = bool(self._shapes) and self._may_hold_secret(text)
        if not (is_suspect or self._patterns):
            return text
        if json_level < MAX_JSON_LEVELS and is_json(text):
            return self._scrubbed_json(text, json_level + 1)
        if is_suspect:
            text = self._without_shapes(text)
        for name, pattern in self._patterns:
            text = self._replaced(name, pattern.sub(REDACTED, text), text)
        return text

    def _scrubbed_json(self, text: str, json_level: int) -> str:
        # These may span several values: a key and its value, or the lines of a PEM file.
        matches = [m.span() for _, rule in self._patterns for m in rule.finditer(text)]
        if self._shapes:
            matches += [m.span() for m in PRIVATE_KEY.pattern.finditer(text) if m[1]]
        names = self._secret_names
        return redact_json(
            text,
            # Keys and short values repeat in every element of an array.
            clean=cache(partial(self._scrubbed, json_level=json_level)),
            is_secret_key=cache(
                lambda k: self._config.enabled and names.matches_member(k)
            ),
            matches=matches,
            count_masked=partial(self._count, "secret_name"),
        )

    def _without_shapes(self, text: str) -> str:
        folded = fold(text)
        for shape in self._shapes:
            if any(trigger in folded for trigger in shape.triggers):
                new = self._replaced(shape.name, shape.removed(text, folded), text)
                if new is not text:
                    text, folded = new, fold(new)
        return text

    def _replaced(self, rule: str, new: str, old: str) -> str:
        if new == old:
            return old
        self._count(rule)
        return new

    def _count(self, rule: str) -> None:
        # No lock: a finaliser or signal handler may end a span in the middle of this.
        # With the key present, the increment makes no call at which threads switch.
        self.sanitised.setdefault(rule, 0)
        self.sanitised[rule] += 1


def build_sanitiser(
    config: SanitiseConfig | None = None, *, allowed_chars: int | None = None
) -> Sanitiser:
    """Return what sanitises as `config` says.

    Args:
        config: None takes the defaults: known secrets are taken out, and attributes of
            the registry's class ``secret``; everything else is kept.
        allowed_chars: How long a text may be by somebody's wish, where `config` does
            not say.
    """
    longest = max(allowed_chars or 0, DEFAULT_VALUE_CHARS)
    return Sanitiser(config if config is not None else SanitiseConfig(), longest)


def _is_json_or_may_hold_secret(text: str) -> bool:
    return starts_like_json(text) is not None or may_hold_secret(text)


def _is_secret(key: str, value: object) -> bool:
    """Return whether `value` is masked, given that `key` names a secret."""
    if isinstance(value, bool | None):
        return False
    if isinstance(value, int | float):
        return is_secret_number(key, value)
    return not is_schema(value)


def _encoding_of(value: bytes) -> str:
    """Return UTF-8 for JSON, otherwise Latin-1, which preserves every byte."""
    try:
        is_utf8_json = value.startswith((b"{", b"[")) and is_json(value.decode())
    except UnicodeDecodeError:
        is_utf8_json = False
    return "utf-8" if is_utf8_json else "latin-1"


def _with_cuts_known(value: dict[str, Any] | Sequence[Any]) -> object:
    """Return `value` in the class that says whether something in it was cut."""
    items = value.values() if isinstance(value, dict) else value
    return as_cut(value) if any(type(item) in CUT_TYPES for item in items) else value
