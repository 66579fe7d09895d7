"""Error groups and findings as text, for ``zerostate errors``, ``findings`` and MCP."""

import time
from collections.abc import Iterator, Mapping

from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.text import format_age, format_count
from zerostate.cli.trace.findings import finding_text
from zerostate.stack.diagnosis.schemas import ErrorGroups, RankedFinding, RankedFindings
from zerostate.units import NS_PER_S

_PRECISION = {"estimated": "about ", "lower_bound": "at least "}
_IMPACT = {"handled": ", handled", "background": ", in the background"}


def range_params(
    option: str, since: str, service: str, environment: str
) -> dict[str, str]:
    since = f"{seconds_of(option, since)}s"
    return {"since": since, "service": service, "environment": environment}


async def show_errors(params: Mapping[str, str], *, url: str, as_json: bool) -> int:
    async with open_query(url) as query:
        response = await fetch_errors(query, params)
    _ = print_json(response) if as_json else print_text(error_lines(response))
    return EXIT_OK


async def show_findings(params: Mapping[str, str], *, url: str, as_json: bool) -> int:
    async with open_query(url) as query:
        response = await fetch_findings(query, params)
    _ = print_json(response) if as_json else print_text(ranking_lines(response))
    return EXIT_OK


async def fetch_errors(query: QueryClient, params: Mapping[str, str]) -> ErrorGroups:
    response = await query.request("/api/zs/errors", params)
    return check_response(ErrorGroups, response, "error groups")


async def fetch_findings(
    query: QueryClient, params: Mapping[str, str]
) -> RankedFindings:
    response = await query.request("/api/zs/findings", params)
    return check_response(RankedFindings, response, "findings")


def error_lines(response: ErrorGroups) -> Iterator[str]:
    for group in response["groups"]:
        count = _PRECISION.get(group["precision"], "") + format_count(
            group["count"], "trace"
        )
        yield one_line(f"{group['title']} ({count}{_IMPACT.get(group['impact'], '')})")
        yield "  " + one_line(
            " \N{EN DASH} ".join(filter(None, (group["operation"], group["message"])))
        )
        yield from (f"  at {one_line(frame)}" for frame in group["frames"])
        first, last = (
            format_age((time.time_ns() - int(at_ns)) / NS_PER_S)
            for at_ns in (group["firstSeenUnixNano"], group["lastSeenUnixNano"])
        )
        version = (
            group["firstVersion"]
            and f" in {group['reportedBy']} {group['firstVersion']}"
        )
        first = _PRECISION.get(group["precision"], "") + first
        yield "  " + one_line(f"first seen {first} ago{version}, last seen {last} ago")
        for sample in group["samples"][:1]:
            yield "  " + one_line(f"trace {sample['traceId']}, span {sample['spanId']}")
    if not response["groups"]:
        yield "no errors"
    if not response["complete"]:
        traces = format_count(response["analysedTraces"], "trace")
        yield f"The search stopped after {traces}; older errors may be missing."


def _affected(finding: RankedFinding) -> str:
    share = f"{finding['affected']:,} of {finding['analysed']:,} analysed"
    if "count" not in finding:
        return share
    mark = _PRECISION.get(finding.get("precision", ""), "")
    return f"{mark}{format_count(finding['count'], 'request')} ({share})"


def ranking_lines(response: RankedFindings) -> Iterator[str]:
    for finding in response["findings"]:
        yield finding_text(finding)
        yield "  " + one_line(
            f"{_affected(finding)};"
            f" trace {finding['traceId']}, span {', '.join(finding['spanIds'][:1])}"
        )
    sample = f"a sample of {format_count(response['analysedTraces'], 'trace')}"
    yield (
        f"Ranked by estimated total time, from {sample}."
        if response["findings"]
        else f"no findings in {sample}"
    )
