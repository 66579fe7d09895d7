"""The size limits of a memtable."""

from dataclasses import replace

import pytest

from kit.stack.metrics import metric_request, point
from kit.stack.spans import batch, of_service, span
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import Event
from zerostate.stack.store.segments.write import memtable
from zerostate.stack.store.segments.write.compaction_policy import mergeable
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.signal import DATA_POINTS


@pytest.mark.parametrize(
    ("events", "is_full"),
    [((Event(0, "x" * 2_000),), False), ((Event(0, ""),) * 1_000, True)],
)
def test_memtable_is_full_when_offsets_outgrow_requests(monkeypatch, events, is_full):
    monkeypatch.setattr(memtable, "_MIN_MEMORY_LIMIT_BYTES", 13_000)
    bodies, table = (
        [batch(of_service("a", span(1, 1, events=events))).payload],
        Memtable(),
    )
    table.decode(bodies)
    table.publish(bodies, range(1, 2))

    assert table.body_bytes < 3_000
    assert table.is_full(StoreBounds(generation_bytes=3_000)) is is_full


def test_deferred_requests_are_visible_in_order():
    bodies = [
        batch(of_service("a", span(n, n, start_ms=9 - n))).payload for n in (1, 2, 3)
    ]
    deferring, decoding = Memtable(), Memtable()
    for number, body in enumerate(bodies):
        logged = range(number, number + 1)
        for table in (deferring, decoding):
            if table is deferring and number != 1:
                table.publish_valid(body, logged, 1)
            else:
                table.decode([body])
                table.publish([body], logged)

    for name in ("span_count", "body_bytes", "logged", "first_start_ns"):
        assert getattr(deferring, name) == getattr(decoding, name)
    assert deferring.to_segment().table == decoding.to_segment().table


def _publish_point(table, number, count=1):
    resource = {"service.name": f"service-{number % 3}"}
    points = [point(None, number + n, number) for n in range(count)]
    bodies = [metric_request("gauge", points, resource=resource)]
    table.decode(bodies)
    table.publish(bodies, range(number, number + 1))


def test_small_metric_requests_are_joined_and_each_point_is_read_once():
    table = Memtable(DATA_POINTS)
    for number in range(70):
        _publish_point(table, number)
        if number in (2, 36, 69):
            values = [v for s in table.segments() for v in s.table["value"].to_pylist()]
            assert sorted(values) == list(range(number + 1))

    assert len(table.published) == 10
    rows = table.to_segment().table.sort_by("value")
    assert rows["service"].to_pylist() == [f"service-{n % 3}" for n in range(70)]


@pytest.mark.parametrize("is_read", [False, True])
def test_overhead_of_separate_metric_requests_fills_the_memtable(monkeypatch, is_read):
    monkeypatch.setattr(memtable, "_MIN_MEMORY_LIMIT_BYTES", 0)
    table = Memtable(DATA_POINTS)
    for number in range(16):
        _publish_point(table, number, count=40)
        if is_read:
            table.segments()

    assert table.is_full(StoreBounds(generation_bytes=500_000)) is is_read


@pytest.mark.parametrize(("span_count", "sizes"), [(100, [2, 2]), (10_000, [4])])
def test_compaction_of_long_records_has_the_limit_of_a_memtable(span_count, sizes):
    table = Memtable(DATA_POINTS)
    _publish_point(table, 1)
    segment = replace(table.to_segment(), span_count=span_count, request_bytes=7 << 20)

    groups = mergeable([replace(segment, number=n) for n in range(4)], StoreBounds())

    assert list(map(len, groups)) == sizes
