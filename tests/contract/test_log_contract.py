"""What holds of log records, whatever store keeps them."""

import asyncio
from math import inf

import pytest

from kit.stack.logs import log_request, said
from zerostate.errors import OtlpDecodeError
from zerostate.stack.store import DurableStore, LogQuery, TagCondition
from zerostate.stack.store.logs import LogReader

TRACE, SPAN = b"t" * 16, b"s" * 8
AFTER_2106_NS = 2**62


@pytest.fixture(params=["durable", "clickhouse"])
def ask(request, tmp_path):
    """Return what opens a fresh store and returns the answer of a function that gets it."""
    name = request.param
    addresses = name == "clickhouse" and request.getfixturevalue("clickhouse_addresses")

    def _ask(question):
        async def run():
            if addresses:
                from zerostate.stack.store.clickhouse.store import ClickHouseStore

                store = ClickHouseStore.open(addresses(), keep_s=inf)
            else:
                store = DurableStore.open(tmp_path)
            try:
                return await question(store)
            finally:
                await store.aclose()

        return asyncio.run(run())

    return _ask


async def texts(logs: LogReader, **query: object) -> list[object]:
    """Return the bodies that a query finds, page by page."""
    found, after = [], None
    while True:
        page = await logs.find(LogQuery(**query, after=after))
        found += [one.record.body for one in page.logs]
        if (after := page.after) is None:
            return found


def test_records_are_found_by_each_condition(ask):
    records = [
        said("Paid 5.00 (EUR)", 1, severity_number=9, trace_id=TRACE, span_id=SPAN),
        said("cannot pay", 2, severity_number=17, trace_id=TRACE, span_id=b"o" * 8),
        said("Grüße", 3, severity_number=13, severity_text="warn"),
        said("nothing", 4),
    ]
    records[2].attributes.add(key="http.route").value.string_value = "/pay"
    records[2].attributes.add(key="n").value.int_value = 7
    expected = [
        ({}, ["elsewhere", "nothing", "Grüße", "cannot pay", "Paid 5.00 (EUR)"]),
        ({"words": ("PAID", "5.00 (eur)")}, ["Paid 5.00 (EUR)"]),
        ({"words": ("paid", "pay")}, []),
        ({"words": ("grÜ",)}, ["Grüße"]),
        ({"words": ("GRÜẞE",)}, ["Grüße"]),
        ({"words": ("ü.", "\\Q")}, []),
        ({"severity_min": 13}, ["Grüße", "cannot pay"]),
        ({"severity_min": 13, "service": "shop", "words": ("pay",)}, ["cannot pay"]),
        ({"service": "bank"}, ["elsewhere"]),
        ({"service": "none"}, []),
        ({"trace_id": TRACE, "oldest_first": True}, ["Paid 5.00 (EUR)", "cannot pay"]),
        ({"trace_id": TRACE, "span_id": SPAN}, ["Paid 5.00 (EUR)"]),
        ({"tags": (TagCondition.from_text("n", "7"),)}, ["Grüße"]),
        ({"tags": (TagCondition.from_text("service.name", "bank"),)}, ["elsewhere"]),
        ({"tags": (TagCondition.from_text("n", "8"),)}, []),
        ({"start_ns": 2, "end_ns": 3}, ["Grüße", "cannot pay"]),
    ]

    async def question(store):
        before = await texts(store.logs), await store.logs.services()
        assert before == ([], ())
        for one in (
            log_request(*records),
            log_request(said("elsewhere", 9), service="bank"),
        ):
            # The second time, its sender had seen no answer.
            first, again = [await store.log_writer.write_protobuf(one) for _ in "12"]
            assert (first, first.is_repeated, again.is_repeated) == (again, False, True)
        found = [await texts(store.logs, limit=2, **query) for query, _ in expected]
        volume = await store.logs.volume(LogQuery(start_ns=1, end_ns=4), 2)
        return found, volume, await store.logs.services()

    found, volume, services = ask(question)
    assert found == [bodies for _, bodies in expected]
    assert volume == {0: {1: 1}, 3: {0: 1}, 4: {1: 1}, 5: {0: 1}}
    assert services == ("bank", "shop")


def test_a_record_comes_back_as_it_was_said(ask):
    record = said("paid", 5, severity_number=9, severity_text="info", flags=1)
    record.event_name = "payment"
    record.attributes.add(key="to").value.string_value = "ada"

    async def question(store):
        await store.log_writer.write_protobuf(log_request(record, said("plain", 4)))
        return await store.logs.find(LogQuery())

    found, plain = ask(question).logs
    assert found.origin.service_name == "shop"
    assert dict(found.origin.resource.attributes) == {"service.name": "shop"}
    said_ = found.record
    assert (said_.time_ns, said_.severity, said_.severity_text) == (5, 9, "info")
    assert (said_.flags, said_.event_name, said_.attributes) == (
        1,
        "payment",
        (("to", "ada"),),
    )
    assert (plain.record.trace_id, plain.record.span_id) == (b"", b"")


def test_what_is_no_record_is_not_stored(ask):
    async def question(store):
        with pytest.raises(OtlpDecodeError):
            await store.log_writer.write_protobuf(b"\xff")
        return (await store.log_writer.write_protobuf(b"")).span_count

    assert ask(question) == 0


def test_clickhouse_says_what_it_has_no_room_for(clickhouse_addresses):
    from zerostate.stack.store.clickhouse.store import ClickHouseStore

    records = said("late", AFTER_2106_NS), said("in time", 7), said("", 8)
    records[2].body.kvlist_value.values.add(key="n").value.int_value = 1

    async def question():
        store = ClickHouseStore.open(clickhouse_addresses(), keep_s=inf)
        accepted = await store.log_writer.write_protobuf(log_request(*records))
        found = await texts(store.logs)
        await store.aclose()
        return accepted, found

    accepted, found = asyncio.run(question())
    assert (accepted.span_count, accepted.rejected_spans) == (2, 1)
    assert "2106" in accepted.rejected_because
    assert found == ['{"n":1}', "in time"]
