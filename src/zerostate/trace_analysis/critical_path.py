"""Critical path analysis of a trace."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final

from zerostate.trace_analysis.clock_skew import TimedSpan, clock_offsets, parents_first

_MAX_OVERRUN_NS: Final = 50_000_000
"""Longest time by which an awaited span may outlive its parent."""

_MAX_OVERRUN_RATIO: Final = 0.05
"""The same limit as a fraction of the span's duration, unless the parent is a client span."""

_RESULT_WAIT: Final = "task.result"
"""The span in which a requester only waits for the executor's spans."""


@dataclass(frozen=True, slots=True)
class PathSegment:
    """An interval during which one span is on the critical path."""

    span: int
    """Index of the span in the input sequence."""
    start_ns: int
    end_ns: int
    clock_offset_ns: int
    """Clock skew correction added to the span's timestamps; usually 0."""


@dataclass(frozen=True, slots=True)
class PathSummary:
    """The operation with the most time on the critical path.

    Attributes:
        span: The index of the operation's span with the most time on the path.
        span_count: The number of its spans on the path.
        path_ns: The length of the path, which excludes idle time.
        idle_ratio: The fraction of the trace in which no span on the path ran, or None
            unless that time exceeds the operation's.
    """

    span: int
    span_count: int
    operation_ns: int
    path_ns: int
    idle_ratio: float | None

    @property
    def share(self) -> float:
        return self.operation_ns / self.path_ns


def critical_path(spans: Sequence[TimedSpan]) -> tuple[PathSegment, ...]:
    """Return the critical path of a trace in chronological order.

    The algorithm walks backwards from the end of the trace. A span is assumed to have
    waited for the child that ended last, and before that for the last child to end
    before that one started; overlapping children are skipped. A span that outlives its
    parent counts as awaited by the nearest ancestor that ends later, but the path still
    continues at the parent that started it. Time not covered by a span on the path is
    attributed to the nearest ancestor. A span that outlives its parent only briefly is
    truncated to the parent's end (see `_is_synchronous`).

    Returns:
        Non-overlapping segments on the first root's clock (see `clock_offsets`). Gaps
            are periods in which no span on the path ran, such as queueing time. There
            are no gaps if the root span covers the entire trace.
    """
    parents = parents_first(spans)
    offsets = [0] * len(spans)
    for index, offset_ns in clock_offsets(spans, parents).items():
        offsets[index] = offset_ns
    starts, ends = _times(spans, parents, offsets)
    walk = _Walk(parents, starts, ends, offsets, _awaited(parents, starts, ends))
    walk.run(max(map(ends.__getitem__, parents), default=0))
    segments = walk.segments
    del walk, parents, starts, ends  # Sorting a long path needs their memory.
    segments.sort(key=attrgetter("start_ns"))
    return tuple(segments)


def time_on_path(path: Iterable[PathSegment]) -> Counter[int]:
    """Return the nanoseconds that each span spends on `path`, by span index."""
    total: Counter[int] = Counter()
    for segment in path:
        total[segment.span] += segment.end_ns - segment.start_ns
    return total


def summarise_path(
    path: Sequence[PathSegment], operation_of: Callable[[int], Hashable]
) -> PathSummary | None:
    """Summarise `path`, grouping span indexes by `operation_of`; None if it is empty."""
    times = time_on_path(path)
    if not (path_ns := times.total()):
        return None
    operations: defaultdict[Hashable, list[int]] = defaultdict(list)
    for index in times:
        operations[operation_of(index)].append(index)
    top = max(operations.values(), key=lambda spans: sum(map(times.__getitem__, spans)))
    top_ns = sum(map(times.__getitem__, top))
    extent_ns = path[-1].end_ns - path[0].start_ns
    idle_ns = extent_ns - path_ns
    idle_ratio = idle_ns / extent_ns if idle_ns > top_ns else None
    longest = max(top, key=times.__getitem__)
    return PathSummary(longest, len(top), top_ns, path_ns, idle_ratio)


def _times(
    spans: Sequence[TimedSpan],
    parents: Mapping[int, int | None],
    offsets: Sequence[int],
) -> tuple[list[int], list[int]]:
    """Return skew-corrected start and end times, clamped to the parent's if synchronous."""
    starts, ends = [0] * len(spans), [0] * len(spans)
    waits = _result_waits(spans, parents, offsets)
    for index, parent in parents.items():
        span = spans[index]
        start_ns = span.start_ns + offsets[index]
        ends[index] = start_ns + span.duration_ns
        if parent is not None:
            start_ns = max(start_ns, starts[parent])
            shift_ns = offsets[index] - offsets[parent]
            if _is_synchronous(span, spans[parent], shift_ns):
                ends[index] = min(ends[index], ends[parent])
            elif task_waits := waits.get(parent):
                following = bisect_left(task_waits, (start_ns,))
                if following < len(task_waits):
                    ends[index] = min(ends[index], task_waits[following][1])
            ends[index] = max(start_ns, ends[index])
        starts[index] = start_ns
    return starts, ends


def _result_waits(
    spans: Sequence[TimedSpan],
    parents: Mapping[int, int | None],
    offsets: Sequence[int],
) -> dict[int, list[tuple[int, int]]]:
    """Map each span of a task to the sorted intervals of the task's `_RESULT_WAIT` spans.

    The executor's handler ends only once its result is acknowledged, after the wait.
    Unless it is truncated, it overlaps the payment, and the path skips the execution.
    """
    waits: dict[int, list[tuple[int, int]]] = {}
    for index, parent in parents.items():
        if parent is not None and (span := spans[index]).name == _RESULT_WAIT:
            start_ns = span.start_ns + offsets[index]
            waits.setdefault(parent, []).append((start_ns, start_ns + span.duration_ns))
    if not waits:
        return waits
    for intervals in waits.values():
        intervals.sort()
    for index, parent in parents.items():
        if parent is not None and parent in waits:
            waits.setdefault(index, waits[parent])
    return waits


def _is_synchronous(child: TimedSpan, parent: TimedSpan, shift_ns: int) -> bool:
    """Return whether `child`, shifted to the clock of `parent`, ended in time to be awaited.

    Servers and their middleware end spans after sending the response, and so often after
    the caller has ended its own.
    """
    overlap_ns = parent.start_ns + parent.duration_ns - child.start_ns - shift_ns
    overrun_ns = child.duration_ns - overlap_ns
    if overrun_ns <= 0:
        return True
    if child.is_consumer or overlap_ns <= 0 or overrun_ns > _MAX_OVERRUN_NS:
        return False
    return parent.is_client or overrun_ns <= child.duration_ns * _MAX_OVERRUN_RATIO


def _awaited(
    parents: Mapping[int, int | None],
    starts: Sequence[int],
    ends: Sequence[int],
) -> defaultdict[int | None, list[int]]:
    """Map each span (None: the caller) to the spans it may have awaited, by end time."""
    awaited: defaultdict[int | None, list[int]] = defaultdict(list)
    # Ties on end time: the longest span first, and parents before children.
    last_first = sorted(parents, key=starts.__getitem__)
    last_first.sort(key=ends.__getitem__, reverse=True)
    ancestors = dict(parents)
    has_ended = bytearray(len(ends))
    for index in reversed(last_first):
        visited = []
        waiter = ancestors[index]
        while waiter is not None and has_ended[waiter]:
            visited.append(waiter)
            waiter = ancestors[waiter]
        # Path compression, so that each ancestor is skipped only once.
        ancestors.update(dict.fromkeys(visited, waiter))
        awaited[waiter].append(index)
        has_ended[index] = True
    return awaited


@dataclass(slots=True)
class _Walk:
    """Backward traversal from the end of a trace."""

    parents: Mapping[int, int | None]
    starts: Sequence[int]
    ends: Sequence[int]
    offsets: Sequence[int]
    awaited: Mapping[int | None, list[int]]
    segments: list[PathSegment] = field(default_factory=list)
    idle: list[tuple[int, int]] = field(default_factory=list)
    """Intervals not yet attributed to a span, with the earliest last."""

    def run(self, now_ns: int) -> None:
        current: int | None = None
        while True:
            last = self._last_ended(current, now_ns)
            if last is not None:
                now_ns = self._rewind(now_ns, self.ends[last])
                current = last
            elif current is not None:
                now_ns = self._rewind(now_ns, self.starts[current])
                self._attribute_idle(current)
                current = self.parents[current]
            else:
                return

    def _last_ended(self, current: int | None, now_ns: int) -> int | None:
        """Return the last span that `current` awaited before `now_ns`."""
        candidates = self.awaited.get(current, [])
        while candidates:
            index = candidates.pop()
            start_ns, end_ns = self.starts[index], self.ends[index]
            # Without a known waiter, any span that has started continues the path.
            is_eligible = start_ns < now_ns if current is None else end_ns <= now_ns
            if is_eligible and start_ns < end_ns:
                return index
        return None

    def _rewind(self, now_ns: int, target_ns: int) -> int:
        if target_ns >= now_ns:
            return now_ns
        if self.idle and self.idle[-1][0] == now_ns:
            now_ns = self.idle.pop()[1]
        self.idle.append((target_ns, now_ns))
        return target_ns

    def _attribute_idle(self, index: int) -> None:
        ended_ns = self.ends[index]
        while self.idle and self.idle[-1][0] < ended_ns:
            start_ns, end_ns = self.idle.pop()
            self.segments.append(
                PathSegment(index, start_ns, min(end_ns, ended_ns), self.offsets[index])
            )
            if ended_ns < end_ns:
                self.idle.append((ended_ns, end_ns))
