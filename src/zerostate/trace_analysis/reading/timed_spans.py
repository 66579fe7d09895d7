"""The times and the parents of the spans of a trace."""

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TimedSpan:
    """The timing and the parent of a span."""

    span_id: Hashable
    parent_id: Hashable
    """For a root span, None or empty."""
    start_ns: int
    end_ns: int
    clock: Hashable
    """A key shared by all spans that were timed by the same clock."""
    is_consumer: bool = False
    """Whether the span consumes a message, and so may start after its parent ends."""
    has_response: bool = False
    """Whether it is a client span that succeeded, so its server started before it ended."""
    is_client: bool = False
    name: str = ""

    @property
    def is_root(self) -> bool:
        return self.parent_id in (None, "", b"")

    @property
    def duration_ns(self) -> int:
        """The duration, or 0 if the end precedes the start."""
        return max(0, self.end_ns - self.start_ns)


def parents_first(
    spans: Sequence[TimedSpan], parent_ids: Mapping[int, Hashable] | None = None
) -> dict[int, int | None]:
    """Map each span's index to its parent's index, in topological order.

    Spans with a duplicate id and spans in a parent cycle are omitted. `parent_ids`
    overrides the parents of the spans at some indexes.
    """
    by_id: dict[Hashable, int] = {}
    for index, span in enumerate(spans):
        by_id.setdefault(span.span_id, index)
    children: defaultdict[int | None, list[int]] = defaultdict(list)
    for index in by_id.values():
        parent_id = spans[index].parent_id
        if parent_ids:
            parent_id = parent_ids.get(index, parent_id)
        children[by_id.get(parent_id)].append(index)
    del by_id  # It is larger than the result.
    parents: dict[int, int | None] = dict.fromkeys(children[None])
    queue = children[None]
    # Breadth-first traversal: the queue grows during iteration.
    for parent in queue:
        for index in children.pop(parent, ()):
            parents[index] = parent
            queue.append(index)
    return parents
