"""``zerostate services``: who sends traces, how well they do, and which calls which."""

import asyncio
import dataclasses
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import seconds_of
from zerostate.cli.output import print_json, print_notes, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.text import columns, number, shown_name
from zerostate.errors import QueryError, TraceNotFoundError
from zerostate.units import NS_PER_S, NS_PER_US, format_duration

MAX_SHOWN: Final = 20
"""Operations of each service that are listed when there are several services: those
that ran most often."""

_MAX_NAME_COLUMNS: Final = 50
_MAX_CONCURRENT: Final = 4
"""Services whose operations are asked for at the same time."""

_PERIOD: Final = "in the last {}; --since chooses another time"


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """Spans of one name and kind, and what they add up to in the time asked about."""

    service: str
    name: str
    kind: str
    """In lower case, such as ``server``."""
    calls: int = 0
    calls_per_second: float = 0.0
    error_ratio: float = 0.0
    p50_us: float = 0.0
    p95_us: float = 0.0


async def show_services(service: str, *, url: str, since: str, as_json: bool) -> int:
    """Print services with their operations; return the exit code.

    Args:
        service: The only one to show; empty for all.
        url: Page of the stack.
        since: How far back calls are counted.
        as_json: Whether to print one JSON object.

    Raises:
        ConfigError: `since` is no time.
        QueryError: No stack answers.
    """
    since_s = seconds_of("--since", since)
    async with open_query(url) as query:
        found = await operations(query, service, since_s=since_s)
    if as_json:
        print_json({"operations": [dataclasses.asdict(one) for one in found]})
    elif found:
        print_text(lines_of(found))
        print_notes([_PERIOD.format(since)])
    else:
        print_notes(
            [f"no spans of {service}" if service else "no service has sent spans yet"]
        )
    return EXIT_OK


async def operations(
    query: QueryClient, service: str = "", *, since_s: int
) -> list[Operation]:
    """Return all operations, or those of one service, by service and number of calls.

    Also those that have not run lately. A stack that does not add up spans returns
    their names only.

    Raises:
        QueryError: No stack answers.
    """
    turns = asyncio.Semaphore(_MAX_CONCURRENT)

    async def of_service(name: str) -> list[Operation]:
        async with turns:
            answer = await query.ask("/api/v3/operations", {"service": name})
        return [
            Operation(service=name, name=str(one["name"]), kind=str(one["spanKind"]))
            for one in _list(answer, "operations")
            if isinstance(one, dict)
        ]

    names = [service]
    if not service:
        names = list(map(str, _list(await query.ask("/api/v3/services"), "services")))
    named = await asyncio.gather(*map(of_service, names))
    measured = await _measured(query, service, since_s)
    found = {_key(one): one for some in named for one in some}
    found |= {_key(one): one for one in measured}
    return sorted(found.values(), key=lambda one: (one.service, -one.calls, one.name))


def lines_of(found: Sequence[Operation]) -> Iterator[str]:
    """Yield a line for each operation, below its service."""
    rows = [("SERVICE", "OPERATION", "KIND", "CALLS/S", "ERRORS", "MEDIAN", "95 %")]
    by_service = {
        service: list(some) for service, some in groupby(found, lambda one: one.service)
    }
    for service, every in by_service.items():
        most = MAX_SHOWN if len(by_service) > 1 else len(every)
        label = shown_name(service, _MAX_NAME_COLUMNS)
        for one in every[:most]:
            rows.append((label, *_cells(one)))
            label = ""
        if len(every) > most:
            rows.append(("", f"… {len(every) - most} more", "", "", "", "", ""))
    return columns(rows)


def measured_cells(
    calls_per_second: float, error_ratio: float, p50_us: float, p95_us: float
) -> tuple[str, str, str, str]:
    """Return rate, errors, median and 95th percentile as a table has them."""
    median, high = (format_duration(round(us * NS_PER_US)) for us in (p50_us, p95_us))
    errors = f"{error_ratio:.1%}" if error_ratio else ""
    rate = number(calls_per_second).rjust(7)
    return rate, errors.rjust(6), median.rjust(7), high.rjust(7)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceCalls:
    """All calls from one service to another, or to a database, in the time asked about."""

    client: str
    server: str
    connection: str
    """``request``, ``messaging``, ``database`` or ``external``."""
    calls: int
    calls_per_second: float
    error_ratio: float
    p50_us: float
    """As long as half of the calls took, for the client."""
    p95_us: float


async def show_calls(service: str, *, url: str, since: str, as_json: bool) -> int:
    """Print who calls whom; return the exit code. Arguments: see `show_services`.

    Raises:
        ConfigError: `since` is no time.
        QueryError: See `service_calls`.
    """
    since_s = seconds_of("--since", since)
    async with open_query(url) as query:
        found = await service_calls(query, service, since_s=since_s)
    if as_json:
        print_json({"calls": [dataclasses.asdict(one) for one in found]})
    elif found:
        print_text(lines_of_calls(found))
        print_notes([_PERIOD.format(since)])
    else:
        print_notes([f"no calls to or from {service}" if service else "no calls"])
    return EXIT_OK


async def service_calls(
    query: QueryClient, service: str = "", *, since_s: int
) -> list[ServiceCalls]:
    """Return the calls between all services, or to and from one, by names.

    Raises:
        QueryError: No stack answers, or it does not add up calls.
    """
    try:
        answer = await query.ask("/api/zs/service-graph", _params(service, since_s))
    except TraceNotFoundError as exc:
        raise QueryError("the stack is too old to know who calls whom") from exc
    match answer:
        case {"calls": list(calls)}:
            found = [_parsed(raw) for raw in calls]
            return sorted(found, key=lambda one: (one.client, one.server))
    raise QueryError("the answer is not a list of calls")


def lines_of_calls(found: Sequence[ServiceCalls]) -> Iterator[str]:
    """Yield a line for each pair of services."""
    heads = ("CALLER", "CALLED", "BY", "CALLS/S", "ERRORS", "MEDIAN", "95 %")
    return columns(
        [
            heads,
            *(
                (
                    shown_name(one.client, _MAX_NAME_COLUMNS),
                    shown_name(one.server, _MAX_NAME_COLUMNS),
                    one.connection,
                    *measured_cells(
                        one.calls_per_second, one.error_ratio, one.p50_us, one.p95_us
                    ),
                )
                for one in found
            ),
        ]
    )


def _cells(one: Operation) -> tuple[str, str, str, str, str, str]:
    name = shown_name(one.name, _MAX_NAME_COLUMNS)
    if not one.calls:
        return name, one.kind, "", "", "", ""
    return (
        name,
        one.kind,
        *measured_cells(one.calls_per_second, one.error_ratio, one.p50_us, one.p95_us),
    )


async def _measured(query: QueryClient, service: str, since_s: int) -> list[Operation]:
    try:
        answer = await query.ask("/api/zs/operations", _params(service, since_s))
    except TraceNotFoundError:
        return []
    return [_operation(raw) for raw in _list(answer, "operations")]


def _params(service: str, since_s: int) -> dict[str, str]:
    start_us = max(0, time.time_ns() - since_s * NS_PER_S) // NS_PER_US
    return {"start": str(start_us)} | ({"service": service} if service else {})


def _operation(raw: object) -> Operation:
    match raw:
        case {
            "service": str(service),
            "operation": str(name),
            "kind": str(kind),
            "calls": int(calls),
            "callsPerSecond": int() | float() as rate,
            "errorRatio": int() | float() as error_ratio,
            "p50": int() | float() as p50_us,
            "p95": int() | float() as p95_us,
        }:
            return Operation(
                service=service,
                name=name,
                kind=kind,
                calls=calls,
                calls_per_second=rate,
                error_ratio=error_ratio,
                p50_us=p50_us,
                p95_us=p95_us,
            )
    raise QueryError("the answer is not a list of operations")


def _key(one: Operation) -> tuple[str, str, str]:
    return one.service, one.name, one.kind


def _list(answer: object, key: str) -> list[object]:
    found = answer.get(key) if isinstance(answer, Mapping) else None
    if not isinstance(found, list):
        raise QueryError(f"the answer is not a list of {key}")
    return found


def _parsed(raw: object) -> ServiceCalls:
    match raw:
        case {
            "client": str(client),
            "server": str(server),
            "connection": str(connection),
            "calls": int(calls),
            "callsPerSecond": int() | float() as rate,
            "errorRatio": int() | float() as error_ratio,
            "p50": int() | float() as p50_us,
            "p95": int() | float() as p95_us,
        }:
            return ServiceCalls(
                client=client,
                server=server,
                connection=connection,
                calls=calls,
                calls_per_second=rate,
                error_ratio=error_ratio,
                p50_us=p50_us,
                p95_us=p95_us,
            )
    raise QueryError("the answer is not a list of calls")
