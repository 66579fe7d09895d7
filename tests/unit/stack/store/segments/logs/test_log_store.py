from functools import partial

import pytest

from kit.stack.logs import log_request, text_record
from kit.stack.stores import FOUR_SPAN_SEGMENTS, with_store
from zerostate.errors import StoreUnavailableError
from zerostate.stack.store import LogQuery, TagCondition

TRACE, SPAN = b"t" * 16, b"s" * 8


async def log_bodies(store, **query) -> list[object]:
    """Return the bodies of all matching records, following pagination."""
    bodies, after = [], None
    while True:
        page = await store.logs.find(LogQuery(**query, after=after))
        bodies += [log.record.body for log in page.logs]
        after = page.after
        if after is None:
            return bodies


async def write(store, *requests: bytes) -> None:
    for request in requests:
        await store.logs.write_protobuf(request)


def test_pagination_is_complete_and_ordered_in_both_directions(tmp_path):
    async def work(store, limit):
        # Three records per timestamp, spread over segments and the memtable.
        for number in range(18):
            if number not in written:
                await write(
                    store, log_request(text_record(f"{number}", 5 + number % 6))
                )
                written.add(number)
        await store.tidy()
        newest = await log_bodies(store, limit=limit)
        oldest = await log_bodies(store, limit=limit, oldest_first=True)
        return newest, oldest

    written = set()
    for limit in (4, 18):
        newest, oldest = with_store(
            tmp_path, partial(work, limit=limit), FOUR_SPAN_SEGMENTS
        )
        assert sorted(newest, key=int) == sorted(oldest, key=int)
        assert len(set(newest)) == 18
        times = [int(body) % 6 for body in newest]
        assert times == sorted(times, reverse=True)
        assert [int(body) % 6 for body in oldest] == times[::-1]


def test_filters_match_in_segments_and_memtable(tmp_path):
    records = [
        text_record(
            "Paid 5.00 (EUR)", 1, severity_number=9, trace_id=TRACE, span_id=SPAN
        ),
        text_record(
            "cannot pay", 2, severity_number=17, trace_id=TRACE, span_id=b"o" * 8
        ),
        text_record("Grüße", 3, severity_number=13, severity_text="warn"),
        text_record("nothing", 4),
    ]
    records[2].attributes.add(key="http.route").value.string_value = "/pay"
    records[2].attributes.add(key="n").value.int_value = 7

    async def work(store):
        if not await log_bodies(store):
            await write(store, *(log_request(record) for record in records))
            await write(store, log_request(text_record("elsewhere", 9), service="bank"))
        await store.tidy()
        return [
            await log_bodies(store, **query)
            for query in (
                {"words": ("PAID", "5.00 (eur)")},
                {"words": ("paid", "pay")},
                {"words": ("GRÜSSE",)},
                {"words": ("grÜ",)},
                {"severity_min": 13},
                {"severity_min": 13, "service": "shop", "words": ("pay",)},
                {"service": "bank"},
                {"service": "none"},
                {"trace_id": TRACE, "oldest_first": True},
                {"trace_id": TRACE, "span_id": SPAN},
                {"tags": (TagCondition.from_text("n", "7"),)},
                {"tags": (TagCondition.from_text("service.name", "bank"),)},
                {"tags": (TagCondition.from_text("n", "8"),)},
                {"start_ns": 2, "end_ns": 3},
            )
        ]

    expected = [
        ["Paid 5.00 (EUR)"],
        [],
        [],
        ["Grüße"],
        ["Grüße", "cannot pay"],
        ["cannot pay"],
        ["elsewhere"],
        [],
        ["Paid 5.00 (EUR)", "cannot pay"],
        ["Paid 5.00 (EUR)"],
        ["Grüße"],
        ["elsewhere"],
        [],
        ["Grüße", "cannot pay"],
    ]
    assert with_store(tmp_path, work, FOUR_SPAN_SEGMENTS) == expected
    # Again, after recovery from disk.
    assert with_store(tmp_path, work, FOUR_SPAN_SEGMENTS) == expected


def test_attribute_false_positives_do_not_fill_page(tmp_path):
    # In the overflow column's JSON, a nested member looks like a top-level attribute.
    records = [text_record(f"{number}", number + 1) for number in range(6)]
    for number, record in enumerate(records):
        for key in range(33):
            record.attributes.add(key=f"k{key}").value.int_value = 1
        if number % 2:
            record.attributes.add(key="rare").value.string_value = "x"
        else:
            inner = record.attributes.add(key="other").value.kvlist_value.values
            inner.add(key="rare").value.string_value = "x"

    async def work(store):
        await write(store, log_request(*records))
        tag = TagCondition.from_text("rare", "x")
        return await log_bodies(store, tags=(tag,), limit=2)

    assert with_store(tmp_path, work) == ["5", "3", "1"]


def test_log_records_are_sealed_and_evicted(tmp_path):
    async def work(store):
        for number in range(1, 13):
            await write(store, log_request(text_record(f"{number}", number)))
        await store.tidy()
        return store.logs.counters

    counters = with_store(tmp_path, work, FOUR_SPAN_SEGMENTS)
    assert (counters.segments, counters.spans) == (2, 12)

    async def narrow(store):
        await store.tidy()
        return await log_bodies(store)

    from zerostate.stack.bounds import StoreBounds

    bounds = StoreBounds(generation_spans=1, max_spans=2)
    assert with_store(tmp_path, narrow, bounds) == ["12", "11", "10", "9"]


def test_closed_log_store_rejects_queries_and_writes(tmp_path):
    async def work(store):
        await store.aclose()
        with pytest.raises(StoreUnavailableError):
            await store.logs.find(LogQuery())
        with pytest.raises(StoreUnavailableError):
            await write(store, log_request(text_record("late")))

    with_store(tmp_path, work)
