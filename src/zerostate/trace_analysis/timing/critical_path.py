"""Critical path analysis of a trace."""

from array import array
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from operator import add
from typing import Final, NamedTuple, TypeAlias, final

from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.clock_skew import clock_offsets
from zerostate.trace_analysis.timing.task_nesting import causal_parents
from zerostate.trace_analysis.timing.unfinished import elapsed_times_ns

_MAX_OVERRUN_NS: Final = 50_000_000
"""Longest time by which an awaited span may outlive its parent."""

_MAX_OVERRUN_RATIO: Final = 0.05
"""The same limit as a fraction of the span's duration, unless the parent is a client span."""

_RESULT_WAIT: Final = "task.result"
"""The span in which a requester only waits for the executor's spans."""

_QUEUE_WAIT: Final = "task.queue"
"""The span in which a requester waits until an executor has accepted its task."""

_ASGI_RECEIVE: Final = " http receive"
"""The suffix of the spans in which an ASGI server waits for a body or a disconnect."""

_NONE: Final = -1

_Column: TypeAlias = "Callable[[Iterable[int]], array[int] | list[int]]"
"""The constructor of a column of times."""


@dataclass(frozen=True, slots=True)
class PathSegment:
    """An interval during which one span is on the critical path."""

    span: int
    """Index of the span in the input sequence."""
    start_ns: int
    end_ns: int
    clock_offset_ns: int
    """Clock skew correction added to the span's timestamps; usually 0."""


class SegmentColumns(NamedTuple):
    """The fields of each `PathSegment` of a path, in a tenth of the memory."""

    spans: Sequence[int]
    starts_ns: Sequence[int]
    ends_ns: Sequence[int]
    clock_offsets_ns: Sequence[int]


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
    truncated to the parent's end (see `_is_synchronous`). An unfinished span lasts until
    its last child ends.

    Returns:
        Non-overlapping segments on the first root's clock (see `clock_offsets`). Gaps
            are periods in which no span on the path ran, such as queueing time. There
            are no gaps if the root span covers the entire trace.
    """
    return tuple(map(PathSegment, *path_columns(spans)))


def path_columns(spans: Sequence[TimedSpan]) -> SegmentColumns:
    """Return `critical_path` by column."""
    with suppress(OverflowError):
        return _path_columns(spans, partial(array, "q"))
    # A client's clock was wrong by centuries.
    return _path_columns(spans, list)


def _path_columns(spans: Sequence[TimedSpan], column: _Column) -> SegmentColumns:
    parents = causal_parents(spans)
    offsets = column([0]) * len(spans)
    for index, offset_ns in clock_offsets(spans, parents).items():
        offsets[index] = offset_ns
    walk = _Walk(parents, *_times(spans, parents, offsets, column), column)
    del parents
    walk.run()
    order = array("i", walk.chronological())
    indexes = array("i", map(walk.owners.__getitem__, order))
    return SegmentColumns(
        indexes,
        column(map(walk.firsts_ns.__getitem__, order)),
        column(map(walk.lasts_ns.__getitem__, order)),
        column(map(offsets.__getitem__, indexes)),
    )


def time_on_path(path: Iterable[PathSegment]) -> Counter[int]:
    """Return the nanoseconds that each span spends on `path`, by span index."""
    total: Counter[int] = Counter()
    for segment in path:
        total[segment.span] += segment.end_ns - segment.start_ns
    return total


def summarise_path(
    path: SegmentColumns, operation_of: Callable[[int], Hashable]
) -> PathSummary | None:
    """Summarise `path`, grouping span indexes by `operation_of`; None if it is empty."""
    if not path.spans:
        return None
    times = [0] * (max(path.spans) + 1)
    operations: defaultdict[Hashable, array[int]] = defaultdict(partial(array, "i"))
    for index, start_ns, end_ns, _ in zip(*path, strict=True):
        if not times[index]:
            operations[operation_of(index)].append(index)
        times[index] += end_ns - start_ns
    top = max(operations.values(), key=lambda spans: sum(map(times.__getitem__, spans)))
    path_ns, top_ns = sum(times), sum(map(times.__getitem__, top))
    extent_ns = path.ends_ns[-1] - path.starts_ns[0]
    idle_ns = extent_ns - path_ns
    idle_ratio = idle_ns / extent_ns if idle_ns > top_ns else None
    longest = max(top, key=times.__getitem__)
    return PathSummary(longest, len(top), top_ns, path_ns, idle_ratio)


def _times(
    spans: Sequence[TimedSpan],
    parents: Mapping[int, int | None],
    offsets: Sequence[int],
    column: _Column,
) -> tuple[Sequence[int], Sequence[int]]:
    """Return skew-corrected start and end times, clamped to the parent's if synchronous."""
    starts = column(map(add, (span.start_ns for span in spans), offsets))
    own_ends = column(map(add, (span.duration_ns for span in spans), starts))
    for index, elapsed_ns in elapsed_times_ns(spans, parents, offsets).items():
        own_ends[index] += elapsed_ns
    ends, waits = own_ends[:], _result_waits(spans, parents, offsets)
    for index, parent in parents.items():
        if parent is None:
            continue
        start_ns, end_ns = max(starts[index], starts[parent]), ends[index]
        overrun_ns = end_ns - own_ends[parent]
        if overrun_ns <= 0 or _is_synchronous(spans[index], spans[parent], overrun_ns):
            end_ns = min(end_ns, ends[parent])
        elif task_waits := waits.get(parent):
            following = bisect_left(task_waits, (start_ns,))
            if following < len(task_waits):
                end_ns = min(end_ns, task_waits[following][1])
        starts[index], ends[index] = start_ns, max(start_ns, end_ns)
    for queue, offered_ns in _accepted_offers(spans, parents, starts, ends, waits):
        ends[queue] = offered_ns
    for listener in _disconnect_listeners(spans, parents, starts, ends):
        ends[listener] = starts[listener]
    return starts, ends


def _disconnect_listeners(
    spans: Sequence[TimedSpan],
    parents: Mapping[int, int | None],
    starts: Sequence[int],
    ends: Sequence[int],
) -> Iterator[int]:
    """Yield the `_ASGI_RECEIVE` spans during which a sibling starts or ends.

    A handler that waits for the request's body makes no such progress.
    """
    receives = [i for i in parents if spans[i].name.endswith(_ASGI_RECEIVE)]
    progress: dict[int | None, list[int]] = {parents[index]: [] for index in receives}
    for index, parent in parents.items() if receives else ():
        if parent in progress:
            progress[parent] += starts[index], ends[index]
    for times in progress.values():
        times.sort()
    for index in receives:
        times = progress[parents[index]]
        if bisect_right(times, starts[index]) < bisect_left(times, ends[index]):
            yield index


def _accepted_offers(
    spans: Sequence[TimedSpan],
    parents: Mapping[int, int | None],
    starts: Sequence[int],
    ends: Sequence[int],
    waits: Mapping[int, Sequence[tuple[int, int]]],
) -> Iterator[tuple[int, int]]:
    """Yield each `_QUEUE_WAIT` span that led to an execution, and its last offer's start.

    The offers are its siblings. Unless it ends where the last one starts, the path skips it.
    """
    siblings: defaultdict[int, list[int]] = defaultdict(list)
    for index, parent in parents.items() if waits else ():
        if parent is not None and parent in waits:
            siblings[parent].append(index)
    for parent, indexes in siblings.items():
        times = sorted(map(starts.__getitem__, indexes))
        for index in indexes:
            if spans[index].name == _QUEUE_WAIT and ends[index] <= waits[parent][-1][0]:
                offered_ns = times[bisect_left(times, ends[index]) - 1]
                if starts[index] < offered_ns < ends[index]:
                    yield index, offered_ns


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
    for index, span in enumerate(spans):
        if span.name == _RESULT_WAIT and (parent := parents.get(index)) is not None:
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


def _is_synchronous(child: TimedSpan, parent: TimedSpan, overrun_ns: int) -> bool:
    """Return whether `child`, which ended `overrun_ns` after `parent`, was still awaited.

    Servers and their middleware end spans after sending the response, and so often after
    the caller has ended its own.
    """
    overlap_ns = child.duration_ns - overrun_ns
    if child.is_consumer or overlap_ns <= 0 or overrun_ns > _MAX_OVERRUN_NS:
        return False
    return parent.is_client or overrun_ns <= child.duration_ns * _MAX_OVERRUN_RATIO


def _awaited(
    spans: Iterable[int],
    ancestors: "array[int]",
    starts: Sequence[int],
    ends: Sequence[int],
) -> "tuple[array[int], array[int]]":
    """Return a linked list per span of the spans it may have awaited, the last to end first.

    `ancestors` holds the parent of each span, and is overwritten.

    Returns:
        The head of each span's list, followed by the caller's, and each span's successor.
    """
    heads, successors = (array("i", [_NONE]) * (len(ends) + 1) for _ in range(2))
    # Ties on end time: the longest span first, and parents before children.
    last_first = sorted(spans, key=starts.__getitem__)
    last_first.sort(key=ends.__getitem__, reverse=True)
    has_ended = bytearray(len(heads))
    for index in reversed(last_first):
        visited = []
        waiter = ancestors[index]
        while has_ended[waiter]:
            visited.append(waiter)
            waiter = ancestors[waiter]
        # Path compression, so that each ancestor is skipped only once.
        for ancestor in visited:
            ancestors[ancestor] = waiter
        successors[index], heads[waiter] = heads[waiter], index
        has_ended[index] = True
    return heads, successors


@final
class _Walk:
    """Backward traversal from the end of a trace.

    It cuts the time into intervals. They are attributed out of order, so they form a
    linked list: sorting them would take several times their memory.
    """

    def __init__(
        self,
        parents: Mapping[int, int | None],
        starts: Sequence[int],
        ends: Sequence[int],
        column: _Column,
    ) -> None:
        self._starts, self._ends = starts, ends
        self._end_ns = max(map(ends.__getitem__, parents), default=0)
        # An array takes a twentieth of the memory of the mapping.
        self._parents = array("i", [_NONE]) * (len(ends) + 1)
        for index, parent in parents.items():
            if parent is not None:
                self._parents[index] = parent
        self._heads, self._successors = _awaited(
            parents, self._parents[:], starts, ends
        )
        self.firsts_ns, self.lasts_ns = column(()), column(())
        self.owners, self._later = array("i"), array("i")
        self._earliest = _NONE
        self._idle = array("i")
        """Intervals not yet attributed to a span, with the earliest last."""

    def run(self) -> None:
        now_ns, current = self._end_ns, _NONE
        while True:
            last = self._last_ended(current, now_ns)
            if last is not None:
                now_ns = self._rewind(now_ns, self._ends[last])
                current = last
            elif current != _NONE:
                now_ns = self._rewind(now_ns, self._starts[current])
                self._attribute_idle(current)
                current = self._parents[current]
            else:
                return

    def chronological(self) -> Iterator[int]:
        """Yield the intervals that have been attributed."""
        interval = self._earliest
        while interval != _NONE:
            if self.owners[interval] != _NONE:
                yield interval
            interval = self._later[interval]

    def _last_ended(self, current: int, now_ns: int) -> int | None:
        """Return the last span that `current` awaited before `now_ns`."""
        while (index := self._heads[current]) != _NONE:
            self._heads[current] = self._successors[index]
            start_ns, end_ns = self._starts[index], self._ends[index]
            # Without a known waiter, any span that has started continues the path.
            is_eligible = start_ns < now_ns if current == _NONE else end_ns <= now_ns
            if is_eligible and start_ns < end_ns:
                return index
        return None

    def _rewind(self, now_ns: int, target_ns: int) -> int:
        if target_ns >= now_ns:
            return now_ns
        if self._idle and self.firsts_ns[self._idle[-1]] == now_ns:
            self.firsts_ns[self._idle[-1]] = target_ns
        else:
            self._earliest = self._add_idle(target_ns, now_ns, self._earliest)
        return target_ns

    def _attribute_idle(self, index: int) -> None:
        ended_ns = self._ends[index]
        while self._idle and self.firsts_ns[self._idle[-1]] < ended_ns:
            interval = self._idle.pop()
            self.owners[interval] = index
            if ended_ns < (end_ns := self.lasts_ns[interval]):
                rest = self._add_idle(ended_ns, end_ns, self._later[interval])
                self.lasts_ns[interval], self._later[interval] = ended_ns, rest

    def _add_idle(self, start_ns: int, end_ns: int, later: int) -> int:
        self._idle.append(len(self.owners))
        self.owners.append(_NONE)
        self.firsts_ns.append(start_ns)
        self.lasts_ns.append(end_ns)
        self._later.append(later)
        return self._idle[-1]
