"""The ranking of database statements as text, for ``zerostate queries`` and MCP."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.output import print_json, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.stack.gaps import view_gaps
from zerostate.cli.text import display_name, format_count, number
from zerostate.stack.statements.schemas import RankedQueries, RankedQuery
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.units import format_duration

_MAX_PRINTED: Final = 10
_MAX_CALLERS: Final = 3
_MAX_NAME_COLUMNS: Final = 300


async def show_queries(params: Mapping[str, str], *, url: str, as_json: bool) -> int:
    async with open_query(url) as query:
        response = await fetch_queries(query, params)
        gaps = [] if as_json else await query_gaps(query, params, response)
    if as_json:
        print_json(response)
    else:
        del response["queries"][_MAX_PRINTED:]
        print_text(query_lines(response, gaps))
    return EXIT_OK


async def fetch_queries(query: QueryClient, params: Mapping[str, str]) -> RankedQueries:
    response = await query.request("/api/zs/queries", params)
    return check_response(RankedQueries, response, "queries")


async def query_gaps(
    query: QueryClient, params: Mapping[str, str], response: RankedQueries
) -> list[str]:
    kind = GapKind.STATEMENTS if response["queries"] else GapKind.QUERIES
    return await view_gaps(query, params, kind)


def query_lines(response: RankedQueries, gaps: Sequence[str] = ()) -> Iterator[str]:
    queries, count = (
        response["queries"],
        format_count(response["queryCount"], "statement"),
    )
    if queries:
        yield f"{len(queries)} of {count}, by total time"
    elif not gaps:
        yield "no queries"
    yield from gaps
    if response["estimated"]:
        yield "The figures are estimated from sampled spans."
    if not response["complete"]:
        yield "Part of the time range has not been counted yet."
    for each in queries:
        yield ""
        yield _name(each["statement"])
        yield from (f"  {line}" for line in _details(each, response["totalNano"]))


def _details(query: RankedQuery, total_ns: int) -> Iterator[str]:
    time_ns, trend = query["totalNano"], query["trend"]
    repeats = ""
    if any(each["operation"] for each in query["endpoints"]):
        repeats = f" {number(query['callsPerRequest'])} per request,"
    yield (
        f"{format_duration(time_ns)} ({time_ns / max(total_ns, 1):.0%})"
        f" in {_name(query['database'] or 'a database')}: {format_count(query['calls'], 'call')},"
        f"{repeats} {query['errors']:,} failed"
    )
    if len(trend) > 1 and any(trend):
        # The middle one of an odd number of steps belongs to both halves.
        half_steps = [each for each in trend for _ in range(2)]
        half = len(trend)
        early, late = (
            format_duration(sum(e) // half)
            for e in (half_steps[:half], half_steps[half:])
        )
        yield f"trend: {early} per minute in the first half, {late} in the second"
    for line in query["locations"][:_MAX_CALLERS]:
        yield f"at {_name(line['location'])} ({format_count(line['calls'], 'call')})"
    for each in query["endpoints"][:_MAX_CALLERS]:
        calls = format_count(each["calls"], "call")
        if each["operation"]:
            calls = f"{number(each['callsPerRequest'])} per request"
        yield (
            f"from {_name(each['service'])} {_name(each['operation'] or 'outside requests')}"
            f" ({format_duration(each['totalNano'])}, {calls})"
        )
    if (rest := query["endpointCount"] - _MAX_CALLERS) > 0:
        yield f"and {format_count(rest, 'more endpoint')}"
    yield f"slowest: trace {_name(query['traceId'])}, span {_name(query['spanId'])}"


def _name(text: str) -> str:
    return display_name(readable_name(text), _MAX_NAME_COLUMNS)
