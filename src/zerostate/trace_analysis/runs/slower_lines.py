"""The line of code that explains why a test or endpoint spends more time on own work."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.runs.differences import Change
from zerostate.trace_analysis.runs.executions import Execution, Run, RunSpan
from zerostate.trace_analysis.timing.profiles import (
    PROFILE_EVENT,
    UNSAMPLED_S,
    Profile,
    Times,
    decode_profile,
    grown_line,
    own_line,
)
from zerostate.trace_analysis.timing.span_tree import SpanTree
from zerostate.units import NS_PER_S, format_duration

_MIN_SHARE: Final = 0.25
"""The part of the added time that a line must account for; less is no explanation."""


def with_grown_line(
    change: Change, runs: Sequence[Run], executions: Sequence[Sequence[Execution]]
) -> Change:
    """Add the line whose time grew to a slowdown of own work, if the samples show one."""
    before, after = (
        [_own_profile(each, run.traces[each.trace]) for each in side]
        for run, side in zip(runs, executions, strict=True)
    )
    line = grown_line(after, before)
    old_s, new_s = ((ns or 0) / NS_PER_S for ns in (change.before, change.after))
    # An unchanged line seems to grow if it used to run before sampling began.
    least_s = max((new_s - old_s) * _MIN_SHARE, min(old_s, UNSAMPLED_S))
    if line is None or line.now_s - line.before_s <= least_s:
        return change
    added = format_duration(round((line.now_s - line.before_s) * NS_PER_S))
    text = line.frame.source or line.callee or line.frame.function
    return replace(change, location=line.frame.location, detail=f"+{added}: {text}")


def _own_profile(execution: Execution, spans: Sequence[RunSpan]) -> Profile | None:
    """Return the samples of an execution without the waits for its calls."""
    index = [each.span.timed.span_id for each in spans].index(execution.span_id)
    profile = _profile(spans[index])
    if profile is None:
        return None
    stacks = {stack: times for stack, times in profile.stacks.items() if stack}
    if execution.operation.service:
        entries = SpanTree([each.span for each in spans]).entries
        spans = [spans[i] for i, entry in entries.items() if entry == index]
    waits_ns = Counter[str]()
    for each in spans:
        if each.span.timed.is_client or each.is_producer:
            waits_ns[_calling_line(each)] += each.span.timed.duration_ns
    for stack, times in stacks.items():
        frame = own_line(stack)
        key = f"{frame.file}:{frame.line}"
        wait_ns = min(waits_ns[key], times.wall_ns)
        waits_ns[key] -= wait_ns
        stacks[stack] = Times(times.wall_ns - wait_ns)
    return replace(profile, stacks=stacks)


def _calling_line(call: RunSpan) -> str:
    attributes = call.span.attributes
    if file := first_text(attributes, "code.file.path"):
        return f"{file}:{first_text(attributes, 'code.line.number')}"
    profile = _profile(call)
    lines = profile.hot_lines() if profile else []
    return f"{lines[0].frame.file}:{lines[0].frame.line}" if lines else ""


def _profile(span: RunSpan) -> Profile | None:
    events = (values for name, _, values in span.events if name == PROFILE_EVENT)
    return decode_profile(next(events, {}))
