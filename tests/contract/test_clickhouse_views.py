"""ClickHouse views and rollups, with several writers, restricted users and two shards."""

import asyncio
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from math import inf

import pytest

from kit.clickhouse.server import CLUSTER
from kit.clickhouse.stores import create_shards, execute, refresh
from kit.stack.memory_store import MemoryStore
from kit.stack.shop import shop_logs, shop_metrics
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from zerostate.errors import StoreUnavailableError
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import MetricsQuery, SeriesQuery, TraceQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.erasure import (
    Deletion,
    DeletionDeniedError,
    KeySet,
)
from zerostate.stack.store.clickhouse import listings, minutes, periods, rollups
from zerostate.stack.store.clickhouse.client import Client
from zerostate.stack.store.clickhouse.layout import Layout
from zerostate.stack.store.clickhouse.schema import engine_of, span_statements
from zerostate.stack.store.clickhouse.store import ClickHouseStore
from zerostate.stack.store.context.omissions import collect_omissions
from zerostate.stack.store.model.logs import LogQuery
from zerostate.stack.traceql import parse

DAY_S = 24 * 3600
MINUTE_MS = 60_000
slow = pytest.mark.slow


@pytest.fixture
def run():
    with asyncio.Runner() as runner:
        yield runner.run


@pytest.fixture
def address(clickhouse_addresses):
    return clickhouse_addresses()


@pytest.fixture
def connect(address, run):
    with ExitStack() as stack:

        def open_store(user=address.user, keep_s=inf, **options):
            store = ClickHouseStore.open(replace(address, user=user), keep_s, **options)
            stack.callback(lambda: run(store.aclose()))
            return store

        yield open_store


def call(number, start_ms=0, delay_ms=0):
    """Return the batches of a client span and of its child, which links to trace 1."""
    client = span(number, 1, "get", kind=SpanKind.CLIENT, start_ms=start_ms)
    server = span(
        number,
        2,
        "serve",
        parent=1,
        kind=SpanKind.SERVER,
        start_ms=start_ms + delay_ms,
        attributes=((f"key{number}", "value"),),
        links=((1, 1),),
    )
    return [batch(of_service("web", client)), batch(of_service("api", server))]


async def write(store, batches):
    for item in batches:
        await store.write(item)


async def counted(reader, text="{}"):
    metrics = parse(f"{text} | count_over_time()").root
    hour_ns = 60 * MINUTE_NS
    page = await reader.series(
        SeriesQuery(
            metrics=metrics, start_ns=T0_NS, end_ns=T0_NS + hour_ns, step_ns=hour_ns
        )
    )
    return sum(series.values[0] for series in page.series)


async def overview(reader):
    query = MetricsQuery(step_minutes=5)
    structural = TraceQuery(
        traceql=parse("{ nestedSetParent < 0 } >> { kind = server }").root,
        summarised=True,
    )
    return (
        await reader.services(),
        await reader.operations("api"),
        await reader.attributes(),
        await reader.links(trace_id(1)),
        [replace(row, slowest=None) for row in await reader.operation_metrics(query)],
        await reader.call_metrics(query),
        await reader.dependencies(0, 2**63),
        [trace.trace_id for trace in await reader.find_traces(structural)],
        await counted(reader),
    )


def expected(run, batches):
    reference = MemoryStore()
    run(write(reference, batches))
    return run(overview(reference.reader))


def days_ago_ms(days):
    return (time.time_ns() - T0_NS) // MS_NS - days * DAY_S * 1000


CALLS = [*call(1), *call(2, 7 * MINUTE_MS), *call(3, 1, delay_ms=20 * MINUTE_MS)]


@pytest.mark.parametrize("is_sharded", [pytest.param(False, marks=slow), True])
def test_views_cover_earlier_rows_and_other_writers(address, connect, run, is_sharded):
    if is_sharded:
        create_shards(address)
    other = connect(create_views=False)
    run(write(other, CALLS[:3]))
    store = connect()
    assert not store.views.are_complete

    run(write(other, CALLS[3:5]))
    refresh(store)
    run(write(other, CALLS[5:]))
    refresh(store)

    assert refresh(store) == 0
    assert run(overview(store.reader)) == expected(run, CALLS)


@slow
def test_pages_do_not_read_aggregated_spans(address, connect, run):
    store = connect()
    run(write(store, CALLS))
    refresh(store)

    execute(address, f"TRUNCATE TABLE {address.database}.otel_traces")

    assert run(overview(store.reader))[:6] == expected(run, CALLS)[:6]


@slow
def test_large_range_combines_rollups_with_new_spans(connect, run, monkeypatch):
    monkeypatch.setattr(minutes, "MAX_EXACT_ROWS", 0)
    monkeypatch.setattr(minutes, "MAX_LAG_S", -10)
    store, late = connect(), [*call(4, 8 * MINUTE_MS), *call(5, 40 * MINUTE_MS)]
    run(write(store, CALLS))
    refresh(store)

    run(write(store, late))

    assert run(overview(store.reader)) == expected(run, CALLS + late)


@pytest.mark.parametrize("is_sharded", [False, pytest.param(True, marks=slow)])
def test_hours_and_days_equal_a_full_scan(address, connect, run, is_sharded):
    if is_sharded:
        create_shards(address)
    store, reference = connect(), MemoryStore()
    first = T0_NS // MINUTE_NS
    queries = (
        MetricsQuery(),
        MetricsQuery(first_minute=first + 1, last_minute=first + 999, step_minutes=150),
    )
    tables = [
        f"{address.database}.zerostate_{name}{'_local' * is_sharded}"
        for name in ("span_metrics", "service_graph")
    ]

    def check(*selected):
        for query in selected:
            actual, exact = (
                (
                    [(r.key, r.durations) for r in run(each.operation_metrics(query))],
                    run(each.call_metrics(query)),
                )
                for each in (store.reader, reference.reader)
            )
            assert actual == exact

    for starts in ([0, 7, 70, 71, 200, 3000], [72]):
        batches = [each for at in starts for each in call(at + 1, at * MINUTE_MS)]
        run(write(store, batches))
        run(write(reference, batches))
        check(queries[0])
        refresh(store)
        check(*queries)

    merged = run(store.reader.operation_metrics(MetricsQuery(merges_operations=True)))
    [requests] = [each for each in merged if each.service == "api"]
    assert (requests.operation, requests.durations.span_count) == ("", 7)

    run(write(store, [batch(of_service("secret", span(9, 1)))]))
    # Refresh the minute, but not yet its hour and day.
    next(store.backend.rollups.refresh(is_forced=True))
    assert run(store.reader.operation_metrics(MetricsQuery(service="secret")))
    refresh(store)
    run(store.eraser.erase(Deletion(KeySet([trace_id(9)]), minutes=frozenset([first]))))
    check(*queries)
    with closing(Client(address)) as client:
        assert "secret" not in str(client.rows(f"SELECT Series FROM {tables[0]}"))

    if not is_sharded:
        for table in tables:
            execute(
                address,
                f"INSERT INTO {table} SELECT * REPLACE ([] AS Series) FROM {table} "
                f"FINAL WHERE Minute < {periods.KEY_FACTOR}",
            )
        check(queries[0])


@slow
def test_rollup_lag_is_reported_until_the_refresh(connect, run, monkeypatch):
    monkeypatch.setattr(minutes, "MAX_EXACT_ROWS", 0)
    store = connect()
    run(write(store, call(1)))
    refresh(store)
    run(write(store, call(2)))

    def count():
        with collect_omissions() as omissions:
            rows = asyncio.run(store.reader.operation_metrics(MetricsQuery()))
        return sum(row.durations.span_count for row in rows), [*omissions.values()]

    lag = "results are partial: 2 recent or late span(s) are not aggregated yet"
    assert count() == (2, [lag])
    refresh(store)
    assert count() == (4, [])


@pytest.mark.parametrize("create_views", [True, pytest.param(False, marks=slow)])
def test_copies_from_different_stacks_count_once(connect, run, create_views):
    first, second = (connect(create_views=create_views) for _ in range(2))
    retried = batch(of_service("a", span(1, 1), span(1, 2, duration_ms=0)))
    finished = batch(of_service("a", span(1, 2, duration_ms=30, error=True)))

    async def numbers(reader):
        rows = await reader.operation_metrics(MetricsQuery())
        return (
            [(row.durations.span_count, row.durations.total_ns) for row in rows],
            await counted(reader),
            await counted(reader, "{ duration < 1ms }"),
        )

    run(write(first, [retried]))
    if create_views:
        refresh(first)
    run(write(second, [retried, finished]))

    once = [(1, MS_NS), (1, 30 * MS_NS)], 2, 0
    assert run(numbers(first.reader)) == once
    if create_views:
        refresh(first)
        assert run(numbers(first.reader)) == once


@slow
@pytest.mark.parametrize("create_views", [True, False])
def test_read_only_user_can_query(connect, run, create_views):
    writer = connect(create_views=create_views)
    run(write(writer, CALLS))

    store = connect("reader")

    assert not store.maintenance.step()
    assert run(store.exports_metrics())
    assert run(overview(store.reader)) == expected(run, CALLS)
    assert len(run(store.reader.outlines(trace_id(1)))) == 2
    with pytest.raises(StoreUnavailableError, match="readonly"):
        run(write(store, call(9)))


def test_errors_of_read_only_user_name_the_remedy(connect, run):
    with pytest.raises(StoreUnavailableError, match="first start a stack with write"):
        connect("reader")
    run(write(connect(create_views=False), call(1)))
    eraser = connect("reader", create_views=False).eraser

    with pytest.raises(DeletionDeniedError, match="the ALTER DELETE"):
        run(eraser.erase(Deletion(KeySet([trace_id(1)]))))


def test_structural_searches_of_read_only_user_are_independent(address, connect, run):
    writer = connect(create_views=False)
    execute(address, f"SYSTEM STOP MERGES {address.database}.otel_traces")
    run(write(writer, [*call(1), *call(2), *call(3)]))
    reader = connect("reader", create_views=False).reader

    def search(number):
        text = f'{{ span.key{number} = "value" }} | count() > 0'
        query = TraceQuery(traceql=parse(text).root)
        return [trace.trace_id for trace in run(reader.find_traces(query))]

    assert [search(n) for n in (1, 2, 3)] == [[trace_id(n)] for n in (1, 2, 3)]


@slow
def test_missing_log_and_metric_tables_are_created_on_the_cluster(
    address, connect, run
):
    execute(address, *span_statements(Layout(address.database, CLUSTER), inf))
    logs, points = shop_logs()[0], shop_metrics()[0]

    with pytest.raises(StoreUnavailableError, match="apply the DDL"):
        run(connect("writer").logs.write_protobuf(logs))
    store = connect()
    accepted = run(store.logs.write_protobuf(logs))
    run(store.metrics.write_protobuf(points))

    assert len(run(store.logs.find(LogQuery())).logs) == accepted.span_count
    with closing(Client(address)) as client:
        for table in ("otel_logs", "otel_metrics_gauge", "otel_metrics_sum"):
            assert engine_of(client, address.database, table).cluster == CLUSTER


def test_queries_without_views_are_bounded(connect, run, monkeypatch, caplog):
    monkeypatch.setattr(listings, "MAX_SCANNED_SPANS", 2)
    monkeypatch.setattr(rollups, "MAX_AGGREGATED_SPANS", 2)
    old = batch(of_service("old", span(9, 1, start_ms=days_ago_ms(2), links=((1, 1),))))
    newest = [*call(1, days_ago_ms(1)), *call(2, days_ago_ms(1))]
    run(write(connect(create_views=False), [old, *newest]))

    reader = connect("writer").reader

    assert "cannot create materialised views" in caplog.text
    assert run(reader.services()) == ("api", "web")
    assert run(reader.truncated_listings()) == {"operations", "attributes"}
    with collect_omissions() as omissions:
        assert len(asyncio.run(reader.links(trace_id(1)))) == 1
    assert "within 60 minutes" in omissions["link window"]
    with pytest.raises(StoreUnavailableError, match="create the materialised views"):
        run(reader.call_metrics(MetricsQuery()))


@slow
def test_dropped_view_is_recreated_and_backfilled(address, connect, run):
    writer = connect()
    execute(address, f"DROP VIEW {address.database}.zerostate_operations_mv")
    run(write(writer, call(1)))

    store = connect()

    assert store.maintenance.step()
    assert store.views.are_complete
    assert run(store.reader.services()) == ("api", "web")


@slow
@pytest.mark.parametrize("is_sharded", [False, True])
def test_views_expire_with_their_spans(address, connect, run, is_sharded):
    if is_sharded:
        create_shards(address)
    store = connect()
    old = batch(of_service("old", span(9, 1, start_ms=-3000 * DAY_S, links=((1, 1),))))
    run(write(store, [old, *CALLS]))
    refresh(store)
    table = f"{address.database}.otel_traces{'_local' * is_sharded}"
    day = time.strftime("%Y%m%d", time.localtime(T0_NS // 10**9 - 3 * DAY_S))
    execute(address, f"ALTER TABLE {table} DROP PARTITION ID '{day}'")

    store.views.expire(grace_s=0)

    assert run(overview(store.reader)) == expected(run, CALLS)


def test_one_scraped_stack_exports_metrics(connect, run):
    _unscraped, first, second = connect(), connect(), connect()
    reader = connect("reader")

    def exporting(*stores):
        return [run(store.exports_metrics()) for store in stores]

    assert exporting(first, second, reader, first) == [True, False, False, True]
    run(first.aclose())
    assert exporting(second, reader) == [True, False]


def test_retention_counts_from_arrival(address, connect, run):
    store = connect(keep_s=DAY_S, create_views=False)

    run(write(store, call(1, days_ago_ms(10))))
    for table in ("otel_traces", "otel_traces_trace_id_ts"):
        execute(address, f"OPTIMIZE TABLE {address.database}.{table} FINAL")

    assert len(run(store.reader.trace(trace_id(1))).spans) == 2


def test_spans_older_than_collector_ttl_are_rejected(address, connect, run):
    store, table = connect(create_views=False), f"{address.database}.otel_traces"
    ttl = "toDateTime(Timestamp) + toIntervalDay(3)"
    execute(address, f"ALTER TABLE {table} MODIFY TTL {ttl}")
    spans = (span(1, n, start_ms=days_ago_ms(n)) for n in (2, 4))

    accepted = run(store.write_protobuf(batch(of_service("a", *spans)).payload))

    assert (accepted.span_count, accepted.rejected_spans) == (1, 1)
    with closing(Client(address)) as client:
        assert client.rows(f"SELECT count() FROM {table}") == [(1,)]
