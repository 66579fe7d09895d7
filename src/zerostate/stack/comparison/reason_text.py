"""Reasons as plain text, for the CLI, MCP and notifications."""

from collections.abc import Callable

from zerostate.stack.comparison.schemas import Reason, ReasonQuery


def describe_reason(reason: Reason) -> str:
    """Return a reason and its evidence, worded as in the summary of an incident."""
    return f"{reason['text']} ({reason['evidence']})."


def describe_query(query: ReasonQuery, format_time: Callable[[int], str]) -> str:
    """Return the signal, service and period of a query, followed by its text and conditions."""
    service = query["service"] and f" of {query['service']}"
    start = format_time(int(query["startTimeUnixNano"]))
    end = format_time(int(query["endTimeUnixNano"]))
    statistic = query["statistic"] and f"{query['statistic']} of "
    conditions = (f"{key}={value}" for key, value in query["parameters"].items())
    text = ", ".join([statistic + query["text"], *conditions])
    return f"{query['signal']}{service} from {start} to {end}: {text}"
