"""Reads that return less when their result exceeds a share of the memory limit of a request.

The shares leave room for the request's other reads. They also apply in background work,
where no request sets a limit.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from zerostate.stack.store import LogPage, LogQuery, LogReader, Trace
from zerostate.stack.store.capabilities.analysis import Analysis
from zerostate.stack.store.context.result_memory import (
    MAX_RESULT_BYTES,
    ResultTooLargeError,
    attempt,
    limited,
    reserved_bytes,
)

_TRACES_BYTES: Final = MAX_RESULT_BYTES // 2
_PAGE_BYTES: Final = MAX_RESULT_BYTES // 4

_MAX_FAILED_READS: Final = 20
"""Enough to isolate two oversized traces among a thousand."""


async def fitting_traces(
    analysis: Analysis, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    """Load those of the stored traces that fit, preferring the first ones."""
    traces: dict[bytes, Trace] = {}
    pending, failures = [trace_ids], 0
    with limited(reserved_bytes() + _TRACES_BYTES):
        while pending and failures < _MAX_FAILED_READS:
            batch = pending.pop()
            try:
                traces |= await analysis.traces(batch)
            except ResultTooLargeError:
                failures += 1
                if half := len(batch) // 2:
                    pending += [batch[half:], batch[:half]]
    return traces


async def fitting_page(logs: LogReader, query: LogQuery) -> LogPage:
    """Like `LogReader.find`, but lower the limit until the records fit."""
    while query.limit > 1:
        with suppress(ResultTooLargeError), limited(reserved_bytes() + _PAGE_BYTES):
            return await logs.find(query)
        query = replace(query, limit=query.limit // 2)
    return await logs.find(query)


async def fitting_pages(logs: LogReader, query: LogQuery) -> AsyncIterator[LogPage]:
    """Yield the result of `LogReader.find` in pages, which the caller must not keep."""
    while query.limit > 0:
        with attempt(keep=False):
            page = await fitting_page(logs, query)
        yield page
        if page.after is None or page.is_partial:
            return
        query = replace(query, after=page.after, limit=query.limit - len(page.logs))
