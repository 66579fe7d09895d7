"""The dead letters and retries that a job sends after more than `MAX_REQUEST_S`.

Such a send is read without the span of its job, so only their events can tie them.
"""

import re

import numpy as np

from zerostate.trace_analysis.queues.table import Table
from zerostate.trace_analysis.reading.columns.arrays import (
    GroupedTimes,
    combine,
    encode,
    largest_of,
)
from zerostate.trace_analysis.reading.columns.spans import MAX_REQUEST_S, Array
from zerostate.trace_analysis.reading.tables.message_keys import (
    DEAD_LETTER_QUEUES,
    FAILURE_QUEUES,
)


def with_long_jobs(events: Table) -> Table:
    """Mark the dead letters and retries of long jobs, as `events_of` does for the others."""
    rows = events.rows
    jobs = np.flatnonzero(~rows["is_send"] & (rows["time_s"] > MAX_REQUEST_S))
    if not len(jobs):
        return events
    sends, jobs = _sends_within(events, jobs)
    send, job, rows = rows.take(sends), rows.take(jobs), rows.copy()
    names = [each.name for each in events.lanes]
    is_certain, is_possible = (
        np.array([bool(re.search(pattern, e)) for e in names], bool)[send["lane"]]
        for pattern in (DEAD_LETTER_QUEUES, FAILURE_QUEUES)
    )
    queues = encode(names, {})
    is_same_queue = queues[send["lane"]] == queues[job["lane"]]
    is_dead = (is_certain | (is_possible & job["has_failed"])) & ~is_same_queue
    rows["is_dead_lettered"][jobs[is_dead]] = True

    has_ids = (send["message_id"] != 0) & (job["message_id"] != 0)
    is_same = np.where(has_ids, send["message_id"] == job["message_id"], is_same_queue)
    is_resend = is_same & (job["has_failed"] | job["is_retry"]) & ~is_dead
    sends, jobs = sends[is_resend], jobs[is_resend]
    lasts = largest_of(jobs, sends)
    rows["is_retry"][np.append(sends[lasts], jobs)] = True
    rows["other"][sends[lasts]] = rows["key"][jobs[lasts]]
    return events._replace(rows=rows)


def _sends_within(events: Table, jobs: Array) -> tuple[Array, Array]:
    """Return the sends that a service made in the trace and the time of its jobs, and those jobs."""
    rows = events.rows
    traces = rows["trace_low"]
    sends = np.flatnonzero(rows["is_send"] & np.isin(traces, traces[jobs]))
    at = np.append(jobs, sends)
    services = encode(((e.service, e.namespace) for e in events.lanes), {})
    _, groups = combine(
        np.unique(traces[at], return_inverse=True)[1], services[rows["lane"][at]]
    )
    starts_s = rows["start_s"]
    index = GroupedTimes(groups[: len(jobs)], starts_s[jobs])
    first, end = index.between(groups[len(jobs) :], -np.inf, starts_s[sends])
    jobs = jobs[index.order[end - 1]]
    is_inside = (end > first) & (
        starts_s[sends] <= starts_s[jobs] + rows["time_s"][jobs]
    )
    return sends[is_inside], jobs[is_inside]
