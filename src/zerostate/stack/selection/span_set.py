"""The spans that match a query in a time range, and the queries about them."""

from typing import Final, NamedTuple

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store import Reader, SeriesPage, SeriesQuery, TraceQuery
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.model.records import SampledSpan
from zerostate.stack.traceql.syntax import (
    Compare,
    Filter,
    MetricsFunction,
    SeriesExpression,
    SpansetExpression,
    is_span_level,
)

_MAX_SAMPLED_SPANS: Final = 5_000
"""Enough for several spans in each of the few hundred traces that an analysis loads."""

_MAX_NEWEST_SPANS: Final = 1_000
"""These are loaded, which costs more than reading their ids."""


class SpanSet(NamedTuple):
    """A query, the range in which its spans started, and their number, if it is known.

    `sample` has the `SpanSample.ids` of a range that is too large to be searched again.
    """

    spans: SpansetExpression
    times: tuple[int, int]
    size: int = 0
    sample: tuple[SampledSpan, ...] = ()

    def newest(self, limit: int) -> TraceQuery:
        return TraceQuery(
            traceql=self.spans,
            start_min_ns=self.times[0],
            start_max_ns=self.times[1] - 1,
            limit=limit,
        )

    async def sampled_ids(
        self, reader: Reader
    ) -> tuple[list[tuple[bytes, bytes]], bool]:
        """Return the trace and span ids of a sample, and whether it is known to have every span.

        A query that needs whole traces yields its newest spans, since it would load all others.

        Raises:
            QueryDeadlineError: The query timed out.
        """
        if self.sample:
            return [(each.trace_id, each.span_id) for each in self.sample], False
        if isinstance(self.spans, Filter) and is_span_level(self.spans.condition):
            spans = SpanRange(self.spans.condition, self.times[0], self.times[1] - 1)
            ids = await reader.analysis.sampled_spans(spans, _MAX_SAMPLED_SPANS)
            return ids, len(ids) < _MAX_SAMPLED_SPANS
        page = await reader.find_spans(self.newest(_MAX_NEWEST_SPANS))
        ids = [(row.span.trace_id, row.span.span_id) for row in page.spans]
        return ids, len(ids) < _MAX_NEWEST_SPANS and not page.is_partial

    async def totals(
        self,
        reader: Reader,
        measure: Compare | MetricsFunction,
        *,
        extrapolate: bool,
        sample_spans: int = 0,
    ) -> SeriesPage:
        """Return series with one step for the whole range.

        Raises:
            QueryDeadlineError: The query timed out.
        """
        start_ns, end_ns = self.times
        query = SeriesQuery(
            metrics=SeriesExpression(self.spans, measure),
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=end_ns - start_ns,
            extrapolate=extrapolate,
            sample_spans=sample_spans,
        )
        page = await reader.series(query)
        if page.is_partial:
            raise QueryDeadlineError("query timed out; narrow the time range")
        return page
