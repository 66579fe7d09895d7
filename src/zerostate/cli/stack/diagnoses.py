"""Findings as text, for ``zerostate findings`` and MCP."""

from collections.abc import Iterator, Mapping

from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.stack.error_groups import PRECISION
from zerostate.cli.text import format_count
from zerostate.cli.trace.findings import finding_text
from zerostate.stack.findings.schemas import RankedFinding, RankedFindings
from zerostate.trace_analysis.reading.requests import OUTSIDE_REQUESTS


def range_params(
    option: str, since: str, service: str, environment: str
) -> dict[str, str]:
    since = f"{seconds_of(option, since)}s"
    return {"since": since, "service": service, "environment": environment}


async def show_findings(params: Mapping[str, str], *, url: str, as_json: bool) -> int:
    async with open_query(url) as query:
        response = await fetch_findings(query, params)
    _ = print_json(response) if as_json else print_text(ranking_lines(response))
    return EXIT_OK


async def fetch_findings(
    query: QueryClient, params: Mapping[str, str]
) -> RankedFindings:
    response = await query.request("/api/zs/findings", params)
    return check_response(RankedFindings, response, "findings")


def _affected(finding: RankedFinding) -> str:
    share = f"{finding['affected']:,} of {finding['analysed']:,} in the sample"
    if "count" not in finding:
        return share
    mark = PRECISION.get(finding.get("precision", ""), "")
    noun = "occurrence" if finding["operation"] == OUTSIDE_REQUESTS else "request"
    return f"{mark}{format_count(finding['count'], noun)} ({share})"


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
