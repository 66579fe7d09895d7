"""Ingest rate, disk usage and query latency of the ClickHouse store.

    python -m benchmarks.stack.clickhouse clickhouse://HOST/DB MILLIONS

Writes MILLIONS million spans with 8 attributes to an empty database, in requests of 512
spans, then runs typical queries. CPU time covers this process, which decodes and converts
the spans, but not the server.

    python -m benchmarks.stack.clickhouse clickhouse://HOST/DB MILLIONS HOURS

Generates the spans inside the server instead, spread over the last HOURS hours. Prints
the cost of the rollups, and the rows that each page of the UI reads before and after the
newest minute is aggregated. The server must be otherwise idle.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from functools import partial

from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    encode_protobuf,
)
from zerostate.stack.store import MetricsQuery, TagCondition, TraceQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.store import ClickHouseStore

REQUEST_SPANS = 512
TRACE_SPANS = 8
SENDERS = 64
ROUNDS = 9
INSERT_SPANS = 500_000
WEEK_S = 7 * 24 * 3600


def bodies(count: int) -> Iterator[bytes]:
    """Yield requests with `count` spans in total; each million covers one hour."""
    now_ns = time.time_ns()
    for first in range(0, count, REQUEST_SPANS):
        spans = []
        for number in range(first, first + REQUEST_SPANS):
            trace, position = divmod(number, TRACE_SPANS)
            start_ns = now_ns - (count - number) * 3_600_000
            spans.append(
                Span(
                    trace_id=((trace + 1) * 0x9E3779B97F4A7C15 % 2**128).to_bytes(16),
                    span_id=(number + 1).to_bytes(8),
                    parent_span_id=number.to_bytes(8) if position else b"",
                    name=f"operation {position}",
                    kind=1 + position % 5,
                    start_ns=start_ns,
                    end_ns=start_ns + number * 7919 % 10**8,
                    attributes=(
                        ("order.id", f"{trace:08x}"),
                        ("user.id", f"user-{number * 7919 % 10_000}"),
                        ("network.peer.port", 1024 + number * 31 % 28_000),
                        ("http.request.method", "GET"),
                        ("http.response.status_code", 200),
                        ("url.path", f"/api/v1/{position}"),
                        ("cache.hit", number % 2 == 0),
                        ("server.address", f"node-{number % 40}"),
                    ),
                )
            )
        scope = ScopeSpans(Scope("bench", "1"), tuple(spans))
        service = f"service {first // REQUEST_SPANS % 10}"
        yield encode_protobuf(
            (ResourceSpans(Resource((("service.name", service),)), (scope,)),)
        )


async def fill(store: ClickHouseStore, count: int) -> None:
    """Write `count` spans from `SENDERS` concurrent clients and print the throughput."""
    pending = bodies(count)
    took_s = cpu_s = 0.0
    while group := [body for _, body in zip(range(SENDERS), pending, strict=False)]:
        started_s, cpu_started_s = time.perf_counter(), time.process_time()
        await asyncio.gather(*map(store.write_protobuf, group))
        took_s += time.perf_counter() - started_s
        cpu_s += time.process_time() - cpu_started_s
    print(f"written     {count / took_s:10,.0f} spans/s")
    print(f"CPU         {cpu_s / count * 1e6:10.1f} µs per span")


def queries(
    store: ClickHouseStore,
) -> Iterator[tuple[str, Callable[[int], Awaitable[object]]]]:
    """Yield labelled queries; each takes the round number."""
    reader = store.reader

    def tagged(text: str) -> Awaitable[object]:
        tag = TagCondition.from_text("order.id", text)
        return reader.find_traces(TraceQuery(tags=(tag,), limit=20))

    yield (
        "trace by id",
        lambda n: reader.trace(((n * 977 + 1) * 0x9E3779B97F4A7C15).to_bytes(16)),
    )
    yield (
        "newest 20 of a service",
        lambda n: reader.find_traces(TraceQuery(service=f"service {n}", limit=20)),
    )
    yield "rare tag", lambda n: tagged(f"{n * 977:08x}")
    yield "absent tag", lambda n: tagged(f"no {n}")


def generate_sql(database: str, numbers: range, end_ns: int, gap_ns: int) -> str:
    """Return SQL that inserts spans; number 0 is the newest, and starts at `end_ns`.

    A trace is a chain of calls through 4 of 10 services. One in 100 has a link.
    Spans have 3 attributes.
    """
    return f"""
INSERT INTO {database}.otel_traces (Timestamp, TraceId, SpanId, ParentSpanId, SpanName,
    SpanKind, ServiceName, ResourceAttributes, SpanAttributes, Duration, StatusCode,
    Links.TraceId, Links.SpanId, Links.TraceState, Links.Attributes)
WITH intDiv(number, {TRACE_SPANS}) AS trace, number % {TRACE_SPANS} AS position,
    concat('service ', toString((trace + intDiv(position, 2)) % 10)) AS service,
    range(toUInt8(position = 0 AND trace % 100 = 0)) AS links,
    n -> lower(hex(reinterpretAsFixedString(bitOr(cityHash64(n), {2**63})))) AS id
SELECT fromUnixTimestamp64Nano(toInt64({end_ns} - number * {gap_ns})),
    concat(id(trace), id(trace + 1)), id(number), if(position = 0, '', id(number - 1)),
    concat('operation ', toString(position)), if(position % 2, 'Client', 'Server'),
    service, map('service.name', service),
    map('http.request.method', 'GET', 'http.response.status_code', '200',
        'server.address', concat('node-', toString((trace + intDiv(position, 2)) % 10))),
    1000000 + cityHash64(number, 1) % 100000000,
    if(cityHash64(number, 2) % 100 = 0, 'Error', 'Unset'),
    arrayMap(x -> concat(id(trace + 1), id(trace + 2)), links),
    arrayMap(x -> id(number + {TRACE_SPANS}), links), arrayMap(x -> '', links),
    arrayMap(x -> map('link.kind', 'batch'), links)
FROM numbers({numbers.start}, {len(numbers)})
"""


def server_events(client: Client) -> tuple[int, int]:
    """Return the rows and the uncompressed bytes that the server has read so far."""
    events = dict(
        client.rows(
            "SELECT event, value FROM system.events WHERE event LIKE 'Selected%'"
        )
    )
    return events["SelectedRows"], events["SelectedBytes"]


def pages(
    store: ClickHouseStore, now_ns: int, trace_id: bytes
) -> Iterator[tuple[str, list[Callable[[], Awaitable[object]]]]]:
    """Yield the pages of the UI, each with the store queries that it makes."""
    reader, last = store.reader, now_ns // MINUTE_NS
    for hours, step_minutes in ((1, 1), (24, 24)):
        total = MetricsQuery(first_minute=last - hours * 60, last_minute=last)
        steps = replace(total, step_minutes=step_minutes)
        both = [
            reader.services,
            reader.start_range,
            partial(reader.operation_metrics, steps),
        ]
        yield f"overview, {hours} h", [*both, partial(reader.operation_metrics, total)]
        yield f"service map, {hours} h", [*both, partial(reader.call_metrics, total)]
    yield (
        "trace page",
        [partial(reader.trace, trace_id), partial(reader.links, trace_id)],
    )


async def measure_pages(
    store: ClickHouseStore, client: Client, now_ns: int, trace_id: bytes
) -> None:
    for name, requests in pages(store, now_ns, trace_id):
        first, before = server_events(client), server_events(client)
        started_s = time.perf_counter()
        for request in requests:
            await request()
        took_ms = (time.perf_counter() - started_s) * 1e3
        # Reading the counters also counts.
        rows, size_bytes = (
            c - b - (b - a)
            for a, b, c in zip(first, before, server_events(client), strict=True)
        )
        print(
            f"  {name:20} {rows:10,} rows {size_bytes / 1e6:8.1f} MB {took_ms:7.0f} ms"
        )


async def measure_scale(address: StoreAddress, count: int, hours: float) -> None:
    store, client = ClickHouseStore.open(address, WEEK_S), Client(address)
    end_ns = time.time_ns() // MINUTE_NS * MINUTE_NS - 1
    gap_ns = int(hours * 60 * MINUTE_NS / count)
    newest = MINUTE_NS // gap_ns

    def refresh() -> None:
        for _ in store.backend.rollups.refresh(is_forced=True):
            pass

    for first in reversed(range(newest, count, INSERT_SPANS)):
        numbers = range(first, min(first + INSERT_SPANS, count))
        client.run(generate_sql(address.database, numbers, end_ns, gap_ns))
    print(f"generated   {count:10,} spans")
    started_s = time.perf_counter()
    refresh()
    print(
        f"rollups     {(time.perf_counter() - started_s) / count * 1e6:10.1f} µs per span"
    )
    for table, size_bytes in client.rows(
        "SELECT table, sum(bytes_on_disk) FROM system.parts WHERE active "
        f"AND database = '{address.database}' GROUP BY table ORDER BY table"
    ):
        print(f"  {table:28} {size_bytes / 1e6:8.2f} MB on disk")
    [(linked,)] = client.rows(
        f"SELECT min(LinkedTraceId) FROM {address.database}.zerostate_links"
    )
    client.run(generate_sql(address.database, range(newest), end_ns, gap_ns))
    print("with one minute not yet aggregated")
    await measure_pages(store, client, end_ns, bytes.fromhex(linked))
    refresh()
    print("with all minutes aggregated")
    await measure_pages(store, client, end_ns, bytes.fromhex(linked))
    client.close()
    await store.aclose()


async def main() -> None:
    address = StoreAddress.parse(sys.argv[1])
    count = int(float(sys.argv[2]) * 10**6)
    if hours := sys.argv[3:]:
        await measure_scale(address, count, float(hours[0]))
        return
    store = ClickHouseStore.open(address, WEEK_S)
    await fill(store, count)
    client = Client(address)
    [(size_bytes,)] = client.rows(
        "SELECT sum(bytes_on_disk) FROM system.parts WHERE active "
        f"AND database = '{address.database}'"
    )
    client.close()
    print(f"on disk     {size_bytes / count:10.0f} bytes per span")
    for name, run_query in queries(store):
        times_ms = []
        for number in range(ROUNDS):
            started_s = time.perf_counter()
            await run_query(number)
            times_ms.append((time.perf_counter() - started_s) * 1e3)
        times_ms.sort()
        print(f"{name:24} {times_ms[ROUNDS // 2]:6.0f} ms, max {times_ms[-1]:.0f} ms")
    await store.aclose()


if __name__ == "__main__":
    asyncio.run(main())
