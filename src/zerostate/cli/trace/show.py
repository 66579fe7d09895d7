"""``zerostate trace show``: print a stored trace as a tree."""

import dataclasses
from typing import Final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.output import print_json, print_lines
from zerostate.cli.profiles import profile_lines
from zerostate.cli.query import QueryClient, open_query, trace_prefix
from zerostate.cli.report import Report, span_json
from zerostate.cli.responses import check_response
from zerostate.cli.trace.error_origin import fetch_error_origin, origin_line
from zerostate.cli.trace.findings import (
    critical_path_lines,
    fetch_trace_findings,
    trace_finding_lines,
)
from zerostate.cli.trace.messages import (
    fetch_messages,
    message_lines,
    message_trace_ids,
)
from zerostate.cli.tree import path_shares, title_lines
from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.stack.api.native.schemas import Logs

MAX_PRINTED_TASKS: Final = 1000
"""Size of a job above which only its summary is printed; a task has about 30 spans."""

_PARTIAL_NOTE: Final = (
    "This trace was not sampled, so it has only the work that failed or was slow."
)


async def show_trace(trace_id: str, *, url: str, as_json: bool = False) -> int:
    """Print a trace and its linked traces, and return the exit code.

    Raises:
        InvalidQueryError: `trace_id` is invalid or an ambiguous prefix.
        ConfigError: `url` is invalid.
        TraceNotFoundError: No such trace is stored.
        QueryError: The stack is unreachable.
    """
    prefix = trace_prefix(trace_id)
    async with open_query(url) as query:
        findings = await fetch_trace_findings(query, prefix)
        if findings and findings.get("jobTasks", 0) > MAX_PRINTED_TASKS and not as_json:
            note = (
                f"The job has {findings['jobTasks']:,} tasks, too many to print."
                f" View them at {query.base_url}/job/{findings['traceId']}"
            )
            print_lines(
                (line, False) for line in (*trace_finding_lines(findings), note)
            )
            return EXIT_OK
        trace = await query.trace(prefix, with_running=True)
        linked = await query.linked_traces(trace.trace_id)
        messages = await fetch_messages(query, trace)
        origin = await fetch_error_origin(query, trace)
        trace_url = query.trace_url(trace.trace_id)
        has_logs = not as_json and await _has_logs(query, trace.trace_id)
    if as_json:
        shares = path_shares(trace)
        spans = [
            span_json(span) | {"critical_path_share": shares.get(span.span_id, 0.0)}
            for span in trace.spans
        ]
        print_json(
            {
                "trace_id": trace.trace_id,
                "is_partial": trace.is_partial,
                "error_origin": origin,
                "job_summary": findings and findings.get("jobSummary"),
                "findings": findings["findings"]
                if findings and (findings["analysed"] or findings["findings"])
                else None,
                "spans": spans,
                "messages": messages,
                "linked_traces": [dataclasses.asdict(link) for link in linked],
                "url": trace_url,
            }
        )
        return EXIT_OK
    listed = message_trace_ids(messages)
    report = Report(
        trace=trace,
        linked_traces=tuple(link for link in linked if link.trace_id not in listed),
        urls={"trace": trace_url},
        shows_critical_path=True,
    )
    print_lines((line, False) for line in title_lines(trace))
    if trace.is_partial:
        print_lines([(_PARTIAL_NOTE, False)])
    if origin:
        print_lines([(origin_line(origin), True)])
    lines = trace_finding_lines(findings)
    if not origin and not lines:
        lines = critical_path_lines(trace)
    print_lines((line, False) for line in lines)
    print_lines(message_lines(messages))
    print_lines(report.lines())
    print_lines((line, False) for line in profile_lines(trace))
    if has_logs:
        logs = f"Logs for this trace: zerostate logs --trace {trace.trace_id}"
        print_lines([("", False), (logs, False)])
    return EXIT_OK


async def _has_logs(query: QueryClient, trace_id: str) -> bool:
    """Return whether the trace has log records; False if the stack does not support logs."""
    try:
        response = await query.request(
            "/api/zs/logs", {"traceId": trace_id, "limit": "1"}
        )
        return bool(check_response(Logs, response, "a list of logs")["logs"])
    except (InvalidQueryError, QueryError, TraceNotFoundError):
        return False
