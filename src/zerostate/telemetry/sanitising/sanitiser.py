"""The sanitiser, which applies the redaction rules to attributes and strings."""

import operator
import os
import re
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal, TypeVar, final, get_args

from opentelemetry.util.types import AttributeValue

from zerostate._base.json_syntax import is_json
from zerostate._base.redaction.redactor import Redactor, encoding_of
from zerostate._base.redaction.secret_names import REDACTED, is_ambiguous_name
from zerostate.semconv.model import Sensitivity
from zerostate.semconv.sensitivity import SENSITIVITY
from zerostate.telemetry.sanitising.config import (
    CLASS_ACTIONS,
    DEFAULT_VALUE_CHARS,
    MAX_VALUE_CHARS,
    Action,
    SanitiseConfig,
)
from zerostate.telemetry.sanitising.json_text import shorten_json
from zerostate.telemetry.sanitising.truncation import (
    STACKTRACE_SUFFIXES,
    TRUNCATED_TYPES,
    TruncatedBytes,
    TruncatedStr,
    is_numeric,
    mark_truncated,
    truncate,
    truncate_middle,
)

MAX_EVIDENCE_BYTES: Final = 4096
"""Maximum size of an exported signed record (the registry's limit).

Larger records are dropped, because a truncated one could not be verified.
"""

MAX_DEPTH: Final = 16
"""Maximum nesting depth that is scanned; the same as the recorder's limit."""

OVERLAP_CHARS: Final = 512
"""Number of characters scanned beyond a truncation point, to detect secrets that cross it."""

MAX_KEYS: Final = 4096
"""Size of the cache of rules by attribute key."""

MAX_CLEAN_TEXTS: Final = 256
CLEAN_TEXT_CHARS: Final = range(65, 4097)
"""Limits of the cache of unchanged strings, such as SQL. The encoder caches shorter ones."""

UNREGISTERED: Final[Sensitivity] = "guild"
"""Sensitivity class of attributes that are not in the registry."""

_HASH_DIGITS: Final = 16

_Plan = Literal["evidence", "keep", "truncate", "hash", "mask", "drop"]

_Structure = TypeVar("_Structure")

_STRICTNESS: Final[tuple[_Plan, ...]] = get_args(_Plan)
"""Actions ordered by strictness. A mapping entry uses the stricter of its own action and its parent's.
"""


@final
class Sanitiser:
    """Callable that returns the exportable form of an attribute; see `build_sanitiser`.

    Pure except for its counters, so callers may cache results (cache hits are not counted).
    Thread-safe. Never raises: a value that cannot be inspected is dropped.

    Attributes:
        sanitised: Number of changed values by rule: an action (``hash``), a built-in
            pattern (``aws_key``), ``secret_name``, a custom pattern
            (``pattern.<name>``), ``too_long`` or ``error``.
    """

    __slots__ = (
        "_clean_texts",
        "_config",
        "_configured_keys",
        "_hash_key",
        "_max_chars",
        "_plans",
        "_quick_chars",
        "_redactor",
        "sanitised",
    )

    def __init__(
        self, config: SanitiseConfig, longest_chars: int = DEFAULT_VALUE_CHARS
    ) -> None:
        self.sanitised: Final[Counter[str]] = Counter()
        self._config: Final = config
        self._hash_key: Final = config.hash_key or os.urandom(32)
        self._redactor: Final = Redactor(
            config.secret_names,
            [
                (f"pattern.{name}", re.compile(text))
                for name, text in config.patterns.items()
            ],
            is_enabled=config.enabled,
            count=self._count,
        )
        # A log line names a nested value by its path.
        self._configured_keys: Final = {
            name for key in config.attributes for name in (key, key.rpartition(".")[2])
        }
        self._plans: Final[dict[str, _Plan]] = {}
        self._clean_texts: Final[set[str]] = set()
        if "hash" in config.attributes.values() or config.audience != "operator":
            # Import now rather than on the export thread, where a fork during the
            # import would leave the import lock held in the child. Only if needed:
            # OpenSSL takes megabytes.
            import hmac  # noqa: F401, PLC0415  # see above
        if config.max_value_chars is not None:
            longest_chars = config.max_value_chars
        elif not config.enabled:
            longest_chars = sys.maxsize
        self._max_chars: Final = longest_chars
        # Maximum length of a string that the prefilter alone can clear.
        self._quick_chars: Final = -1 if config.patterns else longest_chars

    def __call__(self, key: str, value: AttributeValue) -> AttributeValue | None:
        """Return the exportable value of attribute `key`, or None to drop it.

        A value that needs no change is returned as is.
        """
        try:
            plan = self._plans.get(key) or self._plan(key)
            if plan == "keep":
                kind = type(value)
                if kind is str:
                    text: str = value  # type: ignore[assignment]  # checked above
                    return text if text in self._clean_texts else self._kept(key, text)
                if is_numeric(value):
                    return value
                if kind is TruncatedStr:
                    keeps_end = key.endswith(STACKTRACE_SUFFIXES)
                    return self._cleaned(value, keeps_end=keeps_end)  # type: ignore[arg-type]  # checked above
            return self._apply_plan(plan, key, value, 0)  # type: ignore[return-value]  # same type as the input
        except Exception:  # noqa: BLE001  # fail closed; counted
            self._count("error")
            return None

    def free_chars(self, key: str) -> int:
        """Return the maximum length of a string under `key` that may bypass the sanitiser.

        Only numbers, and strings that `find_mark` does not match, qualify. -1 disables
        the bypass.
        """
        return self._quick_chars if self._plan(key) == "keep" else -1

    def clean_text(self, text: str) -> str:
        """Redact secrets in a string that has no key, such as a status or log message."""
        try:
            return self._cleaned(str.__str__(text))
        except Exception:  # noqa: BLE001  # as in __call__
            self._count("error")
            return REDACTED

    def mask_items(self, value: _Structure) -> _Structure:
        """Mask the items of nested mappings and sequences that their keys or neighbours identify.

        Other strings are not inspected, and keys with a configured action are left to it.
        """
        masked: _Structure = self._redactor.structure(value, self._configured_keys)
        return masked

    # Rule selection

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
            if self._config.enabled and (
                self._redactor.names.matches_attribute(key) or is_ambiguous_name(key)
            ):
                return "mask"
            sensitivity = UNREGISTERED
        return self._class_plan(sensitivity)

    def _class_plan(self, sensitivity: Sensitivity) -> _Plan:
        action = CLASS_ACTIONS[self._config.audience][sensitivity]
        return "evidence" if (sensitivity, action) == ("evidence", "keep") else action

    # Rule application

    def _apply_plan(self, plan: _Plan, key: str, value: object, depth: int) -> object:
        if plan == "drop":
            self._count("drop")
            return None
        if plan == "evidence" and isinstance(value, bytes):
            return self._evidence(value)
        if plan == "mask":
            if self._redactor.names.is_secret(key, value):
                return self._masked(value)
            plan = self._class_plan(UNREGISTERED)
        if isinstance(value, list | tuple | Mapping):
            is_outermost = depth == 0 and plan != "hash"
            masked = self.mask_items(value) if is_outermost else value
            return self._nested(plan, masked, depth + 1)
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
            return _mark_if_truncated(
                {
                    self.clean_text(str(key)): self._apply_plan(
                        max(plan, self._plan(str(key)), key=_STRICTNESS.index),
                        str(key),
                        item,
                        depth,
                    )
                    for key, item in value.items()
                }
            )
        items = [self._apply_plan(plan, "", item, depth) for item in value]
        if all(map(operator.is_, items, value)):
            return value
        return _mark_if_truncated(items if isinstance(value, list) else tuple(items))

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
        encoding = encoding_of(value)
        text = self._text(plan, value.decode(encoding))
        if plan == "hash":
            return text
        encoded = text.encode(encoding, "backslashreplace")
        if encoded == value:
            return value
        return TruncatedBytes(encoded) if type(text) is TruncatedStr else encoded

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

    # Strings

    def _kept(self, key: str, text: str) -> str:
        cleaned = text
        if len(text) > self._quick_chars or self._redactor.may_hold_secret(text):
            cleaned = self._cleaned(text, keeps_end=key.endswith(STACKTRACE_SUFFIXES))
        if cleaned is text and len(text) in CLEAN_TEXT_CHARS:
            if len(self._clean_texts) >= MAX_CLEAN_TEXTS:
                self._clean_texts.clear()
            self._clean_texts.add(text)
        return cleaned

    def _cleaned(self, text: str, *, keeps_end: bool = False) -> str:
        limit = self._max_chars
        if len(text) <= limit:
            return self._redactor.text(text)
        self._count("too_long")
        if (short := self._short_json(text)) is not None:
            return short
        return self._truncate_middle(text) if keeps_end else self._truncate_tail(text)

    def _short_json(self, text: str) -> TruncatedStr | None:
        # Redact before truncating, because truncation could split a secret.
        scan_limit = max(2 * self._max_chars, MAX_VALUE_CHARS)
        bounded = shorten_json(text, scan_limit) if len(text) > scan_limit else text
        if bounded is None or not is_json(bounded):
            return None
        short = shorten_json(
            self._redactor.text(bounded), self._max_chars, keeps_ends=True
        )
        return None if short is None else TruncatedStr(short)

    def _truncate_tail(self, text: str) -> TruncatedStr:
        window = text[: self._max_chars + OVERLAP_CHARS]
        cleaned = self._redactor.text(window)
        if len(window) < len(text):
            # The window may end in a partial secret that no pattern matches.
            cleaned = cleaned[: max(0, len(cleaned) - OVERLAP_CHARS)]
        return TruncatedStr(cleaned[: self._max_chars])

    def _truncate_middle(self, text: str) -> str:
        # Scan the entire string, up to a limit, because truncation could split a
        # secret.
        scan_limit = max(self._max_chars, MAX_VALUE_CHARS)
        if len(text) > scan_limit:
            text = truncate_middle(text, scan_limit)
        cleaned = self._redactor.text(text)
        if len(cleaned) <= self._max_chars:
            return cleaned
        return truncate_middle(cleaned, self._max_chars)

    def _count(self, rule: str) -> None:
        # No lock: a finaliser or signal handler may end a span in the middle of this.
        # With the key present, the increment makes no call at which threads switch.
        self.sanitised.setdefault(rule, 0)
        self.sanitised[rule] += 1


def build_sanitiser(
    config: SanitiseConfig | None = None, *, allowed_chars: int | None = None
) -> Sanitiser:
    """Build a `Sanitiser` from `config`.

    Args:
        config: By default, known secrets and attributes of class ``secret`` are removed and
            everything else is exported.
        allowed_chars: Raises the default string length limit; ignored if `config` sets one.
    """
    longest = max(allowed_chars or 0, DEFAULT_VALUE_CHARS)
    return Sanitiser(config if config is not None else SanitiseConfig(), longest)


def _mark_if_truncated(value: dict[str, Any] | Sequence[Any]) -> object:
    """Wrap `value` in a truncation marker type if any of its items was truncated."""
    items = value.values() if isinstance(value, dict) else value
    return (
        mark_truncated(value)
        if any(type(item) in TRUNCATED_TYPES for item in items)
        else value
    )
