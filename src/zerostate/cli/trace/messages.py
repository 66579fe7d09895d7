"""The messages of a trace and their deliveries, for ``zerostate trace show``."""

from collections.abc import Iterator
from datetime import UTC, datetime

from zerostate.cli.failures import one_line
from zerostate.cli.query import QueryClient
from zerostate.cli.responses import check_response
from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.stack.api.native.trace.trace_schemas import (
    DeliveryGroup,
    TracedMessage,
    TracedMessages,
)
from zerostate.trace_analysis.labels.span_labels import is_queue_span
from zerostate.units import NS_PER_S, format_duration
from zerostate.verification.analysed_spans import standard_facts
from zerostate.verification.traces import Trace


async def fetch_messages(query: QueryClient, trace: Trace) -> TracedMessages | None:
    """Fetch a trace's messages; return None if it has none or the query is unsupported."""
    if not any(is_queue_span(standard_facts(span)) for span in trace.spans):
        return None
    try:
        response = await query.request(f"/api/zs/traces/{trace.trace_id}/messages")
        return check_response(TracedMessages, response, "a list of messages")
    except (InvalidQueryError, QueryError, TraceNotFoundError):
        return None


def message_trace_ids(response: TracedMessages | None) -> set[str]:
    messages = response["messages"] if response else []
    deliveries = (each for message in messages for each in message["deliveries"])
    attempts = (attempt for each in deliveries for attempt in each["attempts"])
    return {each["traceId"] for each in (*messages, *attempts)}


def message_lines(response: TracedMessages | None) -> Iterator[tuple[str, bool]]:
    """Yield the section of messages as ``(line, is_error)`` pairs."""
    if not response or not (response["messages"] or response["truncated"]):
        return
    title = "Messages (truncated)" if response["truncated"] else "Messages"
    bound = "at least " if response["truncated"] else ""
    if (total_ns := response["endToEndNs"]) is not None:
        total = bound + format_duration(total_ns)
        title += f": {total} from the first send to the end of the last consumer"
    yield "", False
    yield title, False
    for message in response["messages"]:
        yield f"  {one_line(_send_text(message, bound))}", False
        for delivery in message["deliveries"]:
            is_failed = delivery["outcome"] == "failed"
            yield f"    {one_line(_delivery_text(delivery))}", is_failed


def _send_text(message: TracedMessage, bound: str) -> str:
    sent = datetime.fromtimestamp(int(message["sentTimeUnixNano"]) / NS_PER_S, UTC)
    subject = f"destination {message['queue']}" if message["queue"] else message["name"]
    wait_ns, total_ns = message["waitNs"], message["endToEndNs"]
    times = "no delivery found"
    if wait_ns is not None and total_ns is not None:
        total = bound + format_duration(total_ns)
        times = f"waited {format_duration(wait_ns)}, end to end {total}"
    return (
        f"{subject}: sent by {message['service']} at "
        f"{sent.isoformat(timespec='milliseconds')}, {times} (trace {message['traceId']})"
    )


def _delivery_text(delivery: DeliveryGroup) -> str:
    attempts = delivery["attempts"]
    last = attempts[-1]
    text = f"{delivery['outcome']} in {delivery['service']}"
    if len(attempts) > 1:
        text = f"{len(attempts)} \N{MULTIPLICATION SIGN} {text}, the last"
    error = f": {delivery['error']}" if delivery["error"] else ""
    return (
        f"{text} at +{format_duration(last['afterNs'])} for "
        f"{format_duration(last['durationNs'])} (trace {last['traceId']}){error}"
    )
