"""The choice of the traces that the model of a request must read to answer a query.

SQL cannot tell whether work has failed or what it is named. It only rules out the traces
that lack a span which such work needs, and divides the rest into parts that fit in memory.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple, final

from sqlglot import select

from zerostate.errors import QuerySyntaxError
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.evaluation.span_classes import SpanClasses
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.stack.store.queries.backend import (
    MAX_PARENT_GAP_NS,
    SPANS,
    BackendSelection,
    BackendSnapshot,
)
from zerostate.stack.store.queries.span_classes import classes_of
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import (
    Binary,
    Expression,
    Field,
    Filter,
    Intrinsic,
    Literal,
    Pipeline,
    SpansetAnd,
    SpansetExpression,
    SpansetOr,
    Structural,
    StructuralMode,
    Type,
)
from zerostate.stack.traceql.tree import join
from zerostate.trace_analysis.reading.columns.spans import MARGIN_S, MAX_REQUEST_S
from zerostate.trace_analysis.reading.named_spans import may_name_work
from zerostate.trace_analysis.reading.requests import OUTSIDE_REQUESTS
from zerostate.trace_analysis.reading.signs import Sign
from zerostate.trace_analysis.reading.work import WorkOutcome
from zerostate.units import NS_PER_S

MAX_LISTED_TRACES: Final = 1_000
"""The trace ids in one statement."""

FEW_SPANS: Final = 200
"""The traces of so few candidates are read sooner than any could be ruled out."""

_MAX_NAMES: Final = 5
"""The condition for a name has several regular expressions."""

_NEAR_NS: Final = 3 * MARGIN_S * NS_PER_S
"""The views read the spans of a request up to this time before its start and after its end."""

_SIGNS: Final = {
    WorkOutcome.FAILED: Sign.OF_FAILED,
    WorkOutcome.REJECTED: Sign.OF_REJECTED,
}
_OUTCOMES: Final = (Intrinsic.WORK_OUTCOME, Intrinsic.OUTCOME)

_EXTENT: Final = select(
    "count(*)", "min(start_ns)", "max(start_ns)", "max(duration_ns)"
).from_(SPANS)
_TRACE_IDS: Final = select("trace_id").distinct().from_(SPANS)


class _Need(NamedTuple):
    """The trace of each match has a span with one of the signs or names, near that match."""

    signs: Sign = Sign.NONE
    names: frozenset[str] = frozenset()
    margin_ns: int = _NEAR_NS


def work_parts(
    snapshot: BackendSnapshot, candidates: BackendSelection, query: SpansetExpression
) -> Iterator[BackendSelection]:
    """Yield disjoint parts of `candidates` that include every match of `query`, newest first."""
    [(count, first_ns, last_ns, longest_ns)] = candidates.rows(_EXTENT) or [(0,) * 4]
    if count > FEW_SPANS:
        reach_ns = min(max(longest_ns, 0), MAX_REQUEST_S * NS_PER_S)
        edges_ns = [*snapshot.slice_starts(first_ns, last_ns), last_ns + 1]
        division = _Division(snapshot, candidates, _needs(query), edges_ns, reach_ns)
        yield from division.parts(edges_ns)
    elif count:
        ids = [trace_id for (trace_id,) in candidates.rows(_TRACE_IDS)]
        yield candidates.narrowed(first_ns, last_ns, ids)


@final
class _Division:
    def __init__(
        self,
        snapshot: BackendSnapshot,
        candidates: BackendSelection,
        needs: Sequence[_Need],
        edges_ns: Sequence[int],
        reach_ns: int,
    ) -> None:
        self._snapshot = snapshot
        self._candidates = candidates
        self._reach_ns = reach_ns
        self._edges_ns = edges_ns
        # A wide margin is costly, so it is used only if nothing else helps.
        near = [each for each in needs if each.margin_ns == _NEAR_NS]
        self._needs = near or needs

    def parts(self, edges_ns: Sequence[int]) -> Iterator[BackendSelection]:
        """Yield the parts of the slices between some edges."""
        first_ns, last_ns = edges_ns[0], edges_ns[-1] - 1
        ids = self._possible_traces(first_ns, last_ns)
        if ids is not None:
            if ids:
                yield self._candidates.narrowed(first_ns, last_ns, ids)
        elif middle := (len(edges_ns) - 1) // 2:
            yield from self.parts(edges_ns[middle:])
            yield from self.parts(edges_ns[: middle + 1])
        else:
            yield self._candidates.narrowed(first_ns, last_ns)

    def _possible_traces(self, first_ns: int, last_ns: int) -> list[bytes] | None:
        """Return the ids of the traces that meet a need, or None if they are too many."""
        for need, condition in self._conditions:
            spans = self._snapshot.select_range(
                *self._around(first_ns, last_ns, need.margin_ns), condition
            )
            rows = spans.rows(_TRACE_IDS.limit(MAX_LISTED_TRACES + 1))
            if len(rows) <= MAX_LISTED_TRACES:
                return [trace_id for (trace_id,) in rows]
        return None

    @cached_property
    def _conditions(self) -> list[tuple[_Need, Expression]]:
        """The needs that SQL can test, with their conditions."""
        conditions = []
        for need in self._needs:
            if need.signs and not self._classes.covers(need.signs):
                continue
            # A very long name exceeds the limits of a query.
            with suppress(QuerySyntaxError):
                terms = [
                    condition_of(may_name_work(name)) for name in sorted(need.names)
                ]
                if need.signs:
                    terms.append(self._classes.condition(need.signs))
                never = Literal(value=False, type=Type.BOOLEAN)
                alternatives = [each for each in terms if each is not None]
                conditions.append((need, join("||", alternatives or [never])))
        return conditions

    @cached_property
    def _classes(self) -> SpanClasses:
        margin_ns = max(each.margin_ns for each in self._needs)
        times = self._around(self._edges_ns[0], self._edges_ns[-1] - 1, margin_ns)
        return classes_of(SpanRange(None, *times), self._snapshot)

    def _around(self, first_ns: int, last_ns: int, margin_ns: int) -> tuple[int, int]:
        end_ns = last_ns + self._reach_ns + margin_ns
        return max(0, first_ns - margin_ns), min(end_ns, END_OF_TIME_NS)


def _needs(query: SpansetExpression) -> list[_Need]:
    match query:
        case Filter(condition=condition):
            return _needs_of_condition(condition)
        case Pipeline():
            return _needs_of_pipeline(query)
        case Structural(left=left, right=right, keep=keep) if (
            keep is not StructuralMode.BOTH
        ):
            related = _needs(left) if keep is StructuralMode.RIGHT else []
            return [*_needs(right), *_distant(related)]
        case Structural(left=left, right=right) | SpansetAnd(left, right):
            return _distant([*_needs(left), *_needs(right)])
        case SpansetOr(left=left, right=right):
            return _either(_needs(left), _needs(right))
    return []


def _needs_of_pipeline(pipeline: Pipeline) -> list[_Need]:
    stages = [each for each in pipeline.then if isinstance(each, SpansetExpression)]
    # A stage selects among the spans of the previous one.
    return [need for each in (pipeline.first, *stages) for need in _needs(each)]


def _needs_of_condition(condition: Expression | None) -> list[_Need]:
    match condition:
        case Binary("&&", left, right):
            needs = [*_needs_of_condition(left), *_needs_of_condition(right)]
            # Failures are usually rarer than the requests of an operation.
            return sorted(needs, key=lambda each: bool(each.names))
        case Binary("||", left, right):
            return _either(_needs_of_condition(left), _needs_of_condition(right))
        case Binary("=", Field(Intrinsic.WORK_NAME), Literal(str(name))):
            return [] if name == OUTSIDE_REQUESTS else [_Need(names=frozenset([name]))]
        case Binary(sign, Field(intrinsic), Literal(str(text))) if (
            intrinsic in _OUTCOMES
        ):
            if sign == "=" and text in _SIGNS:
                return [_Need(_SIGNS[WorkOutcome(text)])]
            if sign == "!=" and text == WorkOutcome.SUCCEEDED:
                return [_Need(Sign.OF_FAILED | Sign.OF_REJECTED)]
    return []


def _either(first: Sequence[_Need], second: Sequence[_Need]) -> list[_Need]:
    if not (first and second):
        return []
    left, right = first[0], second[0]
    names = left.names | right.names
    margin_ns = max(left.margin_ns, right.margin_ns)
    need = _Need(left.signs | right.signs, names, margin_ns)
    return [need] if len(names) <= _MAX_NAMES else []


def _distant(needs: Sequence[_Need]) -> list[_Need]:
    return [each._replace(margin_ns=MAX_PARENT_GAP_NS) for each in needs]
