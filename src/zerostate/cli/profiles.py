"""Rendering of the stack samples of a trace's spans as text."""

from collections.abc import Iterator
from typing import Final

from zerostate.cli.failures import one_line
from zerostate.cli.text import display_name, format_count
from zerostate.cli.tree import MAX_NAME_CHARS
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.timing.profiles import (
    PROFILE_EVENT,
    FlameNode,
    Frame,
    Profile,
    decode_profile,
)
from zerostate.units import format_duration
from zerostate.verification.traces import Trace, TraceSpan

MAX_SPANS: Final = 3
"""Profiles per trace; the web UI shows all."""

MAX_LINES: Final = 5

MAX_FLAME_ROWS: Final = 12

_MIN_SHARE: Final = 0.03
"""Lines and functions with less of the sampled time are omitted."""

_MIN_EXPLAINED: Final = 0.75
"""If the listed lines have less of the time, the largest branches follow them."""

MAX_BRANCHES: Final = 8

_BAR_CELLS: Final = 20


def profile_of(span: TraceSpan) -> Profile | None:
    events = (event for event in span.events if event.name == PROFILE_EVENT)
    return next((decode_profile(event.attributes) for event in events), None)


def profile_lines(trace: Trace) -> Iterator[str]:
    """Yield the profiles of the longest spans, each preceded by an empty line.

    A profile includes the samples of descendants, so only the outermost span of each
    process is shown.
    """
    profiled = {s.span_id: (s, p) for s in trace.spans if (p := profile_of(s))}
    outermost = [
        (span, profile)
        for span, profile in profiled.values()
        if (parent := profiled.get(span.parent_span_id or "")) is None
        or parent[0].resource != span.resource
    ]
    outermost.sort(key=lambda pair: -pair[0].duration_ns)
    for span, profile in outermost[:MAX_SPANS]:
        yield ""
        yield from span_profile_lines(span, profile)
    if len(outermost) > MAX_SPANS:
        yield f"… {format_count(len(outermost) - MAX_SPANS, 'more profile')}"


def span_profile_lines(span: TraceSpan, profile: Profile) -> Iterator[str]:
    total_ns = profile.total.wall_ns
    yield (
        f"Code in {display_name(readable_name(span.name), MAX_NAME_CHARS)} (estimated from"
        f" {format_count(profile.samples, 'sample')} covering {format_duration(total_ns)})"
    )
    for number, frame in enumerate(profile.position()[:MAX_LINES]):
        yield f"  {'called from' if number else 'last seen at':>12}  {_line(frame)}"
    explained = 0.0
    for frame, times, callee in profile.hot_lines()[:MAX_LINES]:
        share = times.wall_ns / total_ns
        if share >= _MIN_SHARE:
            explained += share
            cpu = (
                f"  {times.cpu_ns / times.wall_ns:4.0%} CPU" if profile.has_cpu else ""
            )
            duration = format_duration(times.wall_ns).rjust(8)
            yield f"  {share:4.0%}  {duration}{cpu}  {_line(frame, callee)}"
    if explained < _MIN_EXPLAINED:
        yield from _branch_rows(profile)
    rows = list(_flame_rows(profile.flame_graph(), total_ns, 0, 0))
    if len(rows) > 1:
        yield from rows[:MAX_FLAME_ROWS]
        if len(rows) > MAX_FLAME_ROWS:
            yield f"  … {format_count(len(rows) - MAX_FLAME_ROWS, 'more function')}"


def _branch_rows(profile: Profile) -> Iterator[str]:
    total_ns = profile.total.wall_ns
    branches = [
        branch
        for branch in profile.branches()[:MAX_BRANCHES]
        if branch.wall_ns / total_ns >= _MIN_SHARE
    ]
    if branches:
        yield "  No line dominates. The largest branches:"
    for name, wall_ns, line in branches:
        duration = format_duration(wall_ns).rjust(8)
        text = one_line(f"{name}, most at {line.frame.location}")
        yield f"  {wall_ns / total_ns:4.0%}  {duration}  {text}"


def _line(frame: Frame, callee: str = "") -> str:
    detail = f": {frame.source}" if frame.source else callee and f" → {callee}"
    return one_line(frame.location + detail)


def _flame_rows(
    node: FlameNode, total_ns: int, offset_ns: int, depth: int
) -> Iterator[str]:
    """Yield a bar per function; calls within a library are omitted."""
    is_library = node.frame is not None and not node.frame.is_application
    for child in sorted(node.children.values(), key=lambda c: -c.times.wall_ns):
        share = child.times.wall_ns / total_ns
        if child.frame is None or share < _MIN_SHARE:
            return
        is_shown = child.frame.is_application or not is_library
        if is_shown:
            start = min(_BAR_CELLS - 1, round(offset_ns / total_ns * _BAR_CELLS))
            bar = " " * start + "█" * max(1, round(share * _BAR_CELLS))
            name = "  " * depth + display_name(child.frame.function, MAX_NAME_CHARS)
            yield f"  {share:4.0%}  {bar[:_BAR_CELLS]:{_BAR_CELLS}}  {name}"
        yield from _flame_rows(child, total_ns, offset_ns, depth + is_shown)
        offset_ns += child.times.wall_ns
