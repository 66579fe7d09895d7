"""Estimation of the clock skew between the hosts of a trace."""

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

_HOST_KEYS: Final = ("host.id", "host.ip", "host.name")
"""Resource attributes that identify a span's host, in order of preference."""


@dataclass(frozen=True, slots=True)
class TimedSpan:
    """The timing and the parent of a span."""

    span_id: Hashable
    parent_id: Hashable
    """For a root span, any id that is not in the trace."""
    start_ns: int
    end_ns: int
    clock: Hashable
    """A key shared by all spans that were timed by the same clock."""
    is_consumer: bool = False
    """Whether the span consumes a message, and so may start after its parent ends."""

    @property
    def duration_ns(self) -> int:
        """The duration, or 0 if the end precedes the start."""
        return max(0, self.end_ns - self.start_ns)


def host_of(resource: Mapping[str, object]) -> str | None:
    """Return the host identifier from resource attributes, or None."""
    for key in _HOST_KEYS:
        value = resource.get(key)
        first = value[0] if isinstance(value, (tuple, list)) and value else value
        if isinstance(first, str) and first:
            return first
    return None


def parents_first(spans: Sequence[TimedSpan]) -> dict[int, int | None]:
    """Map each span's index to its parent's index, in topological order.

    Spans with a duplicate id and spans in a parent cycle are omitted.
    """
    by_id: dict[Hashable, int] = {}
    for index, span in enumerate(spans):
        by_id.setdefault(span.span_id, index)
    children: defaultdict[int | None, list[int]] = defaultdict(list)
    for index in by_id.values():
        children[by_id.get(spans[index].parent_id)].append(index)
    parents: dict[int, int | None] = dict.fromkeys(children[None])
    queue = children[None]
    # Breadth-first traversal: the queue grows during iteration.
    for parent in queue:
        child_indexes = children.get(parent, [])
        parents |= dict.fromkeys(child_indexes, parent)
        queue += child_indexes
    return parents


def clock_offsets(
    spans: Sequence[TimedSpan], parents: Mapping[int, int | None]
) -> dict[int, int]:
    """Return the offset that aligns each span with the clock of the first root span.

    A clock is assumed correct unless a span is inconsistent with its parent: it starts
    before the parent, or it is not a consumer and ends after a longer parent.

    Args:
        spans: The spans of one trace.
        parents: The result of `parents_first`.
    """
    offsets: dict[int, int] = {}
    offset_by_clock: dict[Hashable, int] = {}
    for index, parent in parents.items():
        span = spans[index]
        if not offset_by_clock:
            offset_by_clock[span.clock] = 0
        if parent is None:
            offsets[index] = 0
        elif span.clock == spans[parent].clock:
            offsets[index] = offsets[parent]
        elif span.clock in offset_by_clock:
            offsets[index] = offset_by_clock[span.clock]
        else:
            offsets[index] = _offset_ns(span, spans[parent], offsets[parent])
            if offsets[index]:
                offset_by_clock[span.clock] = offsets[index]
    return offsets


def _offset_ns(child: TimedSpan, parent: TimedSpan, parent_offset_ns: int) -> int:
    early_ns = parent.start_ns + parent_offset_ns - child.start_ns
    spare_ns = parent.duration_ns - child.duration_ns
    if spare_ns < 0 or child.is_consumer:
        # The child is asynchronous, so only an early start indicates skew.
        return max(0, early_ns)
    if -spare_ns <= early_ns <= 0:
        return 0
    # Assume that network latency is symmetric.
    return early_ns + spare_ns // 2
