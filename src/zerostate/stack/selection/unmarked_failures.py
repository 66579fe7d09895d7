"""The failed requests whose own spans have no error status, so that no TraceQL condition finds them."""

import asyncio
from collections.abc import Sequence
from time import monotonic
from typing import Final, NamedTuple

import numpy as np

from zerostate.stack.store import Reader
from zerostate.stack.store.queries.backend import TooManySpansError
from zerostate.stack.store.reader_adapter import adapt_reader
from zerostate.trace_analysis.incidents.measure.requests import RequestColumns
from zerostate.trace_analysis.incidents.measure.spans import Spans
from zerostate.trace_analysis.requests.model import Outcome

_BATCH_TRACES: Final = 500
"""The traces that are read together. Their columns take a few megabytes."""


class UnmarkedFailures(NamedTuple):
    """The trace and span ids of the entry spans and operations of such requests."""

    ids: list[tuple[bytes, bytes]]
    is_truncated: bool


async def unmarked_failures(
    reader: Reader, trace_ids: Sequence[bytes], timeout_s: float
) -> UnmarkedFailures:
    """Classify the requests of some traces in their order, for about `timeout_s`."""
    samples = adapt_reader(reader).samples
    deadline_s = monotonic() + timeout_s
    ids: list[tuple[bytes, bytes]] = []
    for first in range(0, len(trace_ids), _BATCH_TRACES):
        if monotonic() > deadline_s:
            return UnmarkedFailures(ids, is_truncated=True)
        try:
            spans = await samples.of_traces(trace_ids[first : first + _BATCH_TRACES])
        except TooManySpansError:
            return UnmarkedFailures(ids, is_truncated=True)
        ids += await asyncio.to_thread(_ids, spans)
    return UnmarkedFailures(ids, is_truncated=False)


def _ids(spans: Spans) -> list[tuple[bytes, bytes]]:
    requests = RequestColumns(spans)
    entries = np.flatnonzero(requests.is_entry & (requests.outcome == Outcome.FAILED))
    at = np.union1d(entries, requests.naming[entries])
    at = at[~spans.rows["has_error_status"][at]]
    traces = spans.rows[["trace_high", "trace_low"]][at].tolist()
    return [
        (high.to_bytes(8) + low.to_bytes(8), span_id.to_bytes(8))
        for (high, low), span_id in zip(
            traces, spans.span_ids(at).tolist(), strict=True
        )
    ]
