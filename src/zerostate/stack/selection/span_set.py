"""The spans that match a query in a time range, and the queries about them."""

from typing import NamedTuple

from zerostate.errors import QueryDeadlineError
from zerostate.stack.store import Reader, SeriesPage, SeriesQuery, TraceQuery
from zerostate.stack.store.model.records import SampledSpan
from zerostate.stack.traceql.syntax import (
    Compare,
    MetricsFunction,
    SeriesExpression,
    SpansetExpression,
)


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
