"""The choice of the traces that the model of a request must read to answer a query.

SQL cannot tell whether work has failed or what it is named. It only rules out the traces
that lack a span which such work needs, and divides the rest into parts that fit in memory.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple, final

from sqlglot import select

from zerostate.errors import QuerySyntaxError
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.evaluation.span_classes import SpanClasses
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSelection,
    BackendSnapshot,
)
from zerostate.stack.store.queries.span_classes import classes_of
from zerostate.stack.store.queries.trace_reach import TraceReach, widened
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
"""Few requests have a span this long before their start or after their end."""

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
    """The trace of each match has a span with one of the signs or names.

    Attributes:
        is_distant: Whether that span may be anywhere in the trace, and not in the match's request.
    """

    signs: Sign = Sign.NONE
    names: frozenset[str] = frozenset()
    is_distant: bool = False


def work_parts(
    snapshot: BackendSnapshot, candidates: BackendSelection, query: SpansetExpression
) -> Iterator[BackendSelection]:
    """Yield disjoint parts of `candidates` that include every match of `query`, newest first."""
    if _Need(Sign.OF_FAILED) in _needs(query) and not _relates_spans(query):
        failed = snapshot.possibly_failed(candidates)
        if failed is not None:
            if failed:
                yield candidates.narrowed(0, candidates.last_start_ns, failed)
            return
    [(count, first_ns, last_ns, longest_ns)] = candidates.rows(_EXTENT) or [(0,) * 4]
    if not count:
        return
    longest_ns = min(max(longest_ns, 0), MAX_REQUEST_S * NS_PER_S)
    division = _Division(snapshot, candidates, query, (first_ns, last_ns), longest_ns)
    if count > FEW_SPANS:
        edges_ns = [*snapshot.slice_starts(first_ns, last_ns), last_ns + 1]
        yield from division.parts(edges_ns)
    elif ids := [trace_id for (trace_id,) in candidates.rows(_TRACE_IDS)]:
        yield division.part(first_ns, last_ns, ids)


@final
class _Division:
    def __init__(
        self,
        snapshot: BackendSnapshot,
        candidates: BackendSelection,
        query: SpansetExpression,
        starts_ns: tuple[int, int],
        longest_ns: int,
    ) -> None:
        self._snapshot = snapshot
        self._candidates = candidates
        self._starts_ns = starts_ns
        self._longest_ns = longest_ns
        self._reach = TraceReach(snapshot)
        self._relates_spans = _relates_spans(query)
        needs = _needs(query)
        # A distant need is costly, so it is used only if nothing else helps.
        near = [each for each in needs if not each.is_distant]
        self._needs, self._is_distant = near or needs, not near

    def parts(self, edges_ns: Sequence[int]) -> Iterator[BackendSelection]:
        """Yield the parts of the slices between some edges."""
        first_ns, last_ns = edges_ns[0], edges_ns[-1] - 1
        ids = self._possible_traces(first_ns, last_ns)
        if ids is not None:
            if ids:
                yield self.part(first_ns, last_ns, ids)
        elif middle := (len(edges_ns) - 1) // 2:
            yield from self.parts(edges_ns[middle:])
            yield from self.parts(edges_ns[: middle + 1])
        else:
            yield self.part(first_ns, last_ns)

    def part(
        self, first_ns: int, last_ns: int, trace_ids: Collection[bytes] = ()
    ) -> BackendSelection:
        spans = self._candidates.narrowed(first_ns, last_ns, trace_ids)
        if not self._relates_spans:
            return spans
        if trace_ids:
            return spans.reaching(*self._reach.of_traces(trace_ids, first_ns, last_ns))
        return spans.reaching(*self._reach.of_any_trace(first_ns, last_ns))

    def _possible_traces(self, first_ns: int, last_ns: int) -> list[bytes] | None:
        """Return the ids of the traces that may meet a need, or None if they are too many."""
        limit = MAX_LISTED_TRACES + 1
        for condition in self._conditions:
            searched_ns = self._around(first_ns, last_ns)
            spans = self._snapshot.select_range(*searched_ns, condition)
            ids = {trace_id for (trace_id,) in spans.rows(_TRACE_IDS.limit(limit))}
            if len(ids) < limit and not self._is_distant:
                ids |= self._reach.crossing((first_ns, last_ns), searched_ns, limit)
            if len(ids) < limit:
                return sorted(ids)
        return None

    @cached_property
    def _conditions(self) -> list[Expression]:
        """The conditions of the needs that SQL can test."""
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
                conditions.append(join("||", alternatives or [never]))
        return conditions

    @cached_property
    def _classes(self) -> SpanClasses:
        spans = SpanRange(None, *self._around(*self._starts_ns))
        return classes_of(spans, self._snapshot)

    def _around(self, first_ns: int, last_ns: int) -> tuple[int, int]:
        """Return the range in which to look for the needs of the candidates in another."""
        if self._is_distant:
            return self._reach.of_any_trace(first_ns, last_ns)
        return widened(first_ns, last_ns + self._longest_ns, _NEAR_NS)


def _relates_spans(query: SpansetExpression) -> bool:
    match query:
        case Pipeline(first=first, then=then):
            stages = (each for each in then if isinstance(each, SpansetExpression))
            return any(map(_relates_spans, (first, *stages)))
        case SpansetOr(left=left, right=right):
            return _relates_spans(left) or _relates_spans(right)
    return isinstance(query, Structural | SpansetAnd)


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
    need = _Need(left.signs | right.signs, names, left.is_distant or right.is_distant)
    return [need] if len(names) <= _MAX_NAMES else []


def _distant(needs: Sequence[_Need]) -> list[_Need]:
    return [each._replace(is_distant=True) for each in needs]
