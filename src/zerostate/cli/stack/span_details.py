"""The text of the MCP tool ``show_span``."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from zerostate.cli.failures import one_line
from zerostate.cli.profiles import profile_of, span_profile_lines
from zerostate.cli.query import QueryClient
from zerostate.cli.responses import check_response
from zerostate.cli.stack.logs import lines_of
from zerostate.cli.text import display_name, value_text
from zerostate.cli.tree import MAX_NAME_CHARS, duration_text
from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.stack.api.native.schemas import Logs
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.timing.profiles import PROFILE_EVENT
from zerostate.units import format_duration
from zerostate.verification.traces import Trace, TraceSpan

MAX_LOGS: Final = 1_000


def select_spans(trace: Trace, span_id: str, name: str) -> list[TraceSpan]:
    """Return the spans with an id or a name, which may be abbreviated as in a tree; failed first."""
    span_id = span_id.strip().lower().removeprefix("0x")
    if not span_id and not name:
        raise InvalidQueryError("pass span_id or name, as printed by show_trace")
    spans = [
        span
        for span in trace.spans
        if span_id in ("", span.span_id)
        and name
        in ("", span.name, display_name(readable_name(span.name), MAX_NAME_CHARS))
    ]
    if not spans:
        wanted = [f"with id {span_id!r}"] if span_id else []
        if name:
            wanted.append(f"named {name!r}")
        raise InvalidQueryError(f"the trace has no span {' and '.join(wanted)}")
    return sorted(spans, key=lambda span: span.status != "ERROR")


async def fetch_logs(query: QueryClient, trace_id: str, span_id: str) -> Logs | None:
    """Fetch the log records of a span or a trace; None if the stack does not support logs."""
    params = {"traceId": trace_id, "spanId": span_id.strip(), "limit": str(MAX_LOGS)}
    with suppress(InvalidQueryError, QueryError, TraceNotFoundError):
        return check_response(
            Logs, await query.request("/api/zs/logs", params), "a list of logs"
        )
    return None


def detail_lines(spans: Sequence[TraceSpan], logs: Logs | None) -> Iterator[str]:
    """Yield the details of spans. A resource is listed for the first of its spans."""
    resources: set[str] = set()
    for span in spans:
        yield f"{one_line(span.name)}, {one_line(span.service)}, {duration_text(span)}"
        parent = f", parent {span.parent_span_id}" if span.parent_span_id else ""
        message = span.status_message and f": {span.status_message}"
        yield "  " + one_line(
            f"span {span.span_id}{parent}, {span.kind}, status {span.status}{message}"
        )
        yield from _attribute_lines(span.attributes, "  ")
        if profile := profile_of(span):
            yield from span_profile_lines(span, profile)
        for event in span.events:
            if not (profile and event.name == PROFILE_EVENT):
                offset = format_duration(max(0, event.time_ns - span.start_ns))
                yield f"  event after {offset}: {one_line(event.name)}"
                yield from _attribute_lines(event.attributes, "    ")
        for link in span.links:
            yield "  " + one_line(f"link to trace {link.trace_id}, span {link.span_id}")
        records = (
            [log for log in logs["logs"] if log.get("spanId") == span.span_id]
            if logs
            else []
        )
        yield from (f"  log: {line}" for line, _ in lines_of(records))
        if repr(span.resource) not in resources:
            resources.add(repr(span.resource))
            yield "  resource:"
            yield from _attribute_lines(span.resource, "    ")
    if logs and "nextPageToken" in logs:
        yield f"Only the newest {MAX_LOGS:,} log records were read."


def _attribute_lines(attributes: Mapping[str, object], indent: str) -> Iterator[str]:
    for key, value in attributes.items():
        yield f"{indent}{one_line(key)} = {one_line(value_text(value))}"
