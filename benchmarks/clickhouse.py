"""Ingest rate, disk usage and query latency of the ClickHouse store.

    python benchmarks/clickhouse.py clickhouse://HOST/DB MILLIONS

Writes MILLIONS million spans with 8 attributes to an empty database, in requests of 512
spans, then runs typical queries. CPU time covers this process, which decodes and converts
the spans, but not the server.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Iterator

from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    encode_protobuf,
)
from zerostate.stack.store import TagCondition, TraceQuery
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.store import ClickHouseStore

REQUEST_SPANS = 512
TRACE_SPANS = 8
SENDERS = 64
ROUNDS = 9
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


async def main() -> None:
    address = StoreAddress.parse(sys.argv[1])
    count = int(float(sys.argv[2]) * 10**6)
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
