"""Incidents as text, for ``zerostate incidents`` and MCP."""

from collections.abc import Iterator, Mapping
from typing import Final

from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.output import print_json, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.text import format_time
from zerostate.stack.diagnosis.incident_schemas import Incident, Incidents

_MAX_OPERATIONS: Final = 3
_ENDINGS: Final = {
    "became_baseline": ", when it became the baseline",
    "no_data": ", when its spans stopped",
}


async def show_incidents(params: Mapping[str, str], *, url: str, as_json: bool) -> int:
    async with open_query(url) as query:
        response = await fetch_incidents(query, params)
    _ = print_json(response) if as_json else print_text(incident_lines(response))
    return EXIT_OK


async def fetch_incidents(query: QueryClient, params: Mapping[str, str]) -> Incidents:
    response = await query.request("/api/zs/incidents", params)
    return check_response(Incidents, response, "incidents")


def incident_lines(response: Incidents) -> Iterator[str]:
    for incident in response["incidents"]:
        yield one_line(incident["summary"])
        yield from (f"  {one_line(line)}" for line in _details(incident))
    if response["enoughData"] and not response["incidents"]:
        yield "no incidents"
    for each in response["deployments"]:
        verb = "rolled back" if each["rollback"] else "deployed"
        yield one_line(
            f"{format_time(int(each['timeUnixNano']))}: {each['service']} was {verb},"
            f" {each['previousVersion']} → {each['version']}"
        )
    if response["enoughData"] and response["sparseServices"]:
        names = ", ".join(response["sparseServices"])
        yield one_line(f"Too few requests to detect changes in: {names}")
    if response["notice"]:
        yield one_line(response["notice"])


def _details(incident: Incident) -> Iterator[str]:
    start, end = format_time(int(incident["startTimeUnixNano"])), "ongoing"
    if end_ns := incident["endTimeUnixNano"]:
        end = f"until {format_time(int(end_ns))}{_ENDINGS.get(incident['status'], '')}"
    environment = incident["environment"] and f" in {incident['environment']}"
    yield f"{start}, {end}; incident {incident['id']}{environment}"
    yield f"causes, most likely first: {', '.join(c['name'] for c in incident['causes'])}"
    if mechanism := incident["mechanism"]:
        yield mechanism["evidence"]
    for each in incident["operations"][:_MAX_OPERATIONS]:
        yield (
            f"{each['service']} {each['operation']}: {each['affected']:,} of"
            f" {each['requests']:,} requests affected, {each['failed']:,} failed"
        )
    example, healthy = incident["example"], incident["healthyExample"]
    beside = f"; healthy trace {healthy['traceId']}" if healthy else ""
    yield f"trace {example['traceId']}, span {example['spanId']}{beside}"
