"""Structural relations between the spans of one trace."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Final, final

from zerostate.stack.otlp import Span
from zerostate.stack.store.model.records import StoredSpan, Trace
from zerostate.stack.store.model.shared_ids import separate_shared_ids
from zerostate.stack.store.model.span_records import columns_of
from zerostate.stack.store.model.work_fields import WORK_LABELS
from zerostate.stack.traceql.syntax import Intrinsic, Relation
from zerostate.trace_analysis.reading.columns.spans import find, keys_of
from zerostate.trace_analysis.reading.columns.work import MISSING, WorkColumns


@final
class TraceTree:
    """The span tree of one trace.

    A span whose parent is missing has no known ancestors beyond that parent id. In a
    malformed trace with a parent cycle, each span in the cycle is an ancestor of the
    others.

    Attributes:
        spans: All spans, with shared ids separated.
        root: The earliest span without a parent, or None.
        duration_ns: The time from the earliest start to the latest end.
    """

    def __init__(self, trace: Trace) -> None:
        """Index a trace, which must have at least one span."""
        self.spans: Final = separate_shared_ids(trace.spans)
        self._by_id: Final = {row.span.span_id: row for row in reversed(self.spans)}
        self._children: Final[defaultdict[bytes, list[StoredSpan]]] = defaultdict(list)
        for row in self.spans:
            if row.span.parent_span_id:
                self._children[row.span.parent_span_id].append(row)
        roots = (row for row in self.spans if not row.span.parent_span_id)
        self.root: Final = min(roots, key=_start, default=None)
        first_ns = min(row.span.start_ns for row in self.spans)
        self.duration_ns: Final = (
            max(max(row.span.end_ns, row.span.start_ns) for row in self.spans)
            - first_ns
        )

    @cached_property
    def intervals(self) -> dict[bytes, tuple[int, int]]:
        """The nested set interval of each span id, which encloses those of its descendants.

        Roots and orphans get consecutive, disjoint intervals.
        """
        intervals: dict[bytes, tuple[int, int]] = {}
        left_bounds: dict[bytes, int] = {}
        counter = 0
        roots = (
            row for row in self.spans if row.span.parent_span_id not in self._by_id
        )
        # Spans in a parent cycle are not reachable from any root.
        for root in (*roots, *self.spans):
            stack = [] if root.span.span_id in left_bounds else [root.span.span_id]
            while stack:
                id_ = stack[-1]
                if id_ not in left_bounds:
                    counter += 1
                    left_bounds[id_] = counter
                    children = list(_ids(self._children.get(id_, ())))
                    stack += [
                        child
                        for child in reversed(children)
                        if child not in left_bounds
                    ]
                elif stack.pop() not in intervals:
                    counter += 1
                    intervals[id_] = left_bounds[id_], counter
        return intervals

    def inferred(self, intrinsic: Intrinsic, span: Span) -> str | None:
        """Return the value of one of the `INFERRED` intrinsics, if the span has one."""
        work, rows = self._work
        labels = WORK_LABELS[intrinsic](work)
        code = labels.codes[rows[span.span_id]]
        return None if code == MISSING else str(labels.texts[code])

    @cached_property
    def _work(self) -> tuple[WorkColumns, dict[bytes, int]]:
        """The model of the trace, and the row that each span id has in it."""
        work = WorkColumns(columns_of(self.spans))
        ids = [(row.span.trace_id, row.span.span_id) for row in self.spans]
        rows = find(work.spans.rows["key"], keys_of(ids)).tolist()
        return work, dict(zip(_ids(self.spans), rows, strict=True))

    def child_count(self, span: Span) -> int:
        return len(self._children.get(span.span_id, ()))

    def has(self, one: StoredSpan, relation: Relation, others: set[bytes]) -> bool:
        """Return whether a span has `relation` to any span whose id is in `others`."""
        return any(id_ in others for id_ in self._related(one.span, relation))

    def _related(self, span: Span, relation: Relation) -> Iterator[bytes]:
        match relation:
            case Relation.CHILD:
                yield span.parent_span_id
            case Relation.DESCENDANT:
                yield from self._ancestors(span)
            case Relation.PARENT:
                yield from _ids(self._children.get(span.span_id, ()))
            case Relation.ANCESTOR:
                yield from self._descendants(span)
            case Relation.SIBLING if span.parent_span_id:
                siblings = self._children[span.parent_span_id]
                yield from (id_ for id_ in _ids(siblings) if id_ != span.span_id)

    def _ancestors(self, span: Span) -> Iterator[bytes]:
        seen = {span.span_id}
        parent_id = span.parent_span_id
        while parent_id and parent_id not in seen:
            seen.add(parent_id)
            yield parent_id
            parent = self._by_id.get(parent_id)
            parent_id = parent.span.parent_span_id if parent else b""

    def _descendants(self, span: Span) -> Iterator[bytes]:
        seen, stack = {span.span_id}, [span.span_id]
        while stack:
            for id_ in _ids(self._children.get(stack.pop(), ())):
                if id_ not in seen:
                    seen.add(id_)
                    stack.append(id_)
                    yield id_


def _ids(spans: Iterable[StoredSpan]) -> Iterator[bytes]:
    return (row.span.span_id for row in spans)


def _start(row: StoredSpan) -> int:
    return row.span.start_ns
