"""The window of recently stored spans, alone and in the embedded store."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from kit.stack.spans import MS_NS, batch, of_service, span
from kit.stack.stores import FOUR_SPAN_SEGMENTS, file_size_limit, numbers, with_store
from zerostate.errors import StoreUnavailableError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.store import MetricsQuery
from zerostate.stack.store.writing import span_window
from zerostate.stack.store.writing.span_window import SpanWindow


def request(*ids, scope="tests", **fields):
    spans = (span(number, number, **fields) for number in ids)
    return batch(of_service("a", *spans, scope=scope))


def storing(window, *ids):
    bodies = [request(*ids).payload]
    return window.storing(bodies, decode_requests(bodies)[0])


def stored_count(window, *ids):
    with storing(window, *ids) as (_, decoded):
        return sum(map(len, decoded))


async def durations_ms(store):
    """Return the span count and the total duration according to the span metrics."""
    rows = await store.reader.operation_metrics(MetricsQuery())
    return (
        sum(row.durations.span_count for row in rows),
        sum(row.durations.total_ns for row in rows) // MS_NS,
    )


def test_window_keeps_latest_hashes_of_a_full_bucket(monkeypatch):
    monkeypatch.setattr(span_window, "_BUCKETS", 1)
    window, slots = SpanWindow(), span_window._SLOTS

    assert stored_count(window, 99) == 1
    assert stored_count(window, *range(1, slots + 1)) == slots
    assert stored_count(window, *range(1, slots + 1)) == 0
    assert stored_count(window, 99) == 1


def test_hash_covers_every_byte_of_a_span_and_none_of_its_neighbours():
    texts = ["x" * size for size in range(200)]
    texts += ["x" * n + "y" + "x" * (199 - n) for n in range(200)]
    spans = [span(1, 1, text) for text in texts]
    window, counts = SpanWindow(), []
    for ordered in (spans, spans[::-1]):
        bodies = [batch(of_service("a", *ordered)).payload]
        with window.storing(bodies, decode_requests(bodies)[0]) as (_, decoded):
            counts.append(sum(map(len, decoded)))

    assert counts == [400, 0]


@pytest.mark.parametrize(("fails", "expected"), [(False, 1), (True, 2)])
def test_concurrent_copy_is_dropped_only_if_first_write_succeeds(fails, expected):
    window = SpanWindow()
    with ThreadPoolExecutor(1) as threads:
        try:
            with storing(window, 1):
                second = threads.submit(stored_count, window, 1, 2)
                assert stored_count(window, 3) == 1
                with pytest.raises(TimeoutError):
                    second.result(0.02)
                if fails:
                    raise StoreUnavailableError("insert failed")
        except StoreUnavailableError:
            pass
        assert second.result() == expected


@pytest.mark.parametrize("max_recent", [1, 100])
def test_small_requests_with_copies_are_stored_once(tmp_path, monkeypatch, max_recent):
    monkeypatch.setattr(span_window, "_MAX_RECENT", max_recent)

    async def work(store):
        for ids in ((1, 2), (3,), (3, 4), (5, 5), (6,), (1, 7), (4, 5, 6, 7)):
            await store.write(request(*ids))
        return store.counters.spans, await numbers(store)

    assert with_store(tmp_path, work) == (7, [*range(1, 8)])


def test_spans_of_failed_write_are_stored_on_retry(tmp_path):
    async def work(store):
        with file_size_limit(1), pytest.raises(StoreUnavailableError):
            await store.write(request(1, 2))
        await store.write(request(2))
        return await numbers(store)

    assert with_store(tmp_path, work) == [2]


def test_dropped_copies_do_not_return_with_wal_replay(tmp_path):
    async def first_run(store):
        for ids in ((1, 2, 3, 4), (4, 5), (1,)):
            await store.write(request(*ids))
        await store.tidy()

    async def second_run(store):
        await store.write(request(5, 6))
        return await durations_ms(store)

    with_store(tmp_path, first_run, FOUR_SPAN_SEGMENTS)
    assert with_store(tmp_path, second_run, FOUR_SPAN_SEGMENTS) == (6, 6)


@pytest.mark.parametrize(
    ("added", "is_damaged", "expected"),
    [((), False, 7), ((("new", 1),), False, 9), ((), True, 5)],
    ids=["identical", "different", "damaged"],
)
def test_sealed_span_is_stored_once_after_a_restart(
    tmp_path, added, is_damaged, expected
):
    attributes = ("z", 1.5), ("a", "text"), ("list", (1, 2))

    async def first_run(store):
        for ids in ((1, 2, 3, 4), (5,)):
            await store.write(request(*ids, attributes=attributes, error=True))
        await store.tidy()

    async def second_run(store):
        if is_damaged:
            next(tmp_path.rglob("*.parquet")).write_bytes(b"damaged")
        await store.write(
            request(6, 3, 7, 1, attributes=attributes + added, error=True)
        )
        assert {1, 3, 6, 7} <= set(await numbers(store))
        return store.counters.spans

    with_store(tmp_path, first_run, FOUR_SPAN_SEGMENTS)
    assert with_store(tmp_path, second_run, FOUR_SPAN_SEGMENTS) == expected


def test_span_deleted_by_retention_is_stored_again(tmp_path):
    async def work(store):
        for number in (1, 2, 3):
            await store.write(request(number))
            await store.tidy()
        before = await numbers(store)
        await store.write(request(1, scope="resent"))
        return before, await numbers(store)

    bounds = StoreBounds(generation_spans=1, max_spans=1)
    before, after = with_store(tmp_path, work, bounds)
    assert (1 in before, 1 in after) == (False, True)


def test_span_of_damaged_segment_is_stored_again(tmp_path):
    async def work(store):
        for ids in ((1, 2, 3, 4), (5,)):
            await store.write(request(*ids))
        await store.tidy()
        [path] = tmp_path.rglob("*.parquet")
        path.write_bytes(b"damaged")
        before = await numbers(store)
        await store.write(request(1, 5))
        return before, await numbers(store), store.counters.spans

    assert with_store(tmp_path, work, FOUR_SPAN_SEGMENTS) == ([5], [1, 5], 2)


def test_finished_copy_replaces_unfinished_one_in_metrics(tmp_path):
    async def work(store):
        results = []
        for item in (
            request(1, 2, 3, duration_ms=0),
            request(4),
            request(1, duration_ms=30),
            request(2, duration_ms=50),
            request(5),
        ):
            await store.write(item)
            results.append(await durations_ms(store))
        await store.tidy()
        return results, store.counters.segments, await durations_ms(store)

    assert with_store(tmp_path, work, StoreBounds(generation_spans=6)) == (
        [(3, 0), (4, 1), (4, 31), (4, 81), (5, 82)],
        1,
        (5, 82),
    )


def test_snapshot_of_peer_span_does_not_displace_the_finished_span(tmp_path):
    def of_peer(duration_ms, *marker):
        copy = span(1, 1, duration_ms=duration_ms)
        return batch(of_service("a", copy, resource=(("peer.id", "bob"), *marker)))

    async def work(store):
        snapshot = of_peer(10, ("zerostate.reported.unfinished", True))
        for item in (snapshot, request(2, 3, 4, duration_ms=0), of_peer(30)):
            await store.write(item)
        return await durations_ms(store)

    assert with_store(tmp_path, work, FOUR_SPAN_SEGMENTS)[1] >= 30


@pytest.mark.parametrize(("others", "expected_ms"), [((2,), 30), ((2, 3, 4), 10)])
def test_copy_of_peer_span_is_merged_or_dropped(tmp_path, others, expected_ms):
    def of_peer(duration_ms):
        copy = span(1, 1, duration_ms=duration_ms)
        return batch(of_service("a", copy, resource=(("peer.id", "bob"),)))

    async def work(store):
        for item in (of_peer(10), request(*others, duration_ms=0), of_peer(30)):
            await store.write(item)
        return await durations_ms(store)

    result = with_store(tmp_path, work, FOUR_SPAN_SEGMENTS)
    assert result == (1 + len(others), expected_ms)
