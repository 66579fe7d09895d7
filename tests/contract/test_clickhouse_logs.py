"""Reading log records from a table created by the Collector's ClickHouse exporter."""

import asyncio
from math import inf

from zerostate.stack.store import LogQuery, TagCondition
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.store import ClickHouseStore

_COLUMNS = (
    "Timestamp DateTime64(9), TraceId String, SpanId String, TraceFlags UInt8, "
    "SeverityText LowCardinality(String), SeverityNumber UInt8, "
    "ServiceName LowCardinality(String), Body String, "
    "ResourceAttributes Map(LowCardinality(String), String), ScopeName String, "
    "ScopeVersion LowCardinality(String), "
    "ScopeAttributes Map(LowCardinality(String), String), "
    "LogAttributes Map(LowCardinality(String), String)"
)


def _record(number: int) -> str:
    return (
        f"(fromUnixTimestamp64Nano({10 + number // 2}), '{number:032x}', '{number:016x}',"
        f" 1, 'warn', {number}, 'shop', 'Card {number} declined', map('host', 'a'), 'x',"
        f" '1', map(), map('n', '{number}'))"
    )


def test_logs_are_searchable_once_exporter_creates_table(clickhouse_addresses):
    address = clickhouse_addresses()

    async def bodies(logs, **query):
        results, after = [], None
        while True:
            page = await logs.find(LogQuery(**query, after=after))
            results += [log.record.body for log in page.logs]
            if (after := page.after) is None:
                return results

    async def scenario():
        store = ClickHouseStore.open(address, keep_s=inf)
        logs = store.logs
        before = await bodies(logs), await logs.services()
        client = Client(address)
        table = f"{address.database}.otel_logs"
        client.run(
            f"CREATE TABLE {table} ({_COLUMNS}) ENGINE = MergeTree ORDER BY Timestamp"
        )
        rows = ", ".join(map(_record, range(1, 8)))
        client.run(f"INSERT INTO {table} VALUES {rows}")
        client.close()
        by_page_size = [await bodies(logs, limit=limit) for limit in (1, 2, 100)]
        oldest = await bodies(logs, limit=2, oldest_first=True)
        tag = TagCondition.from_text("n", "3")
        filtered = [
            await bodies(logs, **query)
            for query in (
                {"words": ("CARD 5",)},
                {"severity_min": 6},
                {"trace_id": (2).to_bytes(16, "big")},
                {"tags": (tag,)},
                {"service": "none"},
            )
        ]
        volume = await logs.volume(LogQuery(start_ns=10, end_ns=13), 2)
        services = await logs.services()
        await store.aclose()
        return before, by_page_size, oldest, filtered, volume, services

    before, by_page_size, oldest, filtered, volume, services = asyncio.run(scenario())

    assert before == ([], ())
    assert by_page_size[0] == by_page_size[1] == by_page_size[2]
    assert (
        sorted(by_page_size[0])
        == sorted(oldest)
        == [f"Card {n} declined" for n in range(1, 8)]
    )
    assert [
        [int(text.split()[1]) for text in result]
        for result in filtered[:1] + filtered[2:]
    ] == [
        [5],
        [2],
        [3],
        [],
    ]
    assert len(filtered[1]) == 2
    assert volume == {1: {0: 3, 1: 1}, 2: {1: 3}}
    assert services == ("shop",)
