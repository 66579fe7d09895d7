"""``zerostate trace running``: list the running or abandoned spans."""

from collections.abc import Iterator

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import duration_ns_of
from zerostate.cli.output import print_json, print_lines
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import check_response
from zerostate.cli.text import columns, display_name, format_count, format_time
from zerostate.cli.tree import MAX_NAME_CHARS, MAX_SERVICE_CHARS
from zerostate.errors import QueryError, TraceNotFoundError
from zerostate.stack.api.native.schemas import RunningList
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.units import NS_PER_S, format_duration


async def fetch_running(
    query: QueryClient,
    *,
    is_abandoned: bool,
    service: str,
    min_duration: str,
    limit: int,
    environment: str = "",
) -> RunningList:
    params = {
        "state": "abandoned" if is_abandoned else "running",
        "service": service,
        "limit": str(limit),
    }
    if environment:
        params["environment"] = environment
    if min_duration:
        params["minDuration"] = f"{duration_ns_of('--min-duration', min_duration)}ns"
    try:
        response = await query.request("/api/zs/running", params)
    except TraceNotFoundError as error:
        raise QueryError(
            f"{query.base_url} does not track running spans; upgrade the stack"
        ) from error
    return check_response(RunningList, response, "a list of running spans")


async def show_running(
    *,
    url: str,
    is_abandoned: bool,
    service: str,
    min_duration: str,
    limit: int,
    as_json: bool,
) -> int:
    async with open_query(url) as query:
        listing = await fetch_running(
            query,
            is_abandoned=is_abandoned,
            service=service,
            min_duration=min_duration,
            limit=limit,
        )
    if as_json:
        print_json(listing)
    else:
        lines = running_lines(listing, is_abandoned=is_abandoned)
        print_lines((line, False) for line in lines)
    return EXIT_OK


def running_lines(listing: RunningList, *, is_abandoned: bool) -> Iterator[str]:
    spans = listing["spans"]
    time_column = "LAST REPORT" if is_abandoned else "STARTED"
    rows = [
        (
            span["traceId"],
            format_duration(round(span["elapsedSeconds"] * NS_PER_S)).rjust(8),
            display_name(span["service"], MAX_SERVICE_CHARS),
            display_name(readable_name(span["name"]), MAX_NAME_CHARS)
            + ("" if span["hasHeartbeats"] else " (no heartbeats)"),
            format_time(
                int(span["lastReportUnixNano" if is_abandoned else "startTimeUnixNano"])
            ),
            span.get("location", ""),
        )
        for span in spans
    ]
    if rows:
        location_column = "AT" if any(row[-1] for row in rows) else ""
        yield from columns(
            [
                ("TRACE", " ELAPSED", "SERVICE", "SPAN", time_column, location_column),
                *rows,
            ]
        )
    total = listing["abandoned" if is_abandoned else "running"]
    shown = f"; showing {len(spans):,}" if len(spans) < total else ""
    running = format_count(listing["running"], "running span")
    yield f"{running}, {listing['abandoned']:,} abandoned{shown}"
    if listing["dropped"]:
        reports = format_count(listing["dropped"], "report")
        yield f"{reports} exceeded the stack's limits, so spans may be missing"
