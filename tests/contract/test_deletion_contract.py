"""Deletion of traces and log records, on every backend."""

import asyncio
import json
from math import inf
from urllib.parse import quote, quote_plus

import pytest

from kit.clickhouse.stores import create_shards, refresh
from kit.stack.deletion import MARKER, deletion_of, exemplars_of, fill, run_deletion
from kit.stack.logs import log_request, text_record
from kit.stack.metrics import metric_request, point
from kit.stack.shop import shop_batches, shop_logs, shop_metrics
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.stack.deletion.late_logs import without_matches
from zerostate.stack.otlp import logs_from_json
from zerostate.stack.otlp.editable_logs import decode_entries
from zerostate.stack.store import DurableStore, LogQuery, MetricsQuery, TraceQuery
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet


@pytest.fixture
def with_stores(request, tmp_path):
    """Return a function that runs a coroutine function with `count` fresh stores."""

    def open_store(number):
        if request.param == "durable":
            return DurableStore.open(tmp_path / str(number))
        from zerostate.stack.store.clickhouse.store import ClickHouseStore

        address = request.getfixturevalue("clickhouse_addresses")()
        if request.param == "shards":
            create_shards(address)
        return ClickHouseStore.open(address, keep_s=inf)

    def run(scenario, count=1):
        async def main():
            stores = list(map(open_store, range(count)))
            try:
                await scenario(*stores)
            finally:
                for store in stores:
                    await store.aclose()

        asyncio.run(main())

    return run


def aggregate(store):
    if not isinstance(store, DurableStore):
        refresh(store)


async def results(store, trace_ids):
    reader = store.reader
    page = await store.logs.find(LogQuery(limit=10**5))
    services = await reader.services()
    return {
        "traces": [await reader.trace(key) for key in trace_ids],
        "operations": [(name, await reader.operations(name)) for name in services],
        "attributes": await reader.attributes(),
        "metrics": await reader.operation_metrics(MetricsQuery()),
        "calls": await reader.call_metrics(MetricsQuery()),
        "links": await reader.links(trace_id(999)),
        "logs": sorted(map(repr, page.logs)),
    }


def clickhouse_rows(store):
    """Return every row of every table as text, including rows that await a merge."""
    database = store._schema.database
    tables = store._client.rows(
        f"SELECT name FROM system.tables WHERE database = '{database}' "
        "AND engine LIKE '%MergeTree'"
    )
    queries = [
        f"SELECT toString(tuple(*)) FROM {database}.{name} SETTINGS apply_deleted_mask = 0"
        for (name,) in tables
    ]
    queries.append(
        f"SELECT command FROM system.mutations WHERE database = '{database}'"
    )
    return [repr(store._client.rows(query)) for query in queries]


def on(*backends, slow=()):
    slow = [pytest.param(name, marks=pytest.mark.slow) for name in slow]
    return pytest.mark.parametrize("with_stores", [*backends, *slow], indirect=True)


@on("durable", slow=["shards"])
def test_store_after_deletion_equals_one_without_the_traces(with_stores, tmp_path):
    async def scenario(store, expected):
        await fill(store, {1: "ann", 2: MARKER, 3: "bob", 4: MARKER})
        await fill(expected, {1: "ann", 3: "bob"})
        aggregate(store)
        ids = list(map(trace_id, range(1, 5)))
        assert MARKER in repr(await results(store, ids))

        deletion = await deletion_of(store)
        await run_deletion(store, tmp_path, deletion)

        assert list(deletion.traces) == [trace_id(2), trace_id(4)]
        aggregate(expected)
        assert await results(store, ids) == await results(expected, ids)
        if not isinstance(store, DurableStore):
            *tables, mutations = clickhouse_rows(store)
            assert MARKER not in repr(tables) + mutations
            gauges = f"SELECT Value FROM {store._schema.table('otel_metrics_gauge')}"
            assert store._client.rows(gauges) == [(5.0,)]
            assert trace_id(2).hex() not in repr(tables)
            # Spans, trace times, links, logs, exemplars and the slowest span.
            assert sum(trace_id(3).hex() in rows for rows in tables) >= 5

    with_stores(scenario, 2)


@on("durable", "clickhouse")
def test_log_deletion_removes_exactly_the_previewed_records(with_stores, tmp_path):
    def records(*texts):
        return log_request(*(text_record(text, T0_NS) for text in texts))

    async def scenario(store):
        write, query = store.log_writer.write_protobuf, LogQuery(words=(MARKER,))
        await write(records(f"a {MARKER}", f"a {MARKER}", "other", f"b {MARKER}"))
        matches = await store.eraser.find_logs(query, 100)
        assert len((await store.eraser.find_logs(query, 1)).counts) == 1
        await write(records(f"later {MARKER}"))

        await run_deletion(store, tmp_path, Deletion(logs=KeySet(matches.counts)))

        assert sorted(matches.counts.values()) == [1, 2]
        assert len(matches.sample) == 3
        page = await store.logs.find(LogQuery())
        bodies = sorted(log.record.body for log in page.logs)
        assert bodies == [f"later {MARKER}", "other"]

    with_stores(scenario)


def with_value(place, value, key="k"):
    """Return a request with one record, named `place`, that has `value` there."""
    parts = {name: {} for name in ("record", "resource", "scope")}
    parts[place.partition(" ")[0]]["attributes"] = [{"key": key, "value": value}]
    record = {"timeUnixNano": T0_NS, "body": {"stringValue": place}} | parts["record"]
    scope = {"scope": parts["scope"], "logRecords": [record]}
    group = {"resource": parts["resource"], "scopeLogs": [scope]}
    return logs_from_json(json.dumps({"resourceLogs": [group]}).encode(), observed_ns=0)


@on("durable", "clickhouse")
@pytest.mark.parametrize("word", ["Zoë&co@example.com", "Ann Lee", "4711"])
def test_deletion_by_word_covers_attributes_of_stored_and_late_records(
    with_stores, word
):
    text = {"stringValue": f"to {word.upper()}!"}
    in_array = {"arrayValue": {"values": [text]}}
    nested = {"kvlistValue": {"values": [{"key": "to", "value": in_array}]}}
    other = {"stringValue": "other"}
    in_url = {"stringValue": f"/u?to={quote_plus(word.upper())}"}
    matching = [
        *(with_value(place, in_url) for place in ("record", "resource", "scope")),
        log_request(text_record(f"GET /u?to={quote_plus(word)}", T0_NS)),
        log_request(text_record(f"GET /?next={quote(quote_plus(word))}", T0_NS)),
        log_request(text_record(json.dumps({"url": quote(word, "@")}), T0_NS)),
        *(with_value(place, text) for place in ("record", "resource", "scope")),
        with_value("record nested", nested),
        with_value("resource nested", nested),
        with_value("record JSON", {"stringValue": json.dumps({"to": word})}),
        with_value("record key", other, f"quota.{word}"),
        with_value("record scalar", {"intValue": word} if word.isdigit() else text),
    ]
    kept = [with_value("record kept", other), with_value("resource kept", other, word)]
    body = b"".join(matching + kept)
    query = LogQuery(words=(word,), searches_attributes=True)

    async def scenario(store):
        await store.log_writer.write_protobuf(body)
        deletion = Deletion(
            logs=KeySet((await store.eraser.find_logs(query, 99)).counts)
        )
        await store.eraser.locate(deletion)
        await store.eraser.erase(deletion)

        logs = (await store.logs.find(LogQuery())).logs
        assert sorted(log.record.body for log in logs) == [
            "record kept",
            "resource kept",
        ]

    with_stores(scenario)
    late, _ = without_matches(body, [query])
    assert [each.body for each in decode_entries(late)] == [
        "record kept",
        "resource kept",
    ]


@pytest.mark.parametrize(
    "narrowed",
    [
        {"end_ns": T0_NS - 1},
        {"service": "other"},
        {"logger": "other"},
        {"severity_min": 17},
        {"trace_id": trace_id(1)},
        {"excluded_words": ("hello",)},
    ],
)
def test_late_record_outside_the_filters_of_a_deletion_is_kept(narrowed):
    body = log_request(text_record(f"hello {MARKER}", T0_NS))

    assert without_matches(body, [LogQuery(words=(MARKER,))])[1] == 1
    assert without_matches(body, [LogQuery(words=(MARKER,), **narrowed)]) == (body, 0)


@on("durable", "clickhouse")
def test_find_metrics_names_those_with_the_words(with_stores):
    async def scenario(store):
        assert await store.eraser.find_metrics([MARKER], 9, 60) == []
        plain, marked = point(None, 1, 1.0), point(None, 1, 1.0, {"user": MARKER})
        for request in (
            metric_request("gauge", [plain], name="other"),
            metric_request("counter", [marked], name="point"),
            metric_request("gauge", [plain], name="resource", resource={"a": MARKER}),
            exemplars_of({1: MARKER}),
        ):
            await store.metrics.write_protobuf(request)

        names = await store.eraser.find_metrics([MARKER.upper()], 9, 60)
        assert names == ["m", "point", "resource"]

    with_stores(scenario)


@on("durable", "clickhouse")
def test_erase_counts_each_removed_log_record_once(with_stores):
    async def scenario(store):
        traced = (text_record(text, T0_NS, trace_id=trace_id(1)) for text in "ab")
        others = (text_record(text, T0_NS) for text in ("a", "a", "a kept"))
        await store.log_writer.write_protobuf(log_request(*traced, *others))
        query = LogQuery(words=("a",), excluded_words=("kept",))
        matches = await store.eraser.find_logs(query, 100)
        deletion = Deletion(KeySet([trace_id(1)]), KeySet(matches.counts))
        await store.eraser.locate(deletion)

        assert [await store.eraser.erase(deletion) for _ in "12"] == [4, 0]

    with_stores(scenario)


@on(slow=["durable", "clickhouse"])
def test_deletion_exceeds_search_limits_and_time_ranges(with_stores, tmp_path):
    async def scenario(store):
        day_ms = 86_400_000
        spans = [
            span(n, 1, "keep" if n % 4 == 0 else "drop", start_ms=n % 3 * 400 * day_ms)
            for n in range(1, 8_001)
        ]
        await store.write(batch(of_service("web", *spans)))

        deletion = await deletion_of(store, '{ name = "drop" }')
        await run_deletion(store, tmp_path, deletion)

        assert len(deletion.traces) == 6_000
        remaining = await store.reader.all_trace_ids(TraceQuery(), 10**6)
        assert sorted(remaining) == [trace_id(n) for n in range(4, 8_001, 4)]

    with_stores(scenario)


@on(slow=["durable", "clickhouse"])
def test_deletion_from_the_shop_leaves_other_data_unchanged(with_stores, tmp_path):
    async def scenario(store):
        await store.write_protobuf(b"".join(part.payload for part in shop_batches()))
        await store.log_writer.write_protobuf(b"".join(shop_logs()))
        await store.metrics.write_protobuf(b"".join(shop_metrics()))
        aggregate(store)
        everything = TraceQuery(limit=10**4)
        traces = await store.reader.find_traces(everything)
        logs = (await store.logs.find(LogQuery(limit=10**5))).logs

        deletion = await deletion_of(store, "{ } >> { status = error }")
        await run_deletion(store, tmp_path, deletion)

        kept = [trace for trace in traces if trace.trace_id not in deletion.traces]
        assert 0 < len(kept) == len(traces) - len(deletion.traces) < len(traces)
        assert list(await store.reader.find_traces(everything)) == kept
        kept_logs = [log for log in logs if log.record.trace_id not in deletion.traces]
        assert 0 < len(kept_logs) < len(logs)
        assert list((await store.logs.find(LogQuery(limit=10**5))).logs) == kept_logs
        metrics = await store.reader.operation_metrics(MetricsQuery())
        counted = sum(row.durations.span_count for row in metrics)
        assert counted == sum(len(trace.spans) for trace in kept)

    with_stores(scenario)
