"""How far the clocks of a trace's hosts are apart, as its spans tell."""

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

_HOST_KEYS: Final = ("host.id", "host.ip", "host.name")
"""Resource attributes that tell whose clock a span was timed by, best first."""


@dataclass(frozen=True, slots=True)
class TimedSpan:
    """A span without anything but its place in the trace."""

    span_id: Hashable
    parent_id: Hashable
    """Any id that no span has, for a root."""
    start_ns: int
    end_ns: int
    clock: Hashable
    """What all spans timed by the same clock share."""
    is_consumer: bool = False
    """Whether it handles a message, which may have waited after its sender ended."""

    @property
    def duration_ns(self) -> int:
        """Nanoseconds from start to end, 0 when the end lies before the start."""
        return max(0, self.end_ns - self.start_ns)


def host_of(resource: Mapping[str, object]) -> str | None:
    """Return what names the host in a resource's attributes; None if nothing does."""
    for key in _HOST_KEYS:
        value = resource.get(key)
        first = value[0] if isinstance(value, (tuple, list)) and value else value
        if isinstance(first, str) and first:
            return first
    return None


def parents_first(spans: Sequence[TimedSpan]) -> dict[int, int | None]:
    """Return the position of each span with its parent's, parents before children.

    Left out are spans that repeat an id, and those whose parents form a ring.
    """
    by_id: dict[Hashable, int] = {}
    for index, span in enumerate(spans):
        by_id.setdefault(span.span_id, index)
    children: defaultdict[int | None, list[int]] = defaultdict(list)
    for index in by_id.values():
        children[by_id.get(spans[index].parent_id)].append(index)
    placed: dict[int, int | None] = dict.fromkeys(children[None])
    waiting = children[None]
    # The list grows while it is gone through.
    for parent in waiting:
        below = children.get(parent, [])
        placed |= dict.fromkeys(below, parent)
        waiting += below
    return placed


def clock_offsets(
    spans: Sequence[TimedSpan], parents: Mapping[int, int | None]
) -> dict[int, int]:
    """Return what to add to each span's times so that all tell those of one clock.

    That is the clock of the first root. Others are taken to be right unless a span says
    what cannot be: that it began before its parent, or, unless it handles a message,
    that it went on after a parent that took longer.

    Args:
        spans: The spans of one trace.
        parents: What `parents_first` says of them.
    """
    offsets: dict[int, int] = {}
    known: dict[Hashable, int] = {}
    for index, parent in parents.items():
        span = spans[index]
        if not known:
            known[span.clock] = 0
        if parent is None:
            offsets[index] = 0
        elif span.clock == spans[parent].clock:
            offsets[index] = offsets[parent]
        elif span.clock in known:
            offsets[index] = known[span.clock]
        else:
            offsets[index] = _offset_ns(span, spans[parent], offsets[parent])
            if offsets[index]:
                known[span.clock] = offsets[index]
    return offsets


def _offset_ns(child: TimedSpan, parent: TimedSpan, parent_offset_ns: int) -> int:
    early_ns = parent.start_ns + parent_offset_ns - child.start_ns
    spare_ns = parent.duration_ns - child.duration_ns
    if spare_ns < 0 or child.is_consumer:
        # It went on without its parent, so that only an early start is suspicious.
        return max(0, early_ns)
    if -spare_ns <= early_ns <= 0:
        return 0
    # The way there is taken to be as long as the way back.
    return early_ns + spare_ns // 2
