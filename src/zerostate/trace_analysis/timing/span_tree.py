"""A trace with its structure, calls and critical path, as the detectors read it."""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final, final

from zerostate.trace_analysis.reading.call_peers import Peer
from zerostate.trace_analysis.reading.calls import (
    Call,
    CallKind,
    TimedCall,
    call_of,
    duplicate_calls,
)
from zerostate.trace_analysis.reading.linked_statements import with_linked_statements
from zerostate.trace_analysis.reading.requests import AnalysedSpan, TraceRequests, Work
from zerostate.trace_analysis.reading.statements.statement import Cursor
from zerostate.trace_analysis.reading.timed_spans import parents_first
from zerostate.trace_analysis.timing.clock_skew import MIN_SKEW_NS
from zerostate.trace_analysis.timing.critical_path import (
    PathSegment,
    critical_path,
    time_on_path,
)

_STEPS: Final = (CallKind.MODEL, CallKind.TOOL, CallKind.CONNECTION, CallKind.CHECK)


@final
class SpanTree:
    """The spans of one trace, addressed by index.

    Attributes:
        parents: See `parents_first`.
        entries: For each span, the span at which the request entered its service.
        calls: The outgoing calls, by start time. Where an ORM and its driver both record
            a call, only the outer span counts.
        duplicates: The sibling in `calls` that each of the other spans of a call repeats.
        steps: The calls of models and tools and the waits for and checks of connections, by start time.
            Unlike `calls`, they may be nested in calls and contain them.
    """

    def __init__(self, spans: Sequence[AnalysedSpan]) -> None:
        spans, self._preparations = with_linked_statements(spans)
        self.spans = spans
        self.parents = parents_first([span.timed for span in spans])
        self.requests = TraceRequests(spans)
        self.entries = self._entries()
        self._calls_above: dict[int | None, int | None] = {}
        self.duplicates: dict[Hashable, Hashable] = {}
        self.calls, self.steps = (
            dict(sorted(calls.items(), key=lambda item: self.start_ns(item[0])))
            for calls in self._read_calls()
        )

    def _entries(self) -> dict[int, int]:
        """Join the siblings whose parent has not ended yet, because a loop may span them."""
        firsts: dict[Hashable, int] = {}
        joined = {
            entry: firsts.setdefault(self.spans[entry].timed.parent_id, entry)
            for entry, request in self.requests.by_entry.items()
            if request.work is Work.BACKGROUND
            and self.parents[entry] is None
            and not self.spans[entry].timed.is_root
        }
        return {
            index: joined.get(entry, entry)
            for index, entry in self.requests.entries.items()
        }

    def _read_calls(self) -> tuple[dict[int, Call], dict[int, Call]]:
        calls: dict[int, Call] = {}
        steps: dict[int, Call] = {}
        enclosing = self._calls_above
        for index, parent in self.parents.items():
            span = self.spans[index]
            outer = None if self.entries[index] == index else enclosing.get(parent)
            enclosing[index] = outer
            call = call_of(
                span.name,
                span.attributes,
                is_client=span.timed.is_client,
                scope=span.scope,
            )
            if (
                call is None
                or call.kind is CallKind.ROWS
                or index in self._preparations
            ):
                continue
            if call.kind in _STEPS:
                steps[index] = call
            elif outer is None or (
                outer not in calls or calls[outer].kind is CallKind.UNKNOWN
            ):
                # The calls inside an unknown one say more than its name.
                if outer is not None:
                    calls.pop(outer, None)
                calls[index], enclosing[index] = call, index
        queries = [i for i, call in calls.items() if call.kind is CallKind.QUERY]
        if len({self.spans[index].scope for index in queries}) > 1:
            self.duplicates = duplicate_calls(map(self._timed_call, queries))
            calls = {i: call for i, call in calls.items() if i not in self.duplicates}
        return calls | self._finite_reads(calls), steps

    def _finite_reads(self, calls: Mapping[int, Call]) -> dict[int, Call]:
        """Return the reads of a cursor that are the cost of a query, and no wait for events."""
        used = {(self.entries[index], call.cursor) for index, call in calls.items()}
        return {
            index: replace(call, is_blocking=False, is_batched=True)
            for index, call in calls.items()
            if call.cursor is Cursor.NEXT_BATCH
            and (self.entries[index], Cursor.FINITE) in used
            and (self.entries[index], Cursor.ENDLESS) not in used
        }

    def _timed_call(self, index: int) -> TimedCall:
        span = self.spans[index]
        parent = (index,) if span.timed.is_root else span.timed.parent_id
        group = parent, Peer.of(span.attributes).name
        return TimedCall(
            self.start_ns(index), self.end_ns(index), span.scope, group, index
        )

    def step_of(self, index: int) -> int | None:
        """Return the nearest ancestor of a span that is in `steps`."""
        return self._steps_above[index]

    @cached_property
    def _steps_above(self) -> Mapping[int | None, int | None]:
        above: dict[int | None, int | None] = {None: None}
        for index, parent in self.parents.items():
            above[index] = parent if parent in self.steps else above[parent]
        return above

    def call_around(self, index: int) -> int | None:
        """Return the call that a span is part of, within its request."""
        return self._calls_above.get(index)

    def start_ns(self, index: int) -> int:
        return self.spans[index].timed.start_ns

    def duration_ns(self, index: int) -> int:
        return self.spans[index].timed.duration_ns

    def end_ns(self, index: int) -> int:
        return self.start_ns(index) + self.duration_ns(index)

    def follows(self, earlier: int, later: int) -> bool:
        return self.start_ns(later) >= max(
            self.end_ns(earlier) - MIN_SKEW_NS, self.start_ns(earlier) + 1
        )

    def backoff_ns(self, attempts: Sequence[int]) -> int:
        """Return the critical path time that the caller spent between `attempts`."""
        start_ns, end_ns = self.end_ns(attempts[0]), self.end_ns(attempts[-1])
        return sum(
            self.critical_self_ns(parent, start_ns, end_ns)
            for parent in {self.parents[index] for index in attempts}
            if parent is not None
        )

    def ancestry(self, index: int | None) -> Iterator[int]:
        """Yield a span, then its ancestors."""
        while index is not None:
            yield index
            index = self.parents[index]

    @cached_property
    def path(self) -> tuple[PathSegment, ...]:
        return critical_path([span.timed for span in self.spans])

    def critical_ns(self, indexes: Iterable[int]) -> int:
        """Return the critical path time of disjoint subtrees."""
        return sum(self._subtree_ns[index] for index in indexes)

    def critical_self_ns(self, index: int, start_ns: int, end_ns: int) -> int:
        """Return a span's own critical path time within an interval on its clock."""
        return sum(
            max(0, min(end_ns, last_ns) - max(start_ns, first_ns))
            for first_ns, last_ns in self._intervals[index]
        )

    @cached_property
    def _intervals(self) -> defaultdict[int, list[tuple[int, int]]]:
        intervals = defaultdict(list)
        for part in self.path:
            offset_ns = part.clock_offset_ns
            intervals[part.span].append(
                (part.start_ns - offset_ns, part.end_ns - offset_ns)
            )
        return intervals

    @cached_property
    def _subtree_ns(self) -> Mapping[int, int]:
        totals = time_on_path(self.path)
        for index, parent in reversed(self.parents.items()):
            if parent is not None:
                totals[parent] += totals[index]
        return totals
