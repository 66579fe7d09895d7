"""Reads that return less when their result exceeds the memory limit of a request.

The limit also applies in background work, where no request sets one.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from zerostate.stack.store import LogPage, LogQuery, LogReader, Trace
from zerostate.stack.store.capabilities.analysis import Analysis
from zerostate.stack.store.context.result_memory import (
    MAX_RESULT_BYTES,
    ResultTooLargeError,
    limited,
)


async def fitting_traces(
    analysis: Analysis, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    """Load the stored traces among `trace_ids`, or only the first ones that fit."""
    while trace_ids:
        with suppress(ResultTooLargeError), limited(MAX_RESULT_BYTES):
            return await analysis.traces(trace_ids)
        trace_ids = trace_ids[: len(trace_ids) // 2]
    return {}


async def fitting_page(logs: LogReader, query: LogQuery) -> LogPage:
    """Like `LogReader.find`, but lower the limit until the records fit."""
    while query.limit > 1:
        with suppress(ResultTooLargeError), limited(MAX_RESULT_BYTES):
            return await logs.find(query)
        query = replace(query, limit=query.limit // 2)
    return await logs.find(query)
