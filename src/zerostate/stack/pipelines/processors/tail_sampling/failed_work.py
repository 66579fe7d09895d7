"""Detection of the traces in which work has failed, by the definition that views and queries use."""

from collections.abc import Iterable

import numpy as np

from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.store.queries.span_samples import joined
from zerostate.stack.store.segments.read.span_conversion import convert_decoded
from zerostate.trace_analysis.reading.columns.work import WorkColumns
from zerostate.trace_analysis.reading.requests import Outcome


def traces_with_failed_work(batches: Iterable[SpanBatch]) -> frozenset[bytes]:
    """Return the ids of the traces that match ``{ work:outcome = failed }``."""
    parts = []
    for batch in batches:
        # The columns of a batch may have further spans, whose traces are incomplete.
        whole = SpanBatch(batch.encode(), np.arange(len(batch)))
        parts.append(convert_decoded(batch.decoded_columns or whole.columns))
    if not parts:
        return frozenset()
    work = WorkColumns(joined(parts))
    failed = work.spans.rows[work.outcomes.codes == Outcome.FAILED]
    halves = failed[["trace_high", "trace_low"]].tolist()
    return frozenset(high.to_bytes(8) + low.to_bytes(8) for high, low in halves)
