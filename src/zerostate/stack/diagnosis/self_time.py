"""Self time of a set of spans, estimated from a sample."""

import asyncio
import math
from typing import Final

import pyarrow as pa

from zerostate.errors import QueryDeadlineError
from zerostate.stack.diagnosis.span_set import SpanSet
from zerostate.stack.otlp import Span
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import Reader, outlines_in
from zerostate.trace_analysis.self_time import self_times_ns

MAX_SAMPLED_SPANS: Final = 30
"""Sample size; each span costs one trace lookup."""

_MAX_CANDIDATES: Final = 1_000
"""Number of most recent spans from which the sample is drawn at even intervals."""

_MAX_READ_SPANS: Final = 50_000
"""Maximum total number of spans to load; sampling stops at this limit."""


async def sample_self_times_ns(reader: Reader, spans: SpanSet) -> list[int]:
    """Return the self times of a sample of the spans.

    Raises:
        QueryDeadlineError: The query timed out.
    """
    page = await reader.find_spans(spans.newest(_MAX_CANDIDATES))
    if page.is_partial:
        raise QueryDeadlineError("query timed out; narrow the time range")
    sample: list[int] = []
    read_spans = 0
    for stored in page.spans[:: math.ceil(len(page.spans) / MAX_SAMPLED_SPANS) or 1]:
        trace = await reader.outline_table(stored.span.trace_id)
        sample += await asyncio.to_thread(_self_times_ns, stored.span, trace)
        read_spans += len(trace)
        if read_spans >= _MAX_READ_SPANS:
            break
    return sample


def _self_times_ns(span: Span, trace: pa.Table) -> list[int]:
    with CPU_LIMITER:
        outlines = outlines_in(trace)
        return [
            self_ns
            for index, self_ns in self_times_ns([row.timed for row in outlines]).items()
            if (outlines[index].stored_id, outlines[index].kind)
            == (span.span_id, span.kind)
        ]
