"""The findings of a trace as text, for ``zerostate trace show`` and MCP."""

from typing import Final

from zerostate.cli.failures import one_line
from zerostate.cli.query import QueryClient
from zerostate.cli.responses import check_response
from zerostate.cli.text import display_name
from zerostate.cli.tree import MAX_NAME_CHARS, MAX_SERVICE_CHARS
from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.stack.findings.schemas import Finding, TraceFindings
from zerostate.trace_analysis.findings.detectors import finding_line
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.labels.span_summary import summary_of
from zerostate.trace_analysis.timing.critical_path import path_columns, summarise_path
from zerostate.units import format_duration
from zerostate.verification.analysed_spans import timed_span
from zerostate.verification.traces import Trace

_TOO_LARGE: Final = "This trace is too large to analyse for findings."


async def fetch_trace_findings(
    query: QueryClient, trace_id: str
) -> TraceFindings | None:
    """Fetch the findings of a trace; return None if the stack does not support them."""
    try:
        response = await query.request(f"/api/zs/traces/{trace_id}/findings")
        return check_response(TraceFindings, response, "findings")
    except (InvalidQueryError, QueryError, TraceNotFoundError):
        return None


def trace_finding_lines(response: TraceFindings | None) -> list[str]:
    if not response:
        return []
    summary = response.get("jobSummary")
    return [
        *([one_line(summary)] if summary else []),
        *([] if response["analysed"] else [_TOO_LARGE]),
        *map(finding_text, response["findings"]),
    ]


def critical_path_lines(trace: Trace) -> list[str]:
    """Name the operation with the largest share of the critical path, if there is a choice."""
    spans = trace.spans
    path = path_columns([timed_span(span) for span in spans])
    top = summarise_path(path, lambda at: (spans[at].service, spans[at].name))
    if len(spans) < 2 or top is None:  # noqa: PLR2004  # see the docstring
        return []
    span = spans[top.span]
    name = display_name(readable_name(span.name), MAX_NAME_CHARS)
    if top.span_count > 1:
        name += f" ({top.span_count:,} spans)"
    elif summary := summary_of(span.name, span.attributes):
        name += f" {display_name(summary, MAX_NAME_CHARS)}"
    service = display_name(span.service, MAX_SERVICE_CHARS)
    idle = f" Idle time: {top.idle_ratio:.0%} of the trace." if top.idle_ratio else ""
    return [f"Critical path: {top.share:.0%} in {service}: {name}.{idle}"]


def finding_text(finding: Finding) -> str:
    line = finding_line(
        finding["title"],
        finding["service"],
        finding["operation"],
        finding["subject"],
        finding["evidence"],
    )
    added_ns = int(finding["criticalPathNano"])
    return one_line(
        f"{line} Critical path: +{format_duration(added_ns)}." if added_ns else line
    )
