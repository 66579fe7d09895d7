"""The table whose queries took most of the time of a slow database."""

import re
from collections import defaultdict
from functools import partial
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.grouping.waiting import rows_of
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import label_of
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.confinement import MAX_VALUES
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    any_of,
    literal,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact, shorten
from zerostate.trace_analysis.incidents.shared.thresholds import MOST_SHARE
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.query_text import field_of
from zerostate.trace_analysis.reading.tables import conventions

_TIE: Final = 0.01
"""Tables that are always joined cannot be told apart."""

_MIN_RISE_RATIO: Final = 2
"""If all queries slow down alike, the busiest table merely keeps its share."""


@rule
def slow_table(context: ReasonContext) -> Reasons:
    timeline, series = context.timeline, context.main.series
    if series.signal is not Signal.CALL or context.is_failure:
        return unmet("the fault is no slowdown of calls to a dependency")
    rows = Loss([e for e in context.alike if e.series[3:] == series[3:]]).rows
    calls = partial(rows_of, timeline, series, server=series.server, signal=Signal.CALL)
    shares = _shares(timeline, rows)
    usual = _shares(timeline, calls(*context.ranges.before_s))
    # Of tables that are joined, the one at fault has no healthy queries meanwhile.
    meanwhile = calls(rows["start_s"][0], rows["start_s"][-1])
    healthy = _shares(timeline, meanwhile[~np.isin(meanwhile["span"], rows["span"])])
    scores = {
        name: share - healthy[name]
        for name, share in shares.items()
        if share >= MOST_SHARE and 1 - share < (1 - usual[name]) / _MIN_RISE_RATIO
    }
    if not scores:
        return unmet(
            "no table has newly taken most of the time",
            largest_share=max(shares.values(), default=0),
        )
    tables = [name for name in scores if scores[name] >= max(scores.values()) - _TIE]
    statement = label_of(timeline.labels, context.main.rows, context.main.delays_s).text
    labels = (timeline.labels[code] for code in np.unique(rows["label"]).tolist())
    statements = {each.text for each in labels if set(tables) & set(each.tables)}
    if statements <= {statement} and all(each in shorten(statement) for each in tables):
        return unmet("the summary names the only statement, which says more")
    tables = tables[:MAX_VALUES]
    pattern = literal(f"(?s).*({'|'.join(map(re.escape, tables))}).*")
    yield Reason(
        "table",
        fact("table", tables=tuple(tables), count=len(tables)),
        fact(
            "database_time",
            share=max(map(shares.__getitem__, tables)),
            time_s=rows["time_s"].sum(),
            count=len(rows),
            is_sampled=rows["weight"].max() > 1,
        ),
        context.query(
            any_of(f"{field_of(key)} =~ {pattern}" for key in conventions.STATEMENT)
        ),
    )
    return None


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
