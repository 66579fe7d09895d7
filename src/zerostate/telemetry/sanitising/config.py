"""Sanitiser settings and their validation."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, Literal, get_args

from zerostate.errors import ConfigError
from zerostate.semconv.model import Sensitivity

Action = Literal["keep", "truncate", "hash", "drop"]
"""Redaction action for an attribute; see `SanitiseConfig.attributes`."""

Audience = Literal["operator", "guild", "public"]
"""Readers of the exported spans."""

MAX_PATTERNS: Final = 32
"""Maximum number of custom patterns; each one scans every new string."""

MAX_PATTERN_CHARS: Final = 512

DEFAULT_VALUE_CHARS: Final = 16_384

MAX_VALUE_CHARS: Final = 1 << 20
"""Upper limit of `SanitiseConfig.max_value_chars`.

Input is bounded because some patterns take superlinear time.
"""

MIN_HASH_KEY_BYTES: Final = 16
"""Minimum key length, so that hashes of guessable values resist brute force."""

CLASS_ACTIONS: Final[Mapping[Audience, Mapping[Sensitivity, Action]]] = {
    "operator": {
        "public": "keep",
        "guild": "keep",
        "private": "keep",
        "secret": "drop",
        "evidence": "keep",
    },
    "guild": {
        "public": "keep",
        "guild": "keep",
        "private": "hash",
        "secret": "drop",
        "evidence": "keep",
    },
    # Signed records identify their parties, so they are not public.
    "public": {
        "public": "keep",
        "guild": "hash",
        "private": "drop",
        "secret": "drop",
        "evidence": "drop",
    },
}
"""Action for each audience and sensitivity class."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SanitiseConfig:
    """Settings for redacting spans before export."""

    enabled: bool = True
    """If False, built-in secret detection and the default length limit are disabled.

    Attributes of class ``secret`` are still dropped, and `audience` and `attributes`
    still apply.
    """

    audience: Audience = "operator"
    """Who reads the spans: the peer's operator, a guild or the public.

    Selects the action for each sensitivity class; unregistered attributes are treated
    as ``guild``.
    """

    attributes: Mapping[str, Action] = field(default_factory=dict)
    """Per-attribute actions that override the class's: keep, truncate (to
    `truncate_chars`), hash (16 hex digits of HMAC-SHA256; numbers are dropped) or drop.
    """

    patterns: Mapping[str, str] = field(default_factory=dict)
    """Named regular expressions whose matches are redacted and counted under the name;
    at most 32, of up to 512 characters. Catastrophic backtracking slows down the export
    thread, not the application's threads.
    """

    secret_names: tuple[str, ...] = ()
    """Secret names in addition to ``password``, ``token``, ``api_key`` etc.

    The value of an attribute whose key ends in one of them is redacted entirely.
    """

    hash_key: bytes | None = field(default=None, repr=False)
    """HMAC key of at least 16 bytes.

    Use the same key in all processes whose hashes should be comparable; None generates
    a random key.
    """

    truncate_chars: int = 64
    """Length to which the ``truncate`` action shortens a string."""

    max_value_chars: int | None = None
    """Maximum string length.

    Longer strings are truncated, so that nothing is exported unscanned. Defaults to
    16,384, or to OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT if that is higher.
    """

    def __post_init__(self) -> None:
        problems = [*self._choice_problems(), *self._pattern_problems()]
        if self.hash_key is not None and len(self.hash_key) < MIN_HASH_KEY_BYTES:
            problems.append(
                f"sanitise.hash_key: must be at least {MIN_HASH_KEY_BYTES} bytes,"
                f" got {len(self.hash_key)}"
            )
        if self.truncate_chars < 1:
            problems.append(
                f"sanitise.truncate_chars: must be >= 1, got {self.truncate_chars}"
            )
        chars = self.max_value_chars
        if chars is not None and not 1 <= chars <= MAX_VALUE_CHARS:
            problems.append(
                f"sanitise.max_value_chars: {chars} is not between 1 and"
                f" {MAX_VALUE_CHARS}"
            )
        if any(not name.strip() for name in self.secret_names):
            problems.append("sanitise.secret_names: names must not be empty")
        if problems:
            raise ConfigError(*problems)

    def _choice_problems(self) -> list[str]:
        problems = []
        if self.audience not in get_args(Audience):
            known = ", ".join(get_args(Audience))
            problems.append(
                f"sanitise.audience: {self.audience!r} is not one of {known}"
            )
        problems += [
            f"sanitise.attributes: {key}: {action!r} is not one of"
            f" {', '.join(get_args(Action))}"
            for key, action in self.attributes.items()
            if action not in get_args(Action)
        ]
        return problems

    def _pattern_problems(self) -> list[str]:
        problems = []
        if len(self.patterns) > MAX_PATTERNS:
            problems.append(
                f"sanitise.patterns: at most {MAX_PATTERNS} are allowed, got "
                f"{len(self.patterns)}"
            )
        for name, pattern in self.patterns.items():
            if problem := _pattern_problem(pattern):
                problems.append(f"sanitise.patterns: {name}: {problem}")
        return problems


def _pattern_problem(pattern: str) -> str:
    if len(pattern) > MAX_PATTERN_CHARS:
        return (
            f"length {len(pattern)} exceeds the limit of {MAX_PATTERN_CHARS} characters"
        )
    try:
        compiled = re.compile(pattern)
    except (re.error, RecursionError, OverflowError) as exc:
        return f"invalid regular expression ({exc})"
    if compiled.search(""):
        return "matches the empty string, so it would match everywhere"
    return ""
