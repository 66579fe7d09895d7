"""The attempts that were counted as requests, because their retries were not read with them."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.queues.events import distinct
from zerostate.trace_analysis.queues.table import Table
from zerostate.trace_analysis.reading.columns.arrays import combine
from zerostate.trace_analysis.reading.columns.messages import (
    Attempts,
    are_shared,
    next_attempts,
)
from zerostate.trace_analysis.reading.columns.spans import find

ATTEMPT: Final = np.dtype(
    [
        *(("start_s", "<f8"), ("weight", "<f8"), ("lane", "<i4")),
        *(("operation", "<u4"), ("outcome", "u1")),
    ]
)
"""Deliveries that were repeated. The fields are those of `EVENT`, but ``weight`` counts messages."""

NO_ATTEMPTS: Final = Table.empty(ATTEMPT)


def repeated_requests(events: Table, since_s: float) -> Table:
    """Return the deliveries that count as requests, but were repeated at or after a time.

    The evidence is that of `MessageColumns.retried`, at any distance.
    """
    is_send = events.rows["is_send"]
    at = np.flatnonzero(~is_send & events.rows["is_certain"])
    senders, ids = events.rows["other"][at], events.rows["message_id"][at]
    deliveries = distinct(events.take(at[are_shared(senders) | are_shared(ids)]))
    rows, starts_s = deliveries.rows, deliveries.rows["start_s"]
    is_sent = find(events.rows["key"][is_send], rows["other"]) >= 0
    following = next_attempts(
        Attempts(
            rows["lane"],
            rows["other"] * (is_sent | rows["has_queue"]),
            rows["message_id"],
            is_sent,
            starts_s,
            starts_s + rows["time_s"],
            rows["has_failed"] | rows["is_retry"],
        )
    )
    is_repeated = (following >= 0) & (starts_s[following] >= since_s)
    lanes, rows = deliveries.where(is_repeated & rows["is_request"])
    attempts = rows[list(ATTEMPT.names or ())].astype(ATTEMPT)
    attempts["weight"] *= rows["batch_size"]
    return Table(lanes, attempts)


def in_steps(attempts: Table, first_s: int, step_s: int) -> Table:
    """Add up the attempts of each step under its start."""
    rows = attempts.rows
    starts_s = rows["start_s"] - (rows["start_s"] - first_s) % step_s
    codes = (
        np.unique(e, return_inverse=True)[1] for e in (starts_s, rows["operation"])
    )
    examples, groups = combine(*codes, rows["lane"], rows["outcome"])
    total = attempts.take(examples)
    total.rows["start_s"] = starts_s[examples]
    total.rows["weight"] = np.bincount(groups, rows["weight"])
    return total
