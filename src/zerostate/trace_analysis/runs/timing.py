"""The subsystems on which a test or endpoint spends more or less time. Needs NumPy."""

import math
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.incidents.measure.scales import TIME
from zerostate.trace_analysis.incidents.measure.spans import (
    Origin,
    Shape,
    SpanRecord,
    Spans,
    span_keys,
)
from zerostate.trace_analysis.incidents.measure.statistics import is_increase, median
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_AFFECTED,
    MIN_REQUEST_SLOWDOWN,
)
from zerostate.trace_analysis.runs.differences import Change, ChangeKind
from zerostate.trace_analysis.runs.executions import (
    Execution,
    Operation,
    Run,
    RunSpan,
)
from zerostate.trace_analysis.runs.slower_lines import with_grown_line
from zerostate.trace_analysis.runs.subjects import stable_text
from zerostate.trace_analysis.runs.summaries import Summary
from zerostate.trace_analysis.span_kind import Kind
from zerostate.units import NS_PER_S

_SINGLE_TIME: Final = TIME._replace(margin=0.2)
"""For fewer than `MIN_AFFECTED` executions, where one pause or import looks like a change."""

_OWN_WORK: Final = "own work"

_Times = defaultdict[int, defaultdict[str, float]]
"""Seconds by the `id` of an execution and by subsystem."""


def time_changes(
    runs: tuple[Run, Run],
    old: Mapping[Operation, Summary],
    new: Mapping[Operation, Summary],
) -> Iterator[tuple[Operation, Change]]:
    """Yield the significant changes of the median time, by the attribution of incidents."""
    times = _times(runs[0]), _times(runs[1])
    for operation in sorted(old.keys() & new.keys()):
        # A failure may end an execution early or late, which says nothing about its speed.
        executions = [
            [each for each in summary.executions if not each.is_failed]
            for summary in (old[operation], new[operation])
        ]
        before, after = (
            [own[id(each)] for each in side]
            for own, side in zip(times, executions, strict=True)
        )
        if not (before and after):
            continue
        scale = TIME if min(len(before), len(after)) >= MIN_AFFECTED else _SINGLE_TIME
        totals_s = [
            median(np.array([sum(t.values()) for t in s])) for s in (before, after)
        ]
        for subsystem in sorted({name for each in (*before, *after) for name in each}):
            old_s, new_s = (
                median(np.array([each.get(subsystem, 0) for each in side]))
                for side in (before, after)
            )
            low_s, high_s = sorted((old_s, new_s))
            is_material = high_s - low_s >= min(totals_s) * (MIN_REQUEST_SLOWDOWN - 1)
            if is_material and is_increase(high_s, low_s, scale):
                kind = ChangeKind.SLOWER if new_s > old_s else ChangeKind.FASTER
                old_ns, new_ns = round(old_s * NS_PER_S), round(new_s * NS_PER_S)
                change = Change(kind, subsystem, before=old_ns, after=new_ns)
                if kind is ChangeKind.SLOWER and subsystem == _OWN_WORK:
                    change = with_grown_line(change, runs, executions)
                yield operation, change


def _times(run: Run) -> _Times:
    owners: dict[tuple[int, Hashable], Execution] = {
        # A test owns all of its trace.
        (each.trace, each.span_id if each.operation.service else None): each
        for each in run.executions
    }
    charges = charges_of(Spans.of(_records(run)))
    rows = charges.rows
    requests = span_keys(rows["trace_high"], rows["trace_low"], rows["request"])
    times: _Times = defaultdict(lambda: defaultdict(float))
    columns = rows["trace_low"], requests, rows["series"], rows["time_s"]
    for trace, request, code, time_s in zip(
        *(c.tolist() for c in columns), strict=True
    ):
        spans, series = run.traces[trace], charges.series[code]
        span_id = spans[request - 1].span.timed.span_id
        owner = owners.get((trace, None)) or owners.get((trace, span_id))
        if owner is not None and not math.isnan(time_s):
            # The name of the service may differ between the runs.
            is_own = series.signal is Signal.OWN
            name = f"{series.signal} {stable_text(series.subsystem)}"
            times[id(owner)][_OWN_WORK if is_own else name] += time_s
    return times


def _records(run: Run) -> Iterator[SpanRecord]:
    """Number the traces and spans, so that a charge leads back to its span."""
    for number, spans in enumerate(run.traces):
        ids = {
            each.span.timed.span_id: index.to_bytes(8)
            for index, each in enumerate(spans, 1)
        }
        for each in spans:
            span, timed = each.span, each.span.timed
            error = each.status_message if span.is_failed else None
            yield SpanRecord(
                number.to_bytes(16),
                ids[timed.span_id],
                ids.get(timed.parent_id, b""),
                timed.start_ns,
                timed.end_ns,
                Shape.of(span.name, _kind(each), span.attributes, error, span.scope),
                Origin.of(span.service, each.resource),
                span.is_failed,
            )


def _kind(each: RunSpan) -> Kind:
    kinds = {
        Kind.SERVER: each.span.is_server,
        Kind.CLIENT: each.span.timed.is_client,
        Kind.PRODUCER: each.is_producer,
        Kind.CONSUMER: each.span.timed.is_consumer,
    }
    return next((kind for kind, applies in kinds.items() if applies), Kind.INTERNAL)
