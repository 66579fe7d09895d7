"""W3C tracestate (level 2): parsing, limits and a compliant `TraceState`.

OpenTelemetry's own `TraceState` validates keys by the level-1 grammar: it drops a
member such as ``foo@bar@baz`` or ``1a``, which level 2 allows.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Final, Self

from opentelemetry.trace import TraceState
from typing_extensions import override

MAX_TRACESTATE_CHARS: Final = 512
"""Maximum propagated length (the minimum required by W3C Trace Context, section 3.3.1.5)."""

MAX_TRACESTATE_PARSED_CHARS: Final = 8192
"""Maximum parsed length; common HTTP servers reject longer headers.

Values above `MAX_TRACESTATE_CHARS` are trimmed by dropping members.
"""

MAX_TRACESTATE_MEMBERS: Final = 32
"""Maximum number of members (section 3.3.1.1)."""

LARGE_MEMBER_CHARS: Final = 128
"""Longer members are dropped first when trimming (section 3.3.1.5)."""

_KEY: Final = r"[a-z0-9][a-z0-9_\-*/@]{0,255}"
_VALUE: Final = r"[\x20-\x2b\x2d-\x3c\x3e-\x7e]{0,255}[\x21-\x2b\x2d-\x3c\x3e-\x7e]"
_IS_KEY: Final = re.compile(_KEY).fullmatch
_IS_VALUE: Final = re.compile(_VALUE).fullmatch
_IS_MEMBER: Final = re.compile(f"({_KEY})=({_VALUE})").fullmatch


class W3CTraceState(TraceState):
    """Immutable, OpenTelemetry-compatible tracestate that uses the level 2 grammar.

    Mutators return a copy with the changed member first, as the specification requires.
    Changes that would violate the grammar or the limits are ignored.

    Args:
        entries: Members in order. Invalid and duplicate members, and any beyond 32, are
            dropped.
        checked: Members known to be valid, used without validation.
    """

    def __init__(
        self,
        entries: Sequence[tuple[str, str]] | None = None,
        *,
        checked: dict[str, str] | None = None,
    ) -> None:
        super().__init__()
        self._dict = checked if checked is not None else _valid(entries or ())

    @override
    def add(self, key: str, value: str) -> "W3CTraceState":
        """Return a copy with a new first member, or self if `key` already exists."""
        return self if key in self else self.update(key, value)

    @override
    def update(self, key: str, value: str) -> "W3CTraceState":
        """Return a copy with `key` set to `value` and moved to the front.

        Returns self if `key` or `value` is invalid, or the member limit would be exceeded.
        """
        if _IS_KEY(key) is None or _IS_VALUE(value) is None:
            return self
        if key not in self and len(self) >= MAX_TRACESTATE_MEMBERS:
            return self
        others = {name: old for name, old in self.items() if name != key}
        return W3CTraceState(checked={key: value} | others)

    @override
    def delete(self, key: str) -> "W3CTraceState":
        """Return a copy without `key`, or self if it is absent."""
        if key not in self:
            return self
        others = {name: old for name, old in self.items() if name != key}
        return W3CTraceState(checked=others)

    @classmethod
    @override
    def from_header(cls, header_list: list[str]) -> Self:
        """Parse one or more header fields; the result is empty if they are malformed.

        `MAX_TRACESTATE_CHARS` is not enforced here; see `trim`.
        """
        return cls(checked=parse_tracestate(",".join(header_list)) or {})


EMPTY_TRACESTATE: Final = W3CTraceState(checked={})


def parse_tracestate(value: str) -> dict[str, str] | None:
    """Return the members of a combined tracestate header in order, or None if it is malformed.

    Any error invalidates the entire header (section 3.3). For duplicate keys the first
    wins, because writers move updated members to the front.
    """
    if len(value) > MAX_TRACESTATE_PARSED_CHARS:
        return None
    members: dict[str, str] = {}
    for part in value.split(","):
        member = part.strip(" \t")
        if not member:
            continue
        match = _IS_MEMBER(member)
        if match is None:
            return None
        key, text = match.groups()
        members.setdefault(key, text)
    return members if len(members) <= MAX_TRACESTATE_MEMBERS else None


def trim(members: dict[str, str]) -> dict[str, str]:
    """Return the members that fit into `MAX_TRACESTATE_CHARS`.

    Large members are dropped first, then members from the end (section 3.3.1.5).
    """
    excess = sum(map(_size, members.items())) - 1 - MAX_TRACESTATE_CHARS
    if excess <= 0:
        return members
    kept = dict(members)
    large = [item for item in members.items() if _size(item) - 1 > LARGE_MEMBER_CHARS]
    small = [item for item in members.items() if item not in large]
    for item in [*reversed(large), *reversed(small)]:
        del kept[item[0]]
        excess -= _size(item)
        if excess <= 0:
            break
    return kept


def render(members: dict[str, str]) -> str:
    return ",".join([f"{key}={value}" for key, value in members.items()])


def _size(item: tuple[str, str]) -> int:
    # Includes "=" and the separating comma.
    return len(item[0]) + len(item[1]) + 2


def _valid(entries: Iterable[tuple[str, str]]) -> dict[str, str]:
    members: dict[str, str] = {}
    for key, value in entries:
        if len(members) == MAX_TRACESTATE_MEMBERS:
            break
        if key not in members and _IS_KEY(key) and _IS_VALUE(value):
            members[key] = value
    return members
