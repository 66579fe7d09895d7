"""The requests whose outcome is not the status of their own spans, so that no TraceQL condition finds them."""

import asyncio
from collections.abc import Sequence
from time import monotonic
from typing import Final, NamedTuple

import numpy as np

from zerostate.stack.store import Reader
from zerostate.stack.store.queries.backend import TooManySpansError
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.reading.requests import Outcome

_BATCH_TRACES: Final = 500
"""The traces that are read together. Their columns take a few megabytes."""


class UnmarkedFailures(NamedTuple):
    """The trace and span ids of the entry spans and operations of failed and of withdrawn requests."""

    ids: list[tuple[bytes, bytes]]
    withdrawn_ids: list[tuple[bytes, bytes]]
    is_truncated: bool


async def unmarked_failures(
    reader: Reader, trace_ids: Sequence[bytes], timeout_s: float
) -> UnmarkedFailures:
    """Classify the requests of some traces in their order, for about `timeout_s`."""
    samples = reader.samples
    deadline_s = monotonic() + timeout_s
    ids: list[tuple[bytes, bytes]] = []
    withdrawn: list[tuple[bytes, bytes]] = []
    for first in range(0, len(trace_ids), _BATCH_TRACES):
        if monotonic() > deadline_s:
            return UnmarkedFailures(ids, withdrawn, is_truncated=True)
        try:
            spans = await samples.of_traces(trace_ids[first : first + _BATCH_TRACES])
        except TooManySpansError:
            return UnmarkedFailures(ids, withdrawn, is_truncated=True)
        failed_at, withdrawn_at = await asyncio.to_thread(_indices, spans)
        ids += _ids(spans, failed_at)
        withdrawn += _ids(spans, withdrawn_at)
    return UnmarkedFailures(ids, withdrawn, is_truncated=False)


def _indices(spans: Spans) -> tuple[Array, Array]:
    requests = RequestColumns(spans)
    entries = np.flatnonzero(requests.is_entry & (requests.outcome == Outcome.FAILED))
    at = np.union1d(entries, requests.naming[entries])
    withdrawn = np.flatnonzero(requests.is_entry & requests.is_withdrawn)
    return at[~spans.rows["has_error_status"][at]], withdrawn


def _ids(spans: Spans, at: Array) -> list[tuple[bytes, bytes]]:
    traces = spans.rows[["trace_high", "trace_low"]][at].tolist()
    return [
        (high.to_bytes(8) + low.to_bytes(8), span_id.to_bytes(8))
        for (high, low), span_id in zip(
            traces, spans.span_ids(at).tolist(), strict=True
        )
    ]
