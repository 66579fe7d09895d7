"""The size limits of a memtable, and the memory that it releases."""

import weakref
from dataclasses import replace

import pytest

from kit.stack.logs import log_request, text_record
from kit.stack.metrics import metric_request, point
from kit.stack.spans import batch, of_service, span
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import Event
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.otlp.decode_cache import PredecodedRequest
from zerostate.stack.store.segments.write import memtable
from zerostate.stack.store.segments.write.compaction_policy import mergeable
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.signal import DATA_POINTS, LOG_RECORDS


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


def _request(*spans):
    return batch(of_service("a", *spans)).payload


def _publish_and_read(table, body):
    """Return a weak reference to the buffer of the decoded request."""
    table.decode([body])
    buffer = weakref.ref(table.staged[0].data)
    table.publish([body], range(1, 2))
    table.segments()
    return buffer


@pytest.mark.parametrize(
    ("durations_ms", "is_released"),
    [((1, 1, 1), True), ((1, 1), False), ((1, 1, 0), False)],
)
def test_requests_of_a_large_table_are_released_unless_a_span_is_unfinished(
    monkeypatch, durations_ms, is_released
):
    monkeypatch.setattr(memtable, "_MAX_MERGED_SPANS", 2)
    spans = (span(1, n, duration_ms=ms) for n, ms in enumerate(durations_ms, 1))
    table = Memtable()

    buffer = _publish_and_read(table, _request(*spans))

    assert (buffer() is None) is is_released
    assert len(table.published[0].starts()) == len(durations_ms)


def test_late_copy_is_merged_with_a_compressed_request(monkeypatch):
    monkeypatch.setattr(memtable, "_MAX_MERGED_SPANS", 0)
    bodies = [_request(span(1, number)) for number in (1, 2, 3)]
    first, second, third = (decode_requests([body])[0][0] for body in bodies)
    # As in a pipeline, the buffer has padding between the requests.
    joined = Columns.join([first, Columns.join([second, third])])
    table = Memtable()

    _publish_and_read(table, PredecodedRequest.of(b"".join(bodies), joined))
    _publish_and_read(table, _request(span(1, 2, events=(Event(1, "late"),))))

    rows = table.to_segment().table.sort_by("span_id")
    assert list(map(len, rows["events"].to_pylist())) == [0, 1, 0]


@pytest.mark.parametrize(("table_count", "column_count"), [(2, 64), (3, 32)])
def test_seal_converts_tables_again_only_if_they_have_too_many_columns(
    monkeypatch, table_count, column_count
):
    monkeypatch.setattr(memtable, "_MAX_MERGED_SPANS", 0)
    table = Memtable()
    for number in range(1, table_count + 1):
        attributes = tuple((f"key.{number}.{n}", n) for n in range(32))
        _publish_and_read(table, _request(span(1, number, attributes=attributes)))

    segment = table.to_segment()

    assert segment.span_count == table_count
    assert len(segment.labels.columns.values) == column_count


def test_small_log_requests_are_joined_and_survive_compression(monkeypatch):
    monkeypatch.setattr(memtable, "_MAX_MERGED_SPANS", 0)
    table = Memtable(LOG_RECORDS)
    for number in range(33):
        bodies = [log_request(text_record(f"record {number}"))]
        table.decode(bodies)
        table.publish(bodies, range(number, number + 1))

    [segment] = table.segments()

    assert len(table.published) == 3
    assert segment.table["body"].to_pylist() == [f"record {n}" for n in range(33)]
    assert LOG_RECORDS.segment(table.columns()).table == segment.table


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
