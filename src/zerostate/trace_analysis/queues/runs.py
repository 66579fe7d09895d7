"""The latest runs of jobs, and the schedules that they reveal."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.queues.table import Lane, Table
from zerostate.trace_analysis.reading.columns.arrays import (
    combine,
    positions_in,
)
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import Array, Spans, is_root
from zerostate.trace_analysis.reading.requests import Outcome, Work
from zerostate.trace_analysis.reading.span_kind import Kind

RUN: Final = np.dtype(
    [
        *((name, "<u8") for name in ("trace_high", "trace_low")),
        *(("start_s", "<f8"), ("lane", "<i4"), ("has_failed", "?")),
    ]
)

NO_RUNS: Final = Table.empty(RUN)

_KEPT_RUNS: Final = 9
_MIN_RUNS: Final = 4
_MIN_PERIOD_S: Final = 5
"""Work that recurs more often is steady traffic."""

_MAX_JITTER_RATIO: Final = 0.1
_MIN_PUNCTUAL_SHARE: Final = 0.75
"""The other runs may be retries, or follow a weekend."""


class Recurrence(NamedTuple):
    """A job that runs at regular intervals. `last` and `last_success` are rows of `RUN`."""

    lane: Lane
    period_s: float
    last: Array
    last_success: Array | None


def runs_of(spans: Spans, requests: RequestColumns) -> Table:
    """Return the last attempts of queued jobs, and the programs that start a trace."""
    is_run = (requests.work == Work.SERVED) & requests.messages.is_worker
    is_job = requests.is_entry & (requests.work == Work.JOB)
    if is_job.any():
        is_run |= is_job & is_root(spans.rows) & (spans.column("kind") <= Kind.INTERNAL)
    if not is_run.any():
        return NO_RUNS
    at = np.flatnonzero(is_run & ~spans.column("network", bool))
    runs = Table.of_spans(spans, at, RUN, [Lane("", e.name) for e in spans.shapes])
    runs.rows["has_failed"] = requests.outcome[at] == Outcome.FAILED
    return runs


def latest(runs: Table) -> Table:
    """Keep the last few runs of each job, and its last success."""
    rows = runs.rows
    _, outcomes = combine(rows["lane"], rows["has_failed"])
    is_last = positions_in(outcomes, -rows["start_s"]) == 0
    return runs.where(
        is_last | (positions_in(rows["lane"], -rows["start_s"]) < _KEPT_RUNS)
    )


def starts_by_job(runs: Table) -> dict[Lane, list[float]]:
    runs, starts_s = latest(runs), defaultdict[Lane, list[float]](list)
    for code, start_s in runs.rows[["lane", "start_s"]].tolist():
        starts_s[runs.lanes[code]].append(start_s)
    return starts_s


def recurrences(runs: Table) -> Iterator[Recurrence]:
    runs = latest(runs)
    rows = runs.rows.take(np.lexsort((runs.rows["start_s"], runs.rows["lane"])))
    for own in np.split(rows, np.flatnonzero(np.diff(rows["lane"])) + 1):
        if len(own) < _MIN_RUNS:
            continue
        gaps_s = np.diff(own["start_s"][-_KEPT_RUNS:])
        period_s = float(np.sort(gaps_s)[len(gaps_s) // 2])
        is_punctual = np.abs(gaps_s - period_s) <= _MAX_JITTER_RATIO * period_s
        if period_s >= _MIN_PERIOD_S and is_punctual.mean() >= _MIN_PUNCTUAL_SHARE:
            successes = own[~own["has_failed"]]
            last_success = successes[-1] if len(successes) else None
            yield Recurrence(
                runs.lanes[own["lane"][0]], period_s, own[-1], last_success
            )
