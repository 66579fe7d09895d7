"""Self time of a set of spans, estimated from a sample."""

import asyncio
import math
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from zerostate.errors import QueryDeadlineError
from zerostate.stack.selection.fitting import within_budget
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import Reader, Trace, outlines_in
from zerostate.stack.store.evaluation.series import SELECTION
from zerostate.stack.store.model.outlines import (
    SpanOutline,
    outline_of,
    separate_outlines,
)
from zerostate.stack.store.model.records import SampledSpan
from zerostate.stack.traceql.syntax import Filter, MetricsFunction, is_span_level
from zerostate.trace_analysis.timing.self_time import self_times_ns

MAX_SAMPLED_SPANS: Final = 30
"""Sample size; the trace of each span is loaded."""

_MAX_CANDIDATES: Final = 1_000
"""Number of most recent spans from which the sample is drawn if the store draws none."""

_MAX_READ_SPANS: Final = 50_000
"""Maximum total number of spans to load; a larger trace is loaded only as a last resort."""

_COUNT: Final = MetricsFunction("count_over_time", None, (), ())


async def sample_self_times_ns(reader: Reader, spans: SpanSet) -> list[int]:
    """Return the self times of a sample of the spans.

    Raises:
        QueryDeadlineError: The query timed out.
    """
    keys = await _sample(reader, spans)
    trace_ids = list(dict.fromkeys(key.trace_id for key in keys))
    if not trace_ids:
        return []
    sizes = await reader.analysis.sizes(trace_ids)
    if chosen := list(within_budget(trace_ids, sizes, _MAX_READ_SPANS)):
        traces = await reader.outlined_traces(chosen)
        outlines = await asyncio.to_thread(_outlines, traces)
    else:
        table = await reader.outline_table(trace_ids[0])
        outlines = {trace_ids[0]: await asyncio.to_thread(outlines_in, table)}
    return await asyncio.to_thread(_self_times_ns, set(keys), outlines)


async def _sample(reader: Reader, spans: SpanSet) -> Sequence[SampledSpan]:
    # Counting the matches of any other query would load all their traces.
    if isinstance(spans.spans, Filter) and is_span_level(spans.spans.condition):
        counted = await spans.totals(
            reader, _COUNT, extrapolate=False, sample_spans=MAX_SAMPLED_SPANS
        )
        if counted.samples:
            return counted.samples[SELECTION].ids[:MAX_SAMPLED_SPANS]
    page = await reader.find_spans(spans.newest(_MAX_CANDIDATES))
    if page.is_partial:
        raise QueryDeadlineError("query timed out; narrow the time range")
    rows = page.spans[:: math.ceil(len(page.spans) / MAX_SAMPLED_SPANS) or 1]
    return [
        SampledSpan(row.span.trace_id, row.span.span_id, row.span.kind) for row in rows
    ]


def _outlines(traces: Mapping[bytes, Trace]) -> Mapping[bytes, Sequence[SpanOutline]]:
    with CPU_LIMITER:
        return {
            trace_id: separate_outlines([outline_of(row, None) for row in trace.spans])
            for trace_id, trace in traces.items()
        }


def _self_times_ns(
    keys: Collection[SampledSpan], traces: Mapping[bytes, Sequence[SpanOutline]]
) -> list[int]:
    with CPU_LIMITER:
        return [
            self_ns
            for trace_id, outlines in traces.items()
            for index, self_ns in self_times_ns([row.timed for row in outlines]).items()
            if (trace_id, outlines[index].stored_id, outlines[index].kind) in keys
        ]
