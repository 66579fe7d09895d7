"""The table whose queries took most of the time of a slow database."""

import re
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from typing import Final

import numpy as np

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes.detector.records import Reason
from zerostate.trace_analysis.changes.facts import (
    fact,
    shorten,
)
from zerostate.trace_analysis.changes.impact import Loss
from zerostate.trace_analysis.changes.measure.charges import Signal
from zerostate.trace_analysis.changes.measure.spans import Array
from zerostate.trace_analysis.changes.measure.timeline import Timeline
from zerostate.trace_analysis.changes.mechanisms import rows_of
from zerostate.trace_analysis.changes.reasons.case import Case, any_of, literal
from zerostate.trace_analysis.changes.symptoms import label_of

_MIN_SHARE: Final = 0.7
_MIN_RISE: Final = 0.3
"""If all queries slow down alike, the busiest table merely keeps its share."""


def slow_table(case: Case) -> Iterator[Reason]:
    timeline, series = case.timeline, case.main.series
    if series.signal is not Signal.CALL or case.is_failure:
        return
    rows = Loss([e for e in case.alike if e.series[3:] == series[3:]]).rows
    calls = partial(rows_of, timeline, series, server=series.server, signal=Signal.CALL)
    shares = _shares(timeline, rows)
    usual = _shares(timeline, calls(*case.periods.before_s))
    # Of tables that are joined, the one at fault has no healthy queries meanwhile.
    meanwhile = calls(rows["start_s"][0], rows["start_s"][-1])
    healthy = _shares(timeline, meanwhile[~np.isin(meanwhile["span"], rows["span"])])
    table = max(shares, key=lambda each: shares[each] - healthy[each], default="")
    if shares[table] < max(_MIN_SHARE, usual[table] + _MIN_RISE):
        return
    statement = label_of(timeline.labels, case.main.rows, case.main.delays_s).text
    labels = (timeline.labels[code] for code in np.unique(rows["label"]).tolist())
    statements = {each.text for each in labels if table in each.tables}
    if statements == {statement} and table in shorten(statement):
        return  # The summary names that statement, which says more.
    pattern = literal(f"(?s).*{re.escape(table)}.*")
    yield Reason(
        "table",
        fact("table", table=table),
        fact(
            "database_time",
            share=shares[table],
            time_s=rows["time_s"].sum(),
            count=len(rows),
            is_sampled=rows["weight"].max() > 1,
        ),
        case.query(any_of(f"span.{key} =~ {pattern}" for key in conventions.STATEMENT)),
    )


def _shares(timeline: Timeline, rows: Array) -> defaultdict[str, float]:
    """Return each table's share of the time, counting only each request's longest statement."""
    shares = defaultdict[str, float](float)
    times_s = np.bincount(rows["label"], rows["step_s"])
    total_s = float(np.nansum(rows["time_s"], dtype=float))
    for code in sorted(
        np.flatnonzero(times_s).tolist(), key=timeline.labels.__getitem__
    ):
        for table in timeline.labels[code].tables:
            shares[table] += float(times_s[code]) / total_s
    return shares
