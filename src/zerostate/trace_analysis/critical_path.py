"""Which spans a trace's duration consists of: its critical path."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from zerostate.trace_analysis.clock_skew import TimedSpan, clock_offsets, parents_first


@dataclass(frozen=True, slots=True)
class PathSegment:
    """A time in which one span held up the trace."""

    span: int
    """Its position among the spans given."""
    start_ns: int
    end_ns: int
    clock_offset_ns: int
    """What was added to the span's own times, whose clock is off; mostly 0."""


def critical_path(spans: Sequence[TimedSpan]) -> tuple[PathSegment, ...]:
    """Return what the end of a trace waited for, from its beginning on.

    Goes back from the end. A span is taken to have waited for the one that ended last,
    and before that for the one that had ended when this began; what still ran then
    cannot have been waited for. A span that outlives its parent was awaited by the
    nearest ancestor that ended later. It was begun by its parent all the same, where
    the path goes on. Time in which no span of the path ran is the nearest ancestor's.

    Returns:
        Segments by time, on the first root's clock (`clock_offsets`). They do not
        overlap. Gaps between them are times when nothing ran that led to the end, such
        as a message's in a queue; there are none if the root covers the whole trace.
    """
    parents = parents_first(spans)
    offsets = clock_offsets(spans, parents)
    starts, ends = _times(spans, parents, offsets)
    walk = _Walk(parents, starts, ends, _awaited(parents, starts, ends))
    walk.run(max(ends.values(), default=0))
    return tuple(
        PathSegment(span, start_ns, end_ns, offsets[span])
        for start_ns, end_ns, span in sorted(walk.found)
    )


def time_on_path(path: Iterable[PathSegment]) -> Counter[int]:
    """Return for how many nanoseconds each span is on `path`, by its position."""
    total: Counter[int] = Counter()
    for segment in path:
        total[segment.span] += segment.end_ns - segment.start_ns
    return total


def _times(
    spans: Sequence[TimedSpan],
    parents: Mapping[int, int | None],
    offsets: Mapping[int, int],
) -> tuple[dict[int, int], dict[int, int]]:
    """Return starts and ends on one clock, no start before the parent's."""
    starts: dict[int, int] = {}
    ends: dict[int, int] = {}
    for index, parent in parents.items():
        start_ns = spans[index].start_ns + offsets[index]
        ends[index] = start_ns + spans[index].duration_ns
        if parent is not None:
            start_ns = max(start_ns, starts[parent])
            ends[index] = max(start_ns, ends[index])
        starts[index] = start_ns
    return starts, ends


def _awaited(
    parents: Mapping[int, int | None],
    starts: Mapping[int, int],
    ends: Mapping[int, int],
) -> defaultdict[int | None, list[int]]:
    """Return which spans each may have waited for, the last to end at the back.

    None stands for whoever waited for the trace.
    """
    awaited: defaultdict[int | None, list[int]] = defaultdict(list)
    # Of those that end together, the longest comes first, and parents before children.
    last_first = sorted(parents, key=lambda one: (-ends[one], starts[one]))
    above = dict(parents)
    ended: set[int] = set()
    for index in reversed(last_first):
        passed = []
        waiting = above[index]
        while waiting is not None and waiting in ended:
            passed.append(waiting)
            waiting = above[waiting]
        # So that nobody has to climb over the same ones again.
        above.update(dict.fromkeys(passed, waiting))
        awaited[waiting].append(index)
        ended.add(index)
    return awaited


@dataclass(slots=True)
class _Walk:
    """The way back from the end of a trace."""

    parents: Mapping[int, int | None]
    starts: Mapping[int, int]
    ends: Mapping[int, int]
    awaited: Mapping[int | None, list[int]]
    found: list[tuple[int, int, int]] = field(default_factory=list)
    """Start, end and span of each segment."""
    idle: list[tuple[int, int]] = field(default_factory=list)
    """Start and end of times that no span has taken yet, the earliest at the back."""

    def run(self, now_ns: int) -> None:
        here: int | None = None
        while True:
            last = self._last_ended(here, now_ns)
            if last is not None:
                now_ns = self._go_back(now_ns, self.ends[last])
                here = last
            elif here is not None:
                now_ns = self._go_back(now_ns, self.starts[here])
                self._take_idle(here)
                here = self.parents[here]
            else:
                return

    def _last_ended(self, here: int | None, now_ns: int) -> int | None:
        """Return what `here` waited for last before `now_ns`."""
        candidates = self.awaited.get(here, [])
        while candidates:
            index = candidates.pop()
            start_ns, end_ns = self.starts[index], self.ends[index]
            # Where nobody is known to have waited, whatever ran leads on.
            has_part = start_ns < now_ns if here is None else end_ns <= now_ns
            if has_part and start_ns < end_ns:
                return index
        return None

    def _go_back(self, now_ns: int, then_ns: int) -> int:
        if then_ns >= now_ns:
            return now_ns
        if self.idle and self.idle[-1][0] == now_ns:
            now_ns = self.idle.pop()[1]
        self.idle.append((then_ns, now_ns))
        return then_ns

    def _take_idle(self, index: int) -> None:
        ended_ns = self.ends[index]
        while self.idle and self.idle[-1][0] < ended_ns:
            start_ns, end_ns = self.idle.pop()
            self.found.append((start_ns, min(end_ns, ended_ns), index))
            if ended_ns < end_ns:
                self.idle.append((ended_ns, end_ns))
