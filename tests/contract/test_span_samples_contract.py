"""The change feed and the stratified samples of every backend."""

import asyncio
import random
from collections import Counter
from dataclasses import replace
from functools import cache
from math import inf

import numpy as np
import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.partial_traces import KEPT, PARTIAL, with_state
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store import DurableStore
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities import window_sample
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.units import NS_PER_S

_MINUTE = T0_NS // MINUTE_NS
_HUGE = 2**128 - 1


def _requests(service, count, name="GET /", *, start_ms=0, queries=0, **options):
    """Return traces that start within 9 s; `name` is formatted with their number."""
    rng, spans = random.Random(f"{service} {name} {start_ms}"), []
    for number in range(count):
        trace, at_ms = rng.getrandbits(128), start_ms + rng.randrange(9_000)
        root = {"start_ms": at_ms, "kind": SpanKind.SERVER} | options
        spans.append(span(trace, 1, name.format(number), **root))
        spans += (
            span(trace, 2 + each, "query", parent=1, start_ms=at_ms + 300)
            for each in range(queries)
        )
    return of_service(service, *spans)


@cache
def _busy():
    """Return two busy steps and a quiet one."""
    return [
        batch(
            _requests("busy", 3_000, queries=2, duration_ms=2_000),
            _requests("busy", 12, "GET /rare", queries=2),
            _requests("busy", 100, "POST /fails", queries=1, error=True),
            _requests("quiet", 15, queries=3, links=((7, 8),)),
        ),
        batch(
            _requests("ids", 3_000, "GET /users/{}", start_ms=10_000),
            _requests("ids", 9, "GET /health", start_ms=10_000),
            _requests("names", 6_000, "GET /user-{}", start_ms=10_000, links=((7, 9),)),
            _requests("busy", 50, start_ms=20_000, queries=1),
        ),
    ]


def _window(first_s, end_s):
    def read(reader):
        first_ns, end_ns = T0_NS + first_s * NS_PER_S, T0_NS + end_s * NS_PER_S
        return reader.samples.of_window(first_ns, end_ns - 1)

    return read


def _reference(batches, query):
    async def run():
        store = MemoryStore()
        for each in batches:
            await store.write(each)
        return await query(store.reader)

    return asyncio.run(run())


def _contents(spans):
    rows = [
        (
            (partition, is_partial, message_id),
            *numbers,
            spans.shapes[shape],
            spans.origins[origin],
            (failed, has_error_status),
        )
        for *numbers, shape, origin, failed, has_error_status, partition, is_partial, message_id in spans.rows.tolist()
    ]
    return sorted(rows), sorted(spans.links.tolist())


@cache
def _expected_of_busy(*times_s):
    return _contents(_reference(_busy(), _window(*times_s)))


def _totals(spans):
    """Return the number of rows and their weight, by service and name."""
    counts, weights = Counter(), Counter()
    for *_, weight, shape, origin, _ in _contents(spans)[0]:
        counts[origin.service, shape.name] += 1
        weights[origin.service, shape.name] += weight
    return counts, weights


def test_of_window_of_an_empty_range_has_no_spans(query_store):
    stored = [batch(of_service("api", span(1, 1), span(1, 2, start_ms=50_000)))]

    assert len(query_store(stored, _window(10, 20)).rows) == 0


def test_of_window_marks_the_spans_of_partial_traces(query_store):
    states = ["", KEPT, PARTIAL, "zerostate=partial ,a=b", "a_zerostate=partial"]
    spans = (
        with_state(span(number, 1, start_ms=number), state)
        for number, state in enumerate(states, 1)
    )

    rows = query_store([batch(of_service("api", *spans))], _window(0, 10)).rows

    assert rows["is_partial"].tolist() == [False, False, True, True, False]


def test_of_window_includes_earlier_spans_that_reach_into_it(query_store):
    times_ms = {
        "too early": (-300_001, 400_000),
        "earliest": (-300_000, 300_000),
        "ended": (-5_000, 4_999),
        "first": (0, -5),
        "last": (9_999, 60_000),
        "later": (10_000, 1),
    }
    spans = (
        span(1, number, name, start_ms=start_ms, duration_ms=duration_ms)
        for number, (name, (start_ms, duration_ms)) in enumerate(times_ms.items(), 1)
    )

    found = query_store([batch(of_service("api", *spans))], _window(0, 10))

    names = [found.shapes[at].name for at in found.rows["shape"]]
    assert names == ["earliest", "first", "last"]


def test_of_window_reads_a_step_at_the_limit_completely(query_store):
    stored = [batch(_requests("api", 2_500, queries=1))]

    found = query_store(stored, _window(0, 10))

    assert found.rows["weight"].tolist() == [1] * window_sample.STEP_SPANS


@pytest.mark.parametrize("times_s", [(0, 30), (10, 20), (3, 17)])
def test_of_window_equals_the_reference(backend, query_shared_store, times_s):
    if backend[0] == "memory":
        pytest.skip("the memory store is the reference")

    found = query_shared_store(_busy(), _window(*times_s))

    assert _contents(found) == _expected_of_busy(*times_s)
    assert found.rows["weight"].max() > 1


def test_of_window_samples_only_frequent_strata(query_shared_store):
    found = query_shared_store(_busy(), _window(0, 30))

    counts, weights = _totals(found)
    complete = {
        ("busy", "GET /rare"): 12,
        ("busy", "POST /fails"): 100,
        ("quiet", "GET /"): 15,
        ("quiet", "query"): 45,
        ("ids", "GET /health"): 9,
    }
    assert {key: counts[key] for key in complete} == complete
    assert {key: weights[key] for key in complete} == complete
    assert weights["busy", "GET /"] == pytest.approx(3_050, rel=0.1)
    assert weights.total() == pytest.approx(18_405, rel=0.05)
    steps = np.bincount((found.rows["start_s"] - T0_NS / NS_PER_S).astype(int) // 10)
    assert all(2_400 < size < 5_200 for size in steps[:2])
    assert steps[2] == 100


def test_of_window_gives_earlier_parents_the_weight_of_their_children(query_store):
    rng = random.Random(1)
    spans = [
        span(trace, number, parent=number - 1, start_ms=start_ms, duration_ms=20_000)
        for trace in (rng.getrandbits(128) for _ in range(2_000))
        for number, start_ms in enumerate((-15_000, 0, 1, 2), 1)
    ]

    found = query_store([batch(of_service("api", *spans))], _window(0, 10))

    assert set(found.rows["weight"]) == {2}
    assert (found.parents == np.arange(len(found.rows))).sum() * 4 == len(found.rows)


@cache
def _huge_trace_beside(others):
    """Return the batches, their reference sample, and the counts of the others alone."""
    rows = [
        span(_HUGE, number, "row", parent=9**9, start_ms=number, error=number % 9 == 0)
        for number in range(1, 12_000)
    ]
    calls = [
        span(_HUGE, number, "call", parent=1, kind=SpanKind.SERVER)
        for number in range(20_000, 20_600)
    ]
    job = batch(of_service("job", *rows, *calls, span(_HUGE, 9**9, "import")))
    shop = batch(_requests("shop", others, start_ms=10_000))
    expected = _contents(_reference([job, shop], _window(0, 20)))
    return [job, shop], expected, _totals(_reference([shop], _window(0, 20)))[0]


@pytest.mark.parametrize("others", [4_000, 6_000])
def test_of_window_cuts_a_huge_trace_and_leaves_the_others_alone(query_store, others):
    stored, expected, alone = _huge_trace_beside(others)

    found = query_store(stored, _window(0, 20))

    counts, weights = _totals(found)
    # The second step has 2,000 spans of the job, which are all kept.
    kept = {("job", "import"): 1, ("job", "call"): 499, ("job", "row"): 500 + 2_000}
    assert counts == alone + Counter(kept)
    assert {key: weights[key] for key in kept} == kept
    assert _contents(found) == expected


def test_range_has_the_traces_of_the_first_buckets(query_store):
    starts_ms = {1: 0, 255: 1, 256: 1, 2**16 + 2: 2, 3: 3}
    spans = [span(number, 1, start_ms=at) for number, at in starts_ms.items()]

    found = query_store(
        [batch(of_service("api", *spans))],
        lambda reader: reader.samples.of_range(T0_NS + 10**6, T0_NS + 2 * 10**6, 256),
    )

    assert sorted(found.rows["trace_low"].tolist()) == [255, 2**16 + 2]


def test_reads_pass_the_status_of_every_span(query_store, monkeypatch):
    def status_as_name(sent):
        name, kind, attributes, *_ = sent
        keys = "http.response.status_code", "rpc.grpc.status_code"
        return Shape(" ".join(str(attributes.get(k)) for k in keys), kind, name, "", "")

    async def read(reader):
        samples = reader.samples
        return [
            await _window(0, 10)(reader),
            await samples.of_range(T0_NS, T0_NS, 2**16),
            await samples.of_traces([trace_id(1)]),
        ]

    monkeypatch.setattr(Shape, "of_facts", status_as_name)
    statuses = ("http.response.status_code", 404), ("rpc.grpc.status_code", 5)
    served = span(1, 1, "GET /patched", kind=SpanKind.SERVER, attributes=statuses)

    found = query_store([batch(of_service("api", served))], read)

    assert [each.shapes[0].name for each in found] == ["404 5"] * 3


@pytest.mark.parametrize("total_bytes", [10**12, 0], ids=["cached", "no spare memory"])
def test_of_window_is_independent_of_segments_and_caches(
    tmp_path, monkeypatch, total_bytes
):
    monkeypatch.setattr(MEMORY, "total_bytes", total_bytes)
    spans = [
        replace(group, scope_spans=(replace(scope, spans=scope.spans[at::7]),))
        for at in range(7)
        for each in reversed(_busy())
        for group in each.resource_spans
        for scope in group.scope_spans
    ]

    async def run():
        store = DurableStore.open(tmp_path, StoreBounds(generation_spans=4_000))
        try:
            for each in spans:
                await store.write(batch(each))
            return [await _window(0, 30)(store.reader) for _ in range(2)]
        finally:
            await store.aclose()

    assert list(map(_contents, asyncio.run(run()))) == [_expected_of_busy(0, 30)] * 2


def test_of_window_decodes_a_file_with_long_spans_once(tmp_path, monkeypatch):
    spans = (span(n, 1, duration_ms=n * 10_000) for n in range(1, 6))
    read, files = SegmentFiles.read, []

    def recorded(self, segment):
        files.append(segment.number)
        return read(self, segment)

    async def run():
        store = DurableStore.open(tmp_path)
        try:
            await store.write(batch(of_service("api", *spans)))
            await store._spans.flush()
            store._recent.shrink(0)
            monkeypatch.setattr(SegmentFiles, "read", recorded)
            found = [
                await _window(at, at + 10)(store.reader) for at in (20, 30, 50, 10)
            ]
            return [len(each.rows) for each in found]
        finally:
            await store.aclose()

    assert asyncio.run(run()) == [4, 3, 1, 5]
    # The last window is earlier than those for which spans were cached.
    assert len(files) == 2


def test_reads_pass_the_exception_of_a_span(query_store, monkeypatch):
    def exception_as_name(sent):
        name, kind, attributes, *_ = sent
        return Shape(attributes.get("event.exception.type"), kind, name, "", "")

    monkeypatch.setattr(Shape, "of_facts", exception_as_name)
    thrown = Event(name="exception", attributes=(("exception.type", "KeyError"),))
    served = span(1, 1, "GET /thrown", kind=SpanKind.SERVER, events=(thrown,))

    found = query_store([batch(of_service("api", served))], _window(0, 10))

    assert found.shapes[0].name == "KeyError"


def test_clickhouse_reads_an_attribute_that_is_not_utf8(clickhouse_addresses):
    from zerostate.stack.store.clickhouse.store import ClickHouseStore

    async def read():
        store = ClickHouseStore.open(clickhouse_addresses(), keep_s=inf)
        try:
            store._client.run(
                f"INSERT INTO {store._schema.table('otel_traces')}"  # our own names
                " (Timestamp, TraceId, SpanId, SpanKind, SpanAttributes) VALUES"
                f" ({T0_NS // NS_PER_S}, '{trace_id(1).hex()}', '{1:016x}', 'Client',"
                " map('server.address', 'db\\xff'))"
            )
            return await store.reader.samples.of_traces([trace_id(1)])
        finally:
            await store.aclose()

    assert len(asyncio.run(read()).rows) == 1


def test_of_window_reads_attributes_without_a_column(query_store):
    frequent = tuple((f"key{number}", number) for number in range(40))
    statements = 'SELECT "a" FROM b', "SELECT c FROM d", ""
    calls = [
        (
            *frequent,
            ("db.system.name", "postgresql"),
            ("db.query.text", text),
            ("server.address", "db"),
            ("server.port", 3306),
        )
        for text in statements
    ]
    spans = (
        span(1, number, kind=SpanKind.CLIENT, attributes=attributes)
        for number, attributes in enumerate([frequent, *calls, ()], 1)
    )
    stored = [batch(of_service("api", *spans))]

    found = query_store(stored, _window(0, 10))

    assert _contents(found) == _contents(_reference(stored, _window(0, 10)))
    assert {each.text for each in found.shapes} >= set(statements[:2])


@pytest.mark.parametrize("keys", [2, 22], ids=["joined", "too many columns"])
def test_seal_after_reads_stores_the_same_spans(tmp_path, keys):
    def part(number, count):
        attributes = tuple((f"{number}.{key}", "value") for key in range(keys))
        spans = (
            span(1, number * 100 + at, attributes=attributes) for at in range(count)
        )
        return batch(of_service(f"service {number}", *spans))

    async def stored(reader):
        # Segments do not preserve the order of attributes.
        return [
            (replace(row.span, attributes=sorted(row.span.attributes)), row.origin)
            for row in (await reader.trace(trace_id(1))).spans
        ]

    async def run():
        store = DurableStore.open(tmp_path)
        try:
            for each in parts:
                await _window(0, 10)(store.reader)
                await store.write(each)
            await store._spans.flush()
            [segment] = store._spans.segment_set.current.segments
            assert len(segment.labels.columns.values) == min(3 * keys, 32)
            return await stored(store.reader)
        finally:
            await store.aclose()

    parts = [part(1, 9), part(2, 4), part(3, 2)]
    assert asyncio.run(run()) == _reference(parts, stored)


def _in_minutes(trace, *minutes, trace_state=""):
    spans = (
        replace(span(trace, number, start_ms=at * 60_000), trace_state=trace_state)
        for number, at in enumerate(minutes, 1)
    )
    return batch(of_service(f"service {trace}", *spans))


async def _counts(samples):
    return {at - _MINUTE: n for at, n in (await samples.minute_counts()).items()}


def test_minute_counts_follow_every_write(backend, tmp_path):
    async def run():
        async with backend[1](tmp_path / "data") as (writer, reader):
            samples = reader.samples
            assert await _counts(samples) == {}
            await writer.write(_in_minutes(1, 0, 0, 2))
            assert await _counts(samples) == {0: 2, 2: 1}
            await writer.write(_in_minutes(2, -9_000, 2, trace_state="ot=th:8"))
            assert await _counts(samples) == {-9_000: 1, 0: 2, 2: 2}
            assert await samples.minute_counts() is await samples.minute_counts()

    asyncio.run(run())


def test_minute_counts_fall_after_a_deletion(with_store):
    async def scenario(store):
        await store.write(_in_minutes(1, 0, 1))
        await store.write(_in_minutes(2, 1, 2))
        assert await _counts(store.reader.samples) == {0: 1, 1: 2, 2: 1}
        deletion = Deletion(KeySet([trace_id(1)]))
        minutes = await store.eraser.locate(deletion)
        await store.eraser.erase(replace(deletion, minutes=minutes))
        assert await _counts(store.reader.samples) == {1: 1, 2: 1}

    with_store(scenario)


@pytest.mark.parametrize("trace_state", ["", "ot=th:8"])
def test_minute_counts_survive_seals_compaction_and_restarts(tmp_path, trace_state):
    async def run():
        store = DurableStore.open(tmp_path)
        try:
            for trace in range(1, 13):
                minutes = (0, 0, 3) if trace % 2 else (1,)
                await store.write(_in_minutes(trace, *minutes, trace_state=trace_state))
                counts = await store.reader.samples.minute_counts()
                await store._spans.flush()
                assert await store.reader.samples.minute_counts() is counts
            await store.tidy()
            assert store.counters.segments < 12
            assert await store.reader.samples.minute_counts() is counts
        finally:
            await store.aclose()
        store = DurableStore.open(tmp_path)
        try:
            return await _counts(store.reader.samples)
        finally:
            await store.aclose()

    assert asyncio.run(run()) == {0: 12, 1: 6, 3: 6}


def test_clickhouse_counts_only_changed_minutes_until_spans_expire(
    clickhouse_addresses, monkeypatch
):
    from zerostate.stack.store.clickhouse import span_samples
    from zerostate.stack.store.clickhouse.store import ClickHouseStore

    count, counted = span_samples._count, []

    def recorded(*arguments):
        counts = count(*arguments)
        counted.extend(at - _MINUTE for at in counts)
        return counts

    async def run():
        address = clickhouse_addresses()
        store = ClickHouseStore.open(address, keep_s=inf, create_views=False)
        try:
            await store.write(_in_minutes(1, -9_000, 0, 1))
            store.views.create()
            store.views.backfill()
            assert await _counts(store.reader.samples) == {-9_000: 1, 0: 1, 1: 1}
            monkeypatch.setattr(span_samples, "_count", recorded)
            await store.write(_in_minutes(2, 1))
            assert await _counts(store.reader.samples) == {-9_000: 1, 0: 1, 1: 2}
            assert counted == [1]
            store._client.run(f"TRUNCATE TABLE {store._schema.table('otel_traces')}")
            assert await _counts(store.reader.samples) == {}
        finally:
            await store.aclose()

    asyncio.run(run())
