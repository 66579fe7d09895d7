"""Error groups as text and changes of their status, for ``zerostate errors`` and MCP."""

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.output import print_json, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.stack.gaps import error_gaps
from zerostate.cli.text import format_age, format_count
from zerostate.errors import InvalidQueryError
from zerostate.stack.error_groups.schemas import (
    EnvironmentHistory,
    ErrorGroup,
    ErrorGroups,
    ErrorGroupState,
)
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT
from zerostate.units import NS_PER_S

PRECISION: Final = {"estimated": "about ", "lower_bound": "at least "}
_NOTES: Final = {
    "job": "failed job",
    "retried": "retried",
    "handled": "handled",
    "background": "in the background",
    "regressed": "regression",
    "resolved": "resolved",
    "ignored": "ignored",
}
"""The text for an impact or a status."""

_LISTED_ENDPOINTS: Final = 3


async def show_errors(params: Mapping[str, str], *, url: str, as_json: bool) -> int:
    async with open_query(url) as query:
        response = await fetch_errors(query, params)
        gaps = [] if as_json else await error_gaps(query, params, response["groups"])
    lines = [*error_lines(response, "--status all"), *gaps]
    _ = print_json(response) if as_json else print_text(lines)
    return EXIT_OK


async def set_statuses(
    changes: Sequence[tuple[str, str]],
    params: Mapping[str, str],
    *,
    url: str,
    as_json: bool,
) -> int:
    """Apply pairs of a group id and a status in order, and stop at the first failure."""
    for key, _ in changes:
        if not re.fullmatch(r"[0-9a-fA-F]+", key):
            raise InvalidQueryError(
                f"invalid error group id {key[:40]!r}; expected the hex digits that "
                "`zerostate errors` prints"
            )
    states = []
    async with open_query(url) as query:
        for key, status in changes:
            response = await query.request(
                f"/api/zs/triage/errors/{key}", {**params, "status": status}, content=""
            )
            states.append(
                state := check_response(ErrorGroupState, response, "a status")
            )
            if not as_json:
                print_text(
                    [one_line(f"Error group {state['id']} is {state['status']}.")]
                )
    if as_json:
        print_json({"groups": states})
    return EXIT_OK


async def fetch_errors(query: QueryClient, params: Mapping[str, str]) -> ErrorGroups:
    response = await query.request("/api/zs/errors", params)
    return check_response(ErrorGroups, response, "error groups")


def error_lines(response: ErrorGroups, all_option: str) -> Iterator[str]:
    """Describe the groups. `all_option` is the argument that lists those of any status."""
    groups = response["groups"]
    for group in groups:
        yield from _group_lines(group)
    hidden = sum(response.get("statusCounts", {}).values()) - len(groups)
    if hidden > 0 and not any("stackTrace" in group for group in groups):
        yield f"Not shown: {format_count(hidden, 'group')} with another status; use {all_option}."
    elif not groups:
        yield "no errors"
    if response.get("lagging"):
        yield "Errors may be missing: the newest or imported traces are still being analysed."
    elif not response["complete"]:
        traces = format_count(response["analysedTraces"], "trace")
        yield f"Errors may be missing: the search has covered {traces}. Try again, or narrow the time range."


def _group_lines(group: ErrorGroup) -> Iterator[str]:
    about = PRECISION.get(group["precision"], "")
    unit = "log record" if group["impact"] == "logged" else "trace"
    notes = (_NOTES.get(key, "") for key in (group["impact"], group.get("status", "")))
    affected = ""
    if users := group.get("users"):
        affected = PRECISION.get(users["precision"], "") + format_count(
            users["count"], "user"
        )
    facts = ", ".join(
        filter(None, (about + format_count(group["count"], unit), affected, *notes))
    )
    yield one_line(f"{group['title']} ({facts})")
    yield "  " + one_line(
        " \N{EN DASH} ".join(
            filter(None, (readable_name(group["operation"]), group["message"]))
        )
    )
    yield from (f"  at {one_line(frame)}" for frame in group["frames"])
    endpoints = [
        f"{readable_name(each['name'])} in {each['service']} ({about}{each['count']:,})"
        for each in group.get("endpoints", [])
    ]
    if "stackTrace" not in group and endpoints[_LISTED_ENDPOINTS:]:
        endpoints[_LISTED_ENDPOINTS:] = ["…"]
    if endpoints:
        yield "  " + one_line(f"affects {', '.join(endpoints)}")
    first, last = _age(group["firstSeenUnixNano"]), _age(group["lastSeenUnixNano"])
    version = (
        group["firstVersion"] and f" in {group['reportedBy']} {group['firstVersion']}"
    )
    history = group.get("history")
    if history and not history["complete"]:
        about = PRECISION["lower_bound"]
    yield "  " + one_line(
        f"first seen {about}{first} ago{version}, last seen {last} ago"
    )
    environments = history["environments"] if history else []
    if len(environments) > 1:
        yield from map(_environment_line, environments)
    elif environments and environments[0]["environment"] == EXAMPLE_ENVIRONMENT:
        yield "  example data; nobody is notified"
    samples = (
        f"trace {s['traceId']}, span {s['spanId']}" for s in group["samples"][:1]
    )
    yield "  " + one_line(", ".join((f"group {group['id']}", *samples)))
    for line in group.get("stackTrace", "").expandtabs(4).splitlines():
        yield " " * (4 + len(line) - len(line.lstrip(" "))) + one_line(line.lstrip(" "))


def _environment_line(history: EnvironmentHistory) -> str:
    first, last = (
        f"{_age(time_ns)} ago" + (f" in {version}" if version else "")
        for time_ns, version in (
            (history["firstSeenUnixNano"], history["firstVersion"]),
            (history["lastSeenUnixNano"], history["lastVersion"]),
        )
    )
    name = history["environment"] or "no environment"
    return "    " + one_line(f"{name}: first {first}, last {last}")


def _age(time_ns: str) -> str:
    return format_age((time.time_ns() - int(time_ns)) / NS_PER_S)
