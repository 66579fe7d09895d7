"""The folding of a span's repeated calls into one row each."""

from collections import defaultdict
from dataclasses import replace
from typing import Final

from zerostate.trace_analysis.labels.span_summary import template_of
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE
from zerostate.verification.traces import Trace, TraceSpan

MIN_REPETITIONS: Final = 5
"""Fewer calls are easier to read in their order."""


def repeated_calls(trace: Trace) -> list[list[TraceSpan]]:
    """Return the groups of siblings that repeat a call, whatever lies between them.

    A span with children, links, an error or no end keeps its own row.
    """
    parents = {span.parent_span_id for span in trace.spans}
    groups: dict[tuple[str | None, ...], list[TraceSpan]] = defaultdict(list)
    for span in trace.spans:
        is_notable = span.status == "ERROR" or STATE_ATTRIBUTE in span.attributes
        if is_notable or span.links or span.span_id in parents:
            continue
        is_client = span.kind == "CLIENT"
        if template := template_of(span.name, span.attributes, is_client=is_client):
            groups[span.parent_span_id, span.service, span.name, template].append(span)
    return [group for group in groups.values() if len(group) >= MIN_REPETITIONS]


def fold(trace: Trace, groups: list[list[TraceSpan]]) -> Trace:
    """Replace each group by its first span, with the count and the total duration."""
    rows = {id(span): span for span in trace.spans}
    for group in groups:
        first, *others = group
        rows[id(first)] = replace(
            first,
            name=f"{len(group)} \N{MULTIPLICATION SIGN} {first.name}",
            duration_ns=sum(span.duration_ns for span in group),
        )
        for span in others:
            del rows[id(span)]
    return replace(trace, spans=tuple(rows.values()))
