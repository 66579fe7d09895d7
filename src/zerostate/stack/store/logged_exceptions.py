"""Exceptions that are sent as log records, viewed as the events of spans."""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import fields, is_dataclass, replace
from typing import Any, Final, TypeVar, final

from zerostate.stack.otlp import Event, Span
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.contract import Reader
from zerostate.stack.store.evaluation import measured_series, selected, sorted_series
from zerostate.stack.store.forwarding import ForwardingReader
from zerostate.stack.store.model.log_exceptions import with_exception
from zerostate.stack.store.model.logs import LogQuery, LogReader, StoredLog
from zerostate.stack.store.model.records import (
    DEFAULT_TIMEOUT_S,
    END_OF_TIME_NS,
    Labels,
    SeriesPage,
    SeriesQuery,
    SpanPage,
    StoredSpan,
    Trace,
    TracePage,
    TraceQuery,
)
from zerostate.stack.traceql.items import item_scope
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Filter,
    InSet,
    Intrinsic,
    Literal,
    MetricsFunction,
    Scope,
    SeriesExpression,
    TextSearch,
    Type,
    is_span_level,
    operands,
)
from zerostate.stack.traceql.tree import fields_in, join, text_searches
from zerostate.units import NS_PER_S

MAX_RECORDS: Final = 10_000
"""Maximum number of records that one condition reads, newest first."""

MAX_TEXT_RECORDS: Final = 1_000
"""Likewise for all text searches of a query, which read only the matching records."""

TRUNCATED: Final = "logged exceptions"
"""The cause of the omission that is reported beyond `MAX_RECORDS`."""

_MAX_TRACE_IDS: Final = 2_000
"""More spans are identified by their random ids alone, to fit a ClickHouse statement."""

_SLACK_NS: Final = 600 * NS_PER_S
"""Maximum distance of a record from the time range that contains its span."""

_TYPE: Final = Attribute(Scope.EVENT, "exception.type")
_IS_EXCEPTION: Final = Binary(
    "=", Field(Intrinsic.EVENT_NAME), Literal("exception", Type.STRING), Type.BOOLEAN
)

_Node = TypeVar("_Node")


def span_of(log: StoredLog) -> StoredSpan:
    """Return an instantaneous span, named after the logger, with the record as its event."""
    record = log.record
    span = Span(
        trace_id=log.reading.trace_id,
        span_id=log.reading.span_id,
        name=log.origin.scope.name,
        start_ns=record.time_ns,
        end_ns=record.time_ns,
        events=(
            Event(
                time_ns=record.time_ns,
                name="exception",
                attributes=with_exception(log),
            ),
        ),
    )
    return StoredSpan(span, log.origin)


def with_logged_exceptions(reader: Reader, logs: LogReader | None) -> Reader:
    """Return a `reader` whose TraceQL conditions on exception events also match `logs`."""
    return _LogAwareReader(reader, logs) if logs else reader


@final
class _LogAwareReader(ForwardingReader):
    def __init__(self, spans: Reader, logs: LogReader) -> None:
        super().__init__(spans)
        self._logs = logs

    async def find_traces(self, query: TraceQuery) -> tuple[Trace, ...]:
        return await self._reader.find_traces(await self._extended(query))

    async def find_page(self, query: TraceQuery) -> TracePage:
        return await self._reader.find_page(await self._extended(query))

    async def find_spans(self, query: TraceQuery) -> SpanPage:
        return await self._reader.find_spans(await self._extended(query))

    async def series(self, query: SeriesQuery) -> SeriesPage:
        """Counts and rates of one filter also include the records outside any span."""
        times_ns = query.start_ns, query.end_ns
        metrics = await self._with_logged_text(query.metrics, times_ns)
        query = replace(query, metrics=metrics)
        by = _count_grouping(metrics)
        if by and any(map(_is_exception_field, by)):
            # The labels come from the records, so their spans are counted again.
            rows = await self._rows(None, times_ns)
            before, after = await self._attached(rows, times_ns)
            page = await self._reader.series(query)
        else:
            metrics, rows = await self._rewritten(metrics, times_ns)
            before, after = [], []
            page = await self._reader.series(replace(query, metrics=metrics))
        after += (row for row in rows if not row.span.span_id)
        if by is None or not after:
            return page
        return await asyncio.to_thread(_corrected, page, query, before, after)

    async def _extended(self, query: TraceQuery) -> TraceQuery:
        times_ns = query.start_min_ns, query.start_max_ns
        traceql = await self._with_logged_text(query.traceql, times_ns)
        traceql, _ = await self._rewritten(traceql, times_ns)
        return replace(query, traceql=traceql)

    async def _with_logged_text(self, root: _Node, times_ns: tuple[int, int]) -> _Node:
        """Extend each text search by the ids of the spans that logged a matching exception."""
        searches = set(text_searches(root))
        replacements: dict[Expression, Expression] = {}
        for search in searches:
            query = LogQuery(
                exception_text=search.text,
                limit=MAX_TEXT_RECORDS // len(searches),
                timeout_s=DEFAULT_TIMEOUT_S / len(searches),
            )
            rows = await self._find(query, times_ns)
            if spans := [row.span for row in rows if row.span.span_id]:
                replacements[search] = join("||", [search, _has_ids(spans)])
        return _substituted(root, replacements) if replacements else root

    async def _rewritten(
        self, root: _Node, times_ns: tuple[int, int]
    ) -> tuple[_Node, list[StoredSpan]]:
        """Extend each condition on exceptions by the ids of the spans that logged a match."""
        types = {each: _required_type(each) for each in _exception_conditions(root)}
        # One type is looked up by itself, so that a burst of others does not hide it.
        distinct = set(types.values())
        if not distinct:
            return root, []
        rows = await self._rows(
            distinct.pop() if len(distinct) == 1 else None, times_ns
        )

        def extended(condition: Expression) -> Expression:
            spans = [
                row.span
                for row in rows
                if row.span.span_id
                and selected(Filter(condition), Trace(row.span.trace_id, (row,)))
            ]
            return join("||", [condition, _has_ids(spans)]) if spans else condition

        if not rows:
            return root, []
        replacements = await asyncio.to_thread(lambda: {c: extended(c) for c in types})
        return _substituted(root, replacements), rows

    async def _rows(
        self, exception_type: str | None, times_ns: tuple[int, int]
    ) -> list[StoredSpan]:
        query = LogQuery(exception_type=exception_type or "", limit=MAX_RECORDS)
        return await self._find(query, times_ns)

    async def _find(
        self, query: LogQuery, times_ns: tuple[int, int]
    ) -> list[StoredSpan]:
        page = await self._logs.find(
            replace(
                query,
                has_exception=True,
                start_ns=max(0, times_ns[0] - _SLACK_NS),
                end_ns=min(END_OF_TIME_NS, times_ns[1] + _SLACK_NS),
            )
        )
        if page.is_partial or (page.after and page.after[0] >= times_ns[0]):
            report_omission(
                TRUNCATED,
                f"only the newest {len(page.logs):,} logged exceptions were searched",
            )
        return await asyncio.to_thread(list, map(span_of, page.logs))

    async def _attached(
        self, rows: Sequence[StoredSpan], times_ns: tuple[int, int]
    ) -> tuple[list[StoredSpan], list[StoredSpan]]:
        """Return the spans that only logged their exception, without and with its event."""
        logged = {
            (r.span.trace_id, r.span.span_id): r.span for r in rows if r.span.span_id
        }
        if not logged:
            return [], []
        page = await self._reader.find_spans(
            TraceQuery(
                traceql=Filter(_has_ids(logged.values())),
                start_min_ns=max(0, times_ns[0] - _SLACK_NS),
                start_max_ns=times_ns[1],
                limit=MAX_RECORDS,
            )
        )
        before, after = [], []
        for row in page.spans:
            span = row.span
            own = logged.get((span.trace_id, span.span_id))
            if own and all(event.name != "exception" for event in span.events):
                before.append(row)
                events = span.events + own.events
                after.append(replace(row, span=replace(span, events=events)))
        return before, after


def _count_grouping(metrics: object) -> tuple[Attribute | Field, ...] | None:
    """Return the ``by`` fields, if each span adds to the result independently of others."""
    match metrics:
        case SeriesExpression(
            spans=Filter(condition=condition),
            measure=MetricsFunction(function="count_over_time" | "rate", by=by),
        ) if condition is None or is_span_level(condition):
            return by
    return None


def _corrected(
    page: SeriesPage,
    query: SeriesQuery,
    removed: Sequence[StoredSpan],
    added: Sequence[StoredSpan],
) -> SeriesPage:
    totals: dict[Labels, list[float | None]] = {
        series.labels: list(series.values) for series in page.series
    }
    for sign, rows in ((-1, removed), (1, added)):
        traces = (Trace(row.span.trace_id, (row,)) for row in rows)
        for labels, values in measured_series(query, traces).items():
            own = totals.setdefault(labels, [0.0] * len(values))
            for step, value in enumerate(values):
                if value:
                    own[step] = round((own[step] or 0) + sign * value, 12)
            if sign < 0 and not any(own):
                del totals[labels]
    series = sorted_series({labels: tuple(each) for labels, each in totals.items()})
    return replace(page, series=series)


def _is_exception_field(field: Attribute | Field) -> bool:
    return str(field).startswith("event.exception.")


def _members(node: Any) -> dict[str, Any]:  # noqa: ANN401  # any node
    return {member.name: getattr(node, member.name) for member in fields(node)}


def _exception_conditions(node: object) -> Iterator[Expression]:
    """Yield the comparisons that apply to one exception event."""
    if isinstance(node, Binary) and node.operator not in ("&&", "||"):
        used = list(fields_in(node))
        if node == _IS_EXCEPTION or (
            any(map(_is_exception_field, used))
            and all(item_scope(field) is Scope.EVENT for field in used)
        ):
            yield node
    elif isinstance(node, tuple) or is_dataclass(node):
        for child in node if isinstance(node, tuple) else _members(node).values():
            yield from _exception_conditions(child)


def _substituted(node: Any, replacements: dict[Expression, Expression]) -> Any:  # noqa: ANN401  # any node
    if isinstance(node, Binary | TextSearch) and node in replacements:
        return replacements[node]
    if isinstance(node, tuple):
        return tuple(_substituted(child, replacements) for child in node)
    if is_dataclass(node) and not isinstance(node, type | Attribute | Field):
        members = _members(node).items()
        return replace(node, **{n: _substituted(v, replacements) for n, v in members})
    return node


def _required_type(condition: Expression) -> str | None:
    match condition:
        case Binary(operator="=", left=left, right=Literal(value=str(name))):
            return name if left == _TYPE else None
        case Binary(operator="!=", left=Field(where=where)) if where is not None:
            return next(filter(None, map(_required_type, operands(where, "&&"))), None)
    return None


def _has_ids(spans: Iterable[Span]) -> Expression:
    trace_ids, span_ids = zip(*((s.trace_id, s.span_id) for s in spans), strict=True)
    sets = [(Intrinsic.ID, span_ids)]
    if len(set(span_ids)) <= _MAX_TRACE_IDS:
        sets.append((Intrinsic.TRACE_ID, trace_ids))
    return join(
        "&&", [InSet(Field(name), frozenset(map(bytes.hex, ids))) for name, ids in sets]
    )
