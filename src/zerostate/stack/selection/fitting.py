"""Reads that return less when their result exceeds a share of the memory limit of a request.

The shares leave room for the request's other reads. They also apply in background work,
where no request sets a limit.
"""

from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store import LogPage, LogQuery, LogReader, StoredLog, Trace
from zerostate.stack.store.capabilities.analysis import Analysis, TraceSize
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.context.result_memory import (
    MAX_RESULT_BYTES,
    ResultTooLargeError,
    attempt,
    limited,
    reserved_bytes,
)

LARGE_TRACES: Final = "large traces"
"""The cause of the omission of traces that are too large to analyse."""

MAX_READ_SPANS: Final = 20_000
"""Maximum number of spans that one sample loads: about a second of CPU time."""

_BATCH_SPANS: Final = 4_000
"""The spans that `in_batches` lets a caller hold in memory at a time."""

_TRACES_BYTES: Final = MAX_RESULT_BYTES // 2
_PAGE_BYTES: Final = MAX_RESULT_BYTES // 4

_MAX_FAILED_READS: Final = 20
"""Isolating one oversized trace among a thousand takes about ten failed reads."""


def within_budget(
    trace_ids: Iterable[bytes], sizes: Mapping[bytes, TraceSize], max_spans: int
) -> dict[bytes, TraceSize]:
    """Return the first stored traces that fit into `max_spans`, skipping larger ones."""
    chosen = {}
    for key in trace_ids:
        if key in sizes and sizes[key].span_count <= max_spans:
            chosen[key] = sizes[key]
            max_spans -= sizes[key].span_count
    return chosen


def in_batches(sizes: Mapping[bytes, TraceSize]) -> Iterator[list[bytes]]:
    """Yield the traces in their order, with few spans at a time or as a single trace."""
    batch: list[bytes] = []
    span_count = 0
    for key, size in sizes.items():
        if batch and span_count + size.span_count > MEMORY.scaled(_BATCH_SPANS):
            yield batch
            batch, span_count = [], 0
        batch.append(key)
        span_count += size.span_count
    if batch:
        yield batch


async def sample_traces(analysis: Analysis, trace_ids: Sequence[bytes]) -> list[Trace]:
    """Load as many of the traces as `MAX_READ_SPANS` and memory allow, in their order."""
    chosen = within_budget(trace_ids, await analysis.sizes(trace_ids), MAX_READ_SPANS)
    traces = await fitting_sample(analysis, list(chosen))
    return [traces[key] for key in chosen if key in traces]


async def fitting_traces(
    analysis: Analysis, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    """Load those of the stored traces that fit, preferring the first ones."""
    traces: dict[bytes, Trace] = {}
    pending, failures = [trace_ids], 0
    with limited(reserved_bytes() + MEMORY.for_results(_TRACES_BYTES)):
        while pending and failures < _MAX_FAILED_READS:
            batch = pending.pop()
            try:
                traces |= await analysis.traces(batch)
            except ResultTooLargeError:
                failures += 1
                if half := len(batch) // 2:
                    pending += [batch[half:], batch[:half]]
    return traces


async def fitting_sample(
    analysis: Analysis, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    """Like `fitting_traces`, but mark the response as partial if a trace is missing."""
    traces = await fitting_traces(analysis, trace_ids)
    if traces.keys() < set(trace_ids):
        report_omission(LARGE_TRACES, "some traces were too large to be analysed")
    return traces


async def fitting_page(logs: LogReader, query: LogQuery) -> LogPage:
    """Like `LogReader.find`, but lower the limit until the records fit."""
    return (await _page_and_limit(logs, query))[0]


async def fitting_records(logs: LogReader, query: LogQuery) -> Sequence[StoredLog]:
    """Return the first records that fit, and mark the response as partial if others do not."""
    page, limit = await _page_and_limit(logs, query)
    if limit < query.limit and page.after is not None:
        report_omission("large logs", "some log records were too large to be analysed")
    return page.logs


async def fitting_pages(logs: LogReader, query: LogQuery) -> AsyncIterator[LogPage]:
    """Yield the result of `LogReader.find` in pages, which the caller must not keep."""
    remaining = query.limit
    while remaining > 0:
        with attempt(keep=False):
            page, limit = await _page_and_limit(logs, query)
        yield page
        if page.after is None or page.is_partial:
            return
        remaining -= len(page.logs)
        if limit == query.limit:
            # Otherwise one large record would keep all later pages small.
            limit *= 2
        query = replace(query, after=page.after, limit=min(limit, remaining))


async def _page_and_limit(logs: LogReader, query: LogQuery) -> tuple[LogPage, int]:
    while query.limit > 1:
        with (
            suppress(ResultTooLargeError),
            limited(reserved_bytes() + MEMORY.for_results(_PAGE_BYTES)),
        ):
            return await logs.find(query), query.limit
        query = replace(query, limit=query.limit // 2)
    return await logs.find(query), query.limit
