"""The number, median and mean start of the spans that match a query."""

import statistics
from typing import Final

from zerostate.stack.store.capabilities.analysis import Population, report_timeout
from zerostate.stack.store.contract import Reader
from zerostate.stack.store.model.records import SeriesQuery
from zerostate.stack.traceql.syntax import (
    Field,
    Intrinsic,
    MetricsFunction,
    SeriesExpression,
    SpansetExpression,
)
from zerostate.units import NS_PER_S

_STEPS: Final = 12
_COUNT: Final = MetricsFunction("count_over_time", None, (), ())
_MEDIAN: Final = MetricsFunction(
    "quantile_over_time", Field(Intrinsic.DURATION), (0.5,), ()
)


async def population_of(
    reader: Reader, spanset: SpansetExpression, first_ns: int, last_ns: int
) -> Population:
    """Measure the matching spans of an inclusive range. The result is empty on timeout."""
    length_ns = last_ns + 1 - first_ns
    step_ns = -(-length_ns // _STEPS)
    results = []
    for function, width_ns in ((_MEDIAN, length_ns), (_COUNT, step_ns)):
        page = await reader.series(
            SeriesQuery(
                metrics=SeriesExpression(spanset, function),
                start_ns=first_ns,
                end_ns=last_ns + 1,
                step_ns=width_ns,
                extrapolate=True,
            )
        )
        if page.is_partial:
            report_timeout()
        if page.is_partial or not page.series:
            return Population()
        results.append([value or 0 for value in page.series[0].values])
    [median_s], counts = results
    if not any(counts):
        return Population()
    mean_step = statistics.fmean(range(len(counts)), counts) + 0.5
    return Population(
        sum(counts),
        round(median_s * NS_PER_S),
        first_ns + mean_step * step_ns,
    )
