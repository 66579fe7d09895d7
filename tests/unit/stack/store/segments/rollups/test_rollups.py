"""Rollups stay correct through sealing, compaction, retention and migration."""

import sqlite3

import pytest

from kit.stack.spans import batch, of_service, span
from kit.stack.stores import FOUR_SPAN_SEGMENTS, with_store, write
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import SpanKind, encode_protobuf
from zerostate.stack.store import MetricsQuery
from zerostate.stack.store.aggregates.span_metrics import (
    OTHER_OPERATIONS,
    bucket_lower_bound_ns,
    bucket_of,
)
from zerostate.stack.store.segments.rollups.rollup import Rollup
from zerostate.stack.store.segments.write import service_graph_finalise
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.testing import FakeClock


async def span_total(store):
    """Return the total span count according to the rollups."""
    metrics = await store.reader.operation_metrics(MetricsQuery())
    return sum(row.durations.span_count for row in metrics)


def segments_with_rollup(path):
    """Return the numbers of the segments that have a rollup."""
    with sqlite3.connect(path / "catalog.db") as catalog:
        return [number for (number,) in catalog.execute("select segment from rollup")]


def test_rollups_are_merged_and_expire_with_their_segments(tmp_path):
    async def work(store):
        await write(*range(1, 10))(store)
        await store.tidy()
        return await span_total(store)

    assert with_store(tmp_path, work, FOUR_SPAN_SEGMENTS) == 9
    assert len(segments_with_rollup(tmp_path)) == 2

    async def merge(store):
        await store.tidy()
        return await span_total(store)

    assert with_store(tmp_path, merge) == 9
    [merged] = segments_with_rollup(tmp_path)

    one_segment = StoreBounds(generation_spans=4, max_spans=1)

    async def fill(store):
        await write(*range(10, 18))(store)
        await store.tidy()

    with_store(tmp_path, fill, one_segment)
    assert merged not in segments_with_rollup(tmp_path)


@pytest.mark.parametrize(
    "downgrade",
    [
        "drop table rollup; drop table calls; pragma user_version=2",
        "update rollup set whole=x'00', minutes=x'00'; pragma user_version=3",
    ],
)
def test_rollups_are_backfilled_for_older_formats(tmp_path, downgrade):
    with_store(tmp_path, write(*range(1, 10)), FOUR_SPAN_SEGMENTS)
    before = segments_with_rollup(tmp_path)
    with sqlite3.connect(tmp_path / "catalog.db") as catalog:
        catalog.executescript(downgrade)

    assert with_store(tmp_path, span_total) == 9
    assert sorted(segments_with_rollup(tmp_path)) == sorted(before)


def test_rare_operations_are_collapsed_above_cardinality_limit():
    memtable = Memtable()
    names = [f"order {number}" for number in range(1100)] + ["order"] * 20
    spans = [span(1, number, name) for number, name in enumerate(names, start=1)]
    memtable.decode([encode_protobuf([of_service("a", *spans)])])
    memtable.publish([b""], range(1))

    rows = Rollup.of_spans(memtable.to_segment().table).metrics()

    assert {row.operation: row.durations.span_count for row in rows} == {
        "order": 20,
        OTHER_OPERATIONS: 1100,
    }


@pytest.mark.parametrize(
    ("names", "collapsed"),
    [
        ({"a": 2, "b": 1100}, {"b"}),
        ({"a": 700, "b": 600, "c": 1}, {"a"}),
        ({"a": 1100, "b": 1200, "c": 3}, {"a", "b"}),
        ({"a": 500, "b": 500}, set()),
    ],
)
def test_cardinality_limit_affects_only_largest_services(names, collapsed):
    memtable = Memtable()
    services = [
        of_service(service, *(span(trace, n, f"name {n}") for n in range(1, count + 1)))
        for trace, (service, count) in enumerate(names.items(), start=1)
    ]
    memtable.decode([encode_protobuf(services)])
    memtable.publish([b""], range(1))

    rows = list(Rollup.of_spans(memtable.to_segment().table).metrics())

    others = [row for row in rows if row.operation == OTHER_OPERATIONS]
    assert {row.service for row in others} == collapsed
    assert sum(row.durations.span_count for row in rows) == sum(names.values())


@pytest.mark.parametrize("duration_ns", [1, 2, 3, 999, 10**6, 2**40 - 1, 2**53 - 1])
def test_bucket_midpoint_is_within_1_percent(duration_ns):
    bucket = bucket_of(duration_ns)

    assert (
        bucket_lower_bound_ns(bucket) <= duration_ns < bucket_lower_bound_ns(bucket + 1)
    )
    assert bucket_lower_bound_ns(bucket + 0.5) == pytest.approx(duration_ns, rel=0.01)


def test_cross_segment_call_ends_are_finalised_and_deleted(tmp_path):
    """The two ends of each call are in different segments, which are later compacted."""
    clock = FakeClock()
    client, server = {"kind": SpanKind.CLIENT}, {"kind": SpanKind.SERVER}
    peer = (("peer.service", "bank"),)
    batches = [
        of_service("web", *(span(n, 1, **client) for n in range(1, 4)), span(9, 1)),
        of_service("shop", *(span(n, 2, parent=1, **server) for n in (1, 2, 5, 9))),
        of_service("web", span(4, 1, attributes=peer, **client), span(5, 1, **client)),
        of_service("shop", span(3, 2, parent=1, **server), span(6, 1)),
    ]

    async def calls(store):
        rows = await store.reader.call_metrics(MetricsQuery())
        return [(edge.server, edge.client_durations.span_count) for edge in rows]

    async def work(store):
        for resource_spans in batches:
            await store.write(batch(resource_spans))
            await store.tidy()
        assert await calls(store) == [("bank", 1), ("shop", 5)]
        for _ in range(12):
            clock.advance(1800)
            await store.tidy()
            assert await calls(store) == [("bank", 1), ("shop", 5)]

    with_store(tmp_path, work, FOUR_SPAN_SEGMENTS, clock)

    with sqlite3.connect(tmp_path / "catalog.db") as catalog:
        assert catalog.execute("select sum(length(ends)) from calls").fetchone() == (0,)

    async def merge(store):
        await store.tidy()
        assert await calls(store) == [("bank", 1), ("shop", 5)]
        return store.counters.segments

    assert with_store(tmp_path, merge, clock=clock) == 1


def test_pending_call_ends_are_bounded_at_high_ingest_rate(tmp_path, monkeypatch):
    """Each segment serves the calls of the previous one, all within the pairing window."""
    monkeypatch.setattr(service_graph_finalise, "_MAX_WINDOW_BYTES", 1)
    clock = FakeClock()
    client = {"kind": SpanKind.CLIENT}
    server = {"kind": SpanKind.SERVER, "parent": 1}

    async def work(store):
        for n in range(2, 26, 2):
            sent = of_service("web", *(span(t, 1, **client) for t in (n + 2, n + 3)))
            served = of_service("shop", *(span(t, 2, **server) for t in (n, n + 1)))
            await store.write(batch(sent, served))
            await store.tidy()
            clock.advance(1)
        rows = await store.reader.call_metrics(MetricsQuery())
        return [(edge.server, edge.client_durations.span_count) for edge in rows]

    edges = with_store(tmp_path, work, FOUR_SPAN_SEGMENTS, clock)

    assert edges == [("shop", 22)]
    with sqlite3.connect(tmp_path / "catalog.db") as catalog:
        query = "select count(*), sum(length(ends) > 0) from calls"
        assert catalog.execute(query).fetchone() == (11, 2)
