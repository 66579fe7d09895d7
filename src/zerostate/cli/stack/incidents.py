"""Incidents as text, for ``zerostate incidents`` and MCP."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from zerostate._base.control_characters import escape
from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.stack.affected_users import affected_lines
from zerostate.cli.stack.gaps import incident_gaps
from zerostate.cli.stack.holds import hold_lines, withheld_line
from zerostate.cli.text import format_time
from zerostate.errors import InvalidQueryError, QueryError, TraceNotFoundError
from zerostate.stack.comparison.reason_text import describe_query, describe_reason
from zerostate.stack.comparison.schemas import Reason
from zerostate.stack.incidents.schemas import Incident, Incidents
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT
from zerostate.trace_analysis.reading.roles import is_health_check

_MAX_OPERATIONS: Final = 3
_MAX_EPISODES: Final = 5
_ENDINGS: Final = {
    "became_baseline": ", when it became the baseline",
    "no_data": ", when its spans stopped",
}
_ID: Final = re.compile(r"[0-9a-f]{16}")
_AFFECTED: Final = {"affected": "true"}
_TRIAGE: Final = "/api/zs/triage"
_OUTCOMES: Final = {
    "acknowledge": "acknowledged",
    "unacknowledge": "no longer acknowledged",
    "silence": "silenced",
    "accept": "accepted as normal",
}


async def show_incidents(
    params: Mapping[str, str],
    *,
    url: str,
    as_json: bool,
    with_ended_holds: bool = False,
) -> int:
    """Print the incidents of a range, or the one whose id is given in place of a service."""
    async with open_query(url) as query:
        if incident := await find_incident(query, params.get("service", "")):
            if as_json:
                print_json({"incidents": [incident]})
            else:
                print_text([*_lines(incident), *await incident_gaps(query, [incident])])
            return EXIT_OK
        response = await fetch_incidents(query, params)
        gaps = [] if as_json else await incident_gaps(query, response["incidents"])
    lines = incident_lines(
        response, with_ended_holds=with_ended_holds, holds_option="--holds"
    )
    _ = print_json(response) if as_json else print_text([*lines, *gaps])
    return EXIT_OK


async def triage_incidents(
    steps: Sequence[tuple[str, str]], duration: str, *, url: str, as_json: bool
) -> int:
    """Apply pairs of an action and an incident id in order, and stop at the first failure."""
    duration_s = seconds_of("--for", duration)
    for _, key in steps:
        if not _ID.fullmatch(key):
            raise InvalidQueryError(
                f"invalid incident id {key[:40]!r}; expected the 16 hex digits that "
                "`zerostate incidents` prints"
            )
    incidents = []
    async with open_query(url) as query:
        for action, key in steps:
            response = await (
                query.request(f"/api/zs/incidents/{key}")
                if action == "silence"
                else query.request(f"{_TRIAGE}/incidents/{key}/{action}", content="")
            )
            incidents.append(check_response(Incident, response, "an incident"))
            if action == "silence":
                labels = json.dumps({"id": incidents[-1]["id"]})
                params = {"labels": labels, "duration": f"{duration_s}s"}
                await query.request(f"{_TRIAGE}/silences/add", params, content="")
            if not as_json:
                print_text([f"Incident {key} is {_OUTCOMES[action]}."])
    if as_json:
        print_json({"incidents": incidents})
    return EXIT_OK


async def find_incident(query: QueryClient, name: str) -> Incident | None:
    """Return the incident with the id `name`, or None if `name` stands for a service.

    Raises:
        QueryError: It has the form of an id, but matches no incident and no service.
    """
    if not _ID.fullmatch(name):
        return None
    try:
        response = await query.request(f"/api/zs/incidents/{name}", _AFFECTED)
    except TraceNotFoundError as exc:
        match await query.request("/api/v3/services"):
            case {"services": list(services)} if name in services:
                return None
        raise QueryError(
            f"no incident has the id {name}; list them with `zerostate incidents --since 7d`"
        ) from exc
    return check_response(Incident, response, "an incident")


async def fetch_incidents(query: QueryClient, params: Mapping[str, str]) -> Incidents:
    response = await query.request("/api/zs/incidents", {**params, **_AFFECTED})
    return check_response(Incidents, response, "incidents")


def incident_lines(
    response: Incidents, *, with_ended_holds: bool = False, holds_option: str = ""
) -> Iterator[str]:
    is_current = response["state"] in {"current", "idle"}
    # The notice comes first, because a long response is truncated.
    if response["notice"] or not is_current:
        yield one_line(response["notice"] or "Incidents may be missing.")
    for incident in response["incidents"]:
        yield from _lines(incident)
    if is_current and not response["incidents"]:
        yield "no incidents"
    yield from hold_lines(
        response.get("holds", []),
        with_ended=with_ended_holds,
        ended_option=holds_option,
    )
    for each in response["deployments"]:
        verb = "rolled back" if each["rollback"] else "deployed"
        verb += f" in {each['environment']}" if each["environment"] else ""
        commits = each.get("commits", "") and f"; commits {each['commits']}"
        link = each.get("commitsUrl", "") and f" {each['commitsUrl']}"
        yield one_line(
            f"{format_time(int(each['timeUnixNano']))}: {each['service']} was {verb},"
            f" {each['previousVersion']} → {each['version']}{commits}{link}"
        )
    if response["enoughData"] and response["sparseServices"]:
        names = ", ".join(response["sparseServices"])
        yield one_line(f"Too few requests to detect changes in: {names}")


def reason_lines(reasons: Sequence[Reason]) -> Iterator[str]:
    for reason in reasons:
        yield one_line(f"reason: {describe_reason(reason)}")
        # A truncated query could not be run.
        yield escape(f"  {describe_query(reason['query'], format_time)}")


def _lines(incident: Incident) -> Iterator[str]:
    mark = " (minor)" if incident.get("minor") else ""
    yield one_line(incident.get("title", incident["summary"])) + mark
    if incident["environment"] == EXAMPLE_ENVIRONMENT:
        yield "  example data; nobody is notified"
    yield from (f"  {one_line(line)}" for line in _details(incident))
    yield from (f"  {line}" for line in reason_lines(incident.get("reasons", [])))


def _details(incident: Incident) -> Iterator[str]:
    if "title" in incident:
        yield incident["summary"]
    if taken := incident.get("acknowledgement"):
        yield f"acknowledged by {taken['by']} at {format_time(int(taken['timeUnixNano']))}"
    if hold := incident.get("hold"):
        yield withheld_line(hold)
    start, end = format_time(int(incident["startTimeUnixNano"])), "ongoing"
    if end_ns := incident["endTimeUnixNano"]:
        end = f"until {format_time(int(end_ns))}{_ENDINGS.get(incident['status'], '')}"
    environment = incident["environment"] and f" in {incident['environment']}"
    yield f"{start}, {end}; incident {incident['id']}{environment}"
    if len(episodes := incident.get("episodes", [])) > 1:
        starts = [format_time(int(each["startTimeUnixNano"])) for each in episodes]
        omitted = "…, " if len(starts) > _MAX_EPISODES else ""
        yield f"{len(starts):,} episodes, from {omitted}{', '.join(starts[-_MAX_EPISODES:])}"
    yield f"causes, most likely first: {', '.join(c['name'] for c in incident['causes'])}"
    if mechanism := incident["mechanism"]:
        yield mechanism["evidence"]
    yield from _operation_lines(incident)
    yield from affected_lines(incident)
    example, healthy = incident["example"], incident["healthyExample"]
    beside = f"; healthy trace {healthy['traceId']}" if healthy else ""
    if example["traceId"]:
        span = example["spanId"] and f", span {example['spanId']}"
        yield f"trace {example['traceId']}{span}{beside}"


def _operation_lines(incident: Incident) -> Iterator[str]:
    """Yield the user requests, which add up to the summary, and then the other operations."""
    entries = [each for each in incident["operations"] if each["entry"]]
    others = [each for each in incident["operations"] if not each["entry"]]
    about = "about " if incident["estimated"] else ""
    outcome = incident.get("outcome", "failed")
    shown = entries[:_MAX_OPERATIONS] + others[:_MAX_OPERATIONS]
    for each in shown:
        if is_health_check(each["operation"]):
            noun = "health checks"
        else:
            noun = "user requests" if each["entry"] else "internal attempts"
        yield (
            f"{each['service']} {readable_name(each['operation'])}: {about}{each['affected']:,} of"
            f" {each['requests']:,} {noun} affected, {each['failed']:,} {outcome}"
        )
    total = len(incident["operations"]) + incident.get("omittedOperations", 0)
    if total > len(shown):
        yield f"… and {total - len(shown):,} more"
