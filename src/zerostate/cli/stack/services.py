"""``zerostate services``: rate, error and latency metrics by operation and by caller."""

import asyncio
import dataclasses
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, compress, groupby
from typing import Any, Final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_notes, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.responses import parse_response
from zerostate.cli.stack.gaps import view_gaps
from zerostate.cli.text import columns, display_name, format_count, number
from zerostate.errors import QueryError, TraceNotFoundError
from zerostate.stack.api.native.schemas import Operations, RedMetrics, ServiceGraph
from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.reading.roles import is_health_check, operation_name
from zerostate.units import NS_PER_S, NS_PER_US, format_duration

MAX_SHOWN: Final = 20
"""Maximum number of operations per service, busiest first, when listing several services."""

_MAX_RECORDED_CHARS: Final = 400
"""Enough for a route, but not for the columns of a statement."""

_OPTIONAL_COLUMNS: Final = ("REJECTED", "RECORDED NAME")
_MAX_NAME_COLUMNS: Final = 50
_MAX_CONCURRENT: Final = 4
"""Maximum number of concurrent requests for operation names."""

_PERIOD: Final = "in the last {}; use --since to change the period"


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """Aggregated metrics of the spans with one service, name and kind."""

    service: str
    name: str
    kind: str
    """Span kind in lower case, such as ``server``."""
    calls: int = 0
    calls_per_second: float = 0.0
    error_ratio: float = 0.0
    p50_us: float = 0.0
    p95_us: float = 0.0
    estimated: bool = False
    rejected: int = 0

    @property
    def is_health_check(self) -> bool:
        return self.kind in {"server", "consumer"} and is_health_check(self.name)


@dataclass(frozen=True, slots=True)
class Listing:
    """The metrics of all spans, and those of requests unless the stack is too old."""

    operations: list[Operation]
    endpoints: list[Operation] | None = None
    incomplete: bool = False


async def show_services(
    service: str,
    *,
    url: str,
    since: str,
    as_json: bool,
    environment: str = "",
    with_others: bool = False,
) -> int:
    """Print the operations of `service`, or of all services, and return the exit code."""
    since_s = seconds_of("--since", since)
    async with open_query(url) as query:
        listing = await fetch_listing(
            query, service, since_s=since_s, environment=environment
        )
        sampling = [] if as_json else await _sampling_notes(query)
        params = _params(service, since_s, environment)
        gaps = [] if as_json else await endpoint_gaps(query, params)
    if as_json:
        print_json(dataclasses.asdict(listing))
    elif rows := [*listing.operations, *(listing.endpoints or ())]:
        for_scripts = not sys.stdout.isatty()
        print_text(
            listing_lines(
                listing, with_others=with_others or for_scripts, for_scripts=for_scripts
            )
        )
        print_notes(_notes(rows, since) + sampling + gaps)
    else:
        empty = "no service has sent spans yet"
        print_notes([f"no spans found for {service}" if service else empty])
    return EXIT_OK


async def fetch_listing(
    query: QueryClient, service: str = "", *, since_s: int, environment: str = ""
) -> Listing:
    spans = await operations(query, service, since_s=since_s, environment=environment)
    metrics = await _metrics(query, "endpoints", _params(service, since_s, environment))
    if metrics is None:
        return Listing(spans)
    endpoints = sorted(_operations_of(metrics), key=_busiest_first)
    return Listing(spans, endpoints, metrics.get("incomplete", False))


async def endpoint_gaps(query: QueryClient, params: Mapping[str, str]) -> list[str]:
    return await view_gaps(
        query, params, GapKind.SERVER_SPANS, GapKind.STATUSES, GapKind.ROUTES
    )


def listing_lines(
    listing: Listing, *, with_others: bool = True, for_scripts: bool = False
) -> Iterator[str]:
    """Yield the tables of endpoints, health checks, background work and the remaining spans.

    Without `with_others`, the remaining spans are only counted, unless there is nothing else.
    With `for_scripts`, rates are calls per second, without a unit.
    """
    if listing.endpoints is None:
        yield from lines_of(listing.operations, for_scripts=for_scripts)
        return
    if listing.incomplete:
        yield "Some traces have not been read yet, so requests may be miscounted."
    listed = {(each.service, each.name, each.kind) for each in listing.endpoints}
    serving = {each.service for each in listing.endpoints}
    background = []
    others = []
    for each in listing.operations:
        if each.calls and each.service not in serving:
            background.append(each)
        elif (each.service, operation_name(each.name), each.kind) not in listed:
            others.append(each)
    omits_others = not with_others and bool(listing.endpoints or background)
    tables = {
        "Endpoints:": [e for e in listing.endpoints if not e.is_health_check],
        "Health checks:": [e for e in listing.endpoints if e.is_health_check],
        "Background work (spans of services without requests):": background,
        "Other operations (spans, not requests):": [] if omits_others else others,
    }
    for index, heading in enumerate(filter(tables.get, tables)):
        if index:
            yield ""
        if listing.endpoints or background:
            yield heading
        yield from lines_of(tables[heading], for_scripts=for_scripts)
    if omits_others and others:
        yield ""
        yield f"Not shown: {format_count(len(others), 'other operation')}; use --all."


async def operations(
    query: QueryClient, service: str = "", *, since_s: int, environment: str = ""
) -> list[Operation]:
    """Return the operations of `service`, or of all services, by service and call count.

    Idle operations are included. A backend without span metrics provides only the names.
    """
    semaphore = asyncio.Semaphore(_MAX_CONCURRENT)

    async def list_operations(name: str) -> list[Operation]:
        async with semaphore:
            response = await query.request("/api/v3/operations", {"service": name})
        return [
            Operation(
                service=name,
                name=str(operation["name"]),
                kind=str(operation["spanKind"]),
            )
            for operation in _list(response, "operations")
            if isinstance(operation, dict)
        ]

    names = [service]
    if not service:
        names = list(
            map(str, _list(await query.request("/api/v3/services"), "services"))
        )
    listings = await asyncio.gather(*map(list_operations, names))
    metrics = await _metrics(
        query, "operations", _params(service, since_s, environment)
    )
    measured = _operations_of(metrics) if metrics else []
    # Listings know neither environments nor namespaces, which qualify colliding names.
    qualified = {
        op.service.partition("/")[2] for op in measured if op.service not in names
    }
    idle = (
        op for op in chain(*listings) if not environment and op.service not in qualified
    )
    merged = {(op.service, op.name, op.kind): op for op in chain(idle, measured)}
    return sorted(merged.values(), key=_busiest_first)


def _busiest_first(operation: Operation) -> tuple[str, int, str]:
    return operation.service, -operation.calls, operation.name


def lines_of(
    operations: Sequence[Operation], *, for_scripts: bool = False
) -> Iterator[str]:
    """Yield a table of operations, grouped by service."""
    rows: list[tuple[str, ...]] = [
        (
            "SERVICE",
            "OPERATION",
            "KIND",
            *_metric_headers(for_scripts=for_scripts),
            "RECORDED NAME",
        )
    ]
    by_service = {
        service: list(group)
        for service, group in groupby(operations, lambda operation: operation.service)
    }
    for service, members in by_service.items():
        limit = MAX_SHOWN if len(by_service) > 1 else len(members)
        label = display_name(service, _MAX_NAME_COLUMNS)
        if len(members) > limit:
            # Frequent queries and polls must not push the endpoints and jobs out.
            members.sort(key=lambda operation: operation.kind == "client")
        for operation in members[:limit]:
            # Searches need the recorded name.
            name = operation.name
            recorded = "" if readable_name(name) == name else name[:_MAX_RECORDED_CHARS]
            rows.append((label, *_cells(operation, for_scripts=for_scripts), recorded))
            label = ""
        if len(members) > limit:
            rows.append(("", f"… {len(members) - limit} more", *[""] * 7))
    return _table(rows)


def _table(rows: Sequence[tuple[str, ...]]) -> Iterator[str]:
    """Align a header and its rows, without the optional columns that are empty."""
    is_shown = [
        header not in _OPTIONAL_COLUMNS or any(cells)
        for header, *cells in zip(*rows, strict=True)
    ]
    return columns(tuple(compress(row, is_shown)) for row in rows)


def _metric_headers(*, for_scripts: bool) -> tuple[str, ...]:
    return "CALLS/S" if for_scripts else "RATE", "ERRORS", "REJECTED", "P50", "P95"


def _metric_cells(
    row: "Operation | ServiceCalls", *, for_scripts: bool
) -> tuple[str, ...]:
    """Format the cells under `_metric_headers`."""
    median, p95 = (
        format_duration(round(us * NS_PER_US)) for us in (row.p50_us, row.p95_us)
    )
    errors = f"{row.error_ratio:.1%}" if row.error_ratio else ""
    rejected = f"{row.rejected / row.calls:8.1%}" if row.rejected else ""
    mark = "~" if row.estimated else ""
    if for_scripts:
        rate = f"{mark}{number(row.calls_per_second)}".rjust(7)
    else:
        rate = f"{mark}{_rate(row.calls_per_second)}".rjust(8)
    return rate, errors.rjust(6), rejected, median.rjust(7), p95.rjust(7)


def _rate(per_second: float) -> str:
    """Format a rate in the shortest unit of time that has at least one call."""
    for unit, length_s in (("s", 1), ("min", 60), ("h", 3_600)):
        if per_second * length_s >= 1:
            return f"{number(per_second * length_s)}/{unit}"
    return f"{number(per_second * 86_400)}/day"


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceCalls:
    """Aggregated metrics of the calls from one service to another service or a database."""

    client: str
    server: str
    connection: str
    """``request``, ``messaging``, ``database`` or ``external``."""
    calls: int
    calls_per_second: float
    error_ratio: float
    p50_us: float
    """Median latency as measured by the client."""
    p95_us: float
    estimated: bool = False
    rejected: int = 0


async def show_calls(
    service: str, *, url: str, since: str, as_json: bool, environment: str = ""
) -> int:
    """Print the service graph and return the exit code."""
    since_s = seconds_of("--since", since)
    async with open_query(url) as query:
        edges = await service_calls(
            query, service, since_s=since_s, environment=environment
        )
        sampling = [] if as_json else await _sampling_notes(query)
        params = _params(service, since_s, environment)
        gaps = [] if as_json else await dependency_gaps(query, params, edges)
    if as_json:
        print_json({"calls": [dataclasses.asdict(edge) for edge in edges]})
    elif edges:
        print_text(service_graph_table(edges, for_scripts=not sys.stdout.isatty()))
        print_notes(_notes(edges, since) + sampling + gaps)
    else:
        print_notes([f"no calls to or from {service}" if service else "no calls"])
        print_notes(gaps)
    return EXIT_OK


async def service_calls(
    query: QueryClient, service: str = "", *, since_s: int, environment: str = ""
) -> list[ServiceCalls]:
    """Return all service graph edges, or those of `service`, sorted by name.

    Raises:
        QueryError: The stack is unreachable or has no service graph.
    """
    try:
        response = await query.request(
            "/api/zs/service-graph", _params(service, since_s, environment)
        )
    except TraceNotFoundError as exc:
        raise QueryError("this version of the stack has no service graph") from exc
    graph = parse_response(ServiceGraph, response, "a list of calls", "stack")
    return [
        ServiceCalls(
            client=row["client"],
            server=row["server"],
            connection=row["connection"],
            **_metric_fields(row),
        )
        for row in sorted(
            graph["calls"], key=lambda row: (row["client"], row["server"])
        )
    ]


async def dependency_gaps(
    query: QueryClient, params: Mapping[str, str], edges: Sequence[ServiceCalls]
) -> list[str]:
    """Describe the gaps behind an empty graph, or behind a selected service without callees."""
    callers = {edge.client for edge in edges if edge.connection != "consume"}
    if (service := params.get("service")) in callers or (edges and not service):
        return []
    return await view_gaps(query, params, GapKind.QUERIES, GapKind.CALLS)


def service_graph_table(
    edges: Sequence[ServiceCalls], *, for_scripts: bool = False
) -> Iterator[str]:
    """Yield a table with one row per service graph edge."""
    rows: list[tuple[str, ...]] = [
        ("CLIENT", "SERVER", "TYPE", *_metric_headers(for_scripts=for_scripts))
    ]
    for edge in edges:
        client = display_name(edge.client, _MAX_NAME_COLUMNS)
        server = display_name(edge.server, _MAX_NAME_COLUMNS)
        # A queue or topic often has the name of the service that consumes it.
        if edge.connection == "consume" and not for_scripts:
            client = f"destination {client}"
        elif edge.connection == "publish" and not for_scripts:
            server = f"destination {server}"
        rows.append(
            (
                client,
                server,
                edge.connection,
                *_metric_cells(edge, for_scripts=for_scripts),
            )
        )
    return _table(rows)


def _cells(operation: Operation, *, for_scripts: bool) -> tuple[str, ...]:
    metrics = _metric_cells(operation, for_scripts=for_scripts)
    if not operation.calls:
        metrics = ("",) * len(metrics)
    name = display_name(readable_name(operation.name), _MAX_NAME_COLUMNS)
    return name, operation.kind, *metrics


async def _metrics(
    query: QueryClient, route: str, params: dict[str, str]
) -> Operations | None:
    try:
        response = await query.request(f"/api/zs/{route}", params)
    except TraceNotFoundError:
        return None
    return parse_response(Operations, response, f"a list of {route}", "stack")


def _operations_of(metrics: Operations) -> list[Operation]:
    return [
        Operation(
            service=row["service"],
            name=row["operation"],
            kind=row["kind"],
            **_metric_fields(row),
        )
        for row in metrics["operations"]
    ]


def _notes(rows: Sequence[Operation | ServiceCalls], since: str) -> list[str]:
    notes = [_PERIOD.format(since)]
    if any(row.estimated for row in rows):
        notes.append("~ estimated from sampled spans")
    return notes


async def _sampling_notes(query: QueryClient) -> list[str]:
    try:
        ledger = await query.request("/api/zs/ledger")
    except QueryError:
        return []  # Other Jaeger-compatible backends have no ledger.
    match ledger:
        case {"sampledOutSpans": dict(counts)} if any(counts.values()):
            return ["this stack samples traces; figures are computed after sampling"]
    return []


def _params(service: str, since_s: int, environment: str) -> dict[str, str]:
    start_us = max(0, time.time_ns() - since_s * NS_PER_S) // NS_PER_US
    params = {"start": str(start_us), "service": service, "environment": environment}
    return {name: value for name, value in params.items() if value}


def _metric_fields(row: RedMetrics) -> dict[str, Any]:
    return {
        "calls": row["calls"],
        "calls_per_second": row["callsPerSecond"],
        "error_ratio": row["errorRatio"],
        "p50_us": row["p50"],
        "p95_us": row["p95"],
        "estimated": row.get("estimated", False),
        "rejected": row.get("rejected", 0),
    }


def _list(response: object, key: str) -> list[object]:
    items = response.get(key) if isinstance(response, Mapping) else None
    if not isinstance(items, list):
        raise QueryError(f"invalid response from the stack: expected a list of {key}")
    return items
