"""The subsystems on which a test or endpoint spends more or less time. Needs NumPy.

A median is reported if it changes by a factor of 2, by 20 ms and by a quarter of the
operation's time. A test runs only once, so it is listed only if its time changes
tenfold, to or from at least 1 s.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.incidents.measure.scales import TIME
from zerostate.trace_analysis.incidents.measure.statistics import is_increase, median
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_AFFECTED,
    MIN_REQUEST_SLOWDOWN,
)
from zerostate.trace_analysis.reading.columns.spans import SpanRecord, Spans, span_keys
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.span_kind import Kind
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
from zerostate.units import NS_PER_S

_SINGLE_TIME: Final = TIME._replace(margin=0.2)
"""For fewer than `MIN_AFFECTED` executions, where one pause or import looks like a change."""

_OWN_WORK: Final = "own work"

_FIRST_SPAN_NUMBER: Final = 1
"""Spans are numbered from 1, because a span id of 0 means that there is no span."""

_Times = defaultdict[tuple[int, Hashable], defaultdict[str, float]]
"""Seconds by the `_key` of an execution and by subsystem."""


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
            [own[_key(each)] for each in side]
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


def _key(execution: Execution) -> tuple[int, Hashable]:
    """Identify an execution within its run."""
    return execution.trace, execution.span_id


def _times(run: Run) -> _Times:
    """Sum the charged time of each execution by subsystem."""
    # A test owns all the requests of its trace.
    tests = {each.trace: each for each in run.executions if not each.operation.service}
    requests = {_key(each): each for each in run.executions if each.operation.service}
    times: _Times = defaultdict(lambda: defaultdict(float))
    for charge in _charges(run):
        owner = tests.get(charge.trace) or requests.get((charge.trace, charge.span_id))
        if owner is not None:
            times[_key(owner)][charge.subsystem] += charge.time_s
    return times


class _Charge(NamedTuple):
    """Time that a request spent on a subsystem.

    Attributes:
        trace: The index of its trace in `Run.traces`.
        span_id: The id of the request's outermost span.
    """

    trace: int
    span_id: Hashable
    subsystem: str
    time_s: float


def _charges(run: Run) -> Iterator[_Charge]:
    charges = charges_of(Spans.of(_records(run)))
    rows = charges.rows[~np.isnan(charges.rows["time_s"])]
    # `span_keys` is its own inverse, so this recovers the numbers that `_records` gave.
    numbers = span_keys(rows["trace_high"], rows["trace_low"], rows["request"])
    columns = rows["trace_low"], numbers, rows["series"], rows["time_s"]
    for trace, number, code, time_s in zip(*(c.tolist() for c in columns), strict=True):
        request = run.traces[trace][number - _FIRST_SPAN_NUMBER]
        series = charges.series[code]
        # Own work is not named after its service, which may differ between the runs.
        subsystem = _OWN_WORK
        if series.signal is not Signal.OWN:
            subsystem = f"{series.signal} {stable_text(series.subsystem)}"
        yield _Charge(trace, request.span.timed.span_id, subsystem, time_s)


def _records(run: Run) -> Iterator[SpanRecord]:
    """Number the traces and spans, so that a charge leads back to its span."""
    for number, spans in enumerate(run.traces):
        ids = {
            each.span.timed.span_id: index.to_bytes(8)
            for index, each in enumerate(spans, _FIRST_SPAN_NUMBER)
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
