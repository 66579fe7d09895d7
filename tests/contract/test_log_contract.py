"""Contract tests for log stores."""

import asyncio
import json
from math import inf

import pytest

from kit.stack.logs import log_request, text_record
from zerostate.errors import OtlpDecodeError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import ValueMap
from zerostate.stack.otlp.protobuf_encode import encode_value
from zerostate.stack.store import DurableStore, LogQuery, TagCondition, log_context
from zerostate.stack.store.context.result_memory import ResultTooLargeError, limited
from zerostate.stack.store.log_context import WINDOW_NS, find_context, log_id
from zerostate.stack.store.model.log_field_values import field_values
from zerostate.stack.store.model.log_templates import fill_template
from zerostate.stack.store.model.logs import LogReader

TRACE, SPAN = b"t" * 16, b"s" * 8
AFTER_2106_NS = 2**62


async def find_bodies(logs: LogReader, **query: object) -> list[object]:
    """Page through a query and return the bodies of all matching records."""
    results, after = [], None
    while True:
        page = await logs.find(LogQuery(**query, after=after))
        results += [log.record.body for log in page.logs]
        if (after := page.after) is None:
            return results


def test_find_filters_by_each_condition(with_store):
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
    for record, key in zip(
        records[2:], ("environment", "environment.name"), strict=True
    ):
        record.attributes.add(key=f"deployment.{key}").value.string_value = "prod"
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
        ({"lacks_namespace": True, "start_ns": 4}, ["nothing"]),
        ({"trace_id": TRACE, "oldest_first": True}, ["Paid 5.00 (EUR)", "cannot pay"]),
        ({"trace_id": TRACE, "span_id": SPAN}, ["Paid 5.00 (EUR)"]),
        ({"tags": (TagCondition.from_text("n", "7"),)}, ["Grüße"]),
        ({"tags": (TagCondition.from_text("service.name", "bank"),)}, ["elsewhere"]),
        ({"tags": (TagCondition.from_text("n", "8"),)}, []),
        ({"environment": "prod"}, ["nothing", "Grüße"]),
        ({"environment": "prod", "severity_min": 13}, ["Grüße"]),
        ({"environment": "test"}, []),
        ({"start_ns": 2, "end_ns": 3}, ["Grüße", "cannot pay"]),
    ]

    async def scenario(store):
        before = await find_bodies(store.logs), await store.logs.services()
        assert before == ([], ())
        for body in (
            log_request(*records),
            log_request(text_record("elsewhere", 9), service="bank", namespace="eu"),
        ):
            # The second write simulates a retry after a lost response.
            first, retry = [await store.log_writer.write_protobuf(body) for _ in "12"]
            assert (first, first.is_repeated, retry.is_repeated) == (retry, False, True)
        results = [
            await find_bodies(store.logs, limit=2, **query) for query, _ in expected
        ]
        volume = await store.logs.volume(LogQuery(start_ns=1, end_ns=4), 2)
        return results, volume, await store.logs.services()

    results, volume, services = with_store(scenario)
    assert results == [bodies for _, bodies in expected]
    assert volume == {0: {1: 1}, 3: {0: 1}, 4: {1: 1}, 5: {0: 1}}
    assert services == ("bank", "shop")


@pytest.mark.parametrize("limit", [5, 100])
def test_records_with_equal_timestamps_keep_order_of_arrival(with_store, limit):
    lines = [f"line {number}" for number in range(18)]

    async def scenario(store):
        results = []
        for first, end in ((0, 9), (9, 14), (14, 17), (17, 18)):
            records = (text_record(line, 7) for line in lines[first:end])
            await store.log_writer.write_protobuf(log_request(*records))
            results.append(
                await find_bodies(store.logs, limit=limit, oldest_first=True)
            )
        return results, await find_bodies(store.logs, limit=limit)

    oldest_first, newest_first = with_store(scenario)
    assert oldest_first == [lines[:9], lines[:14], lines[:17], lines]
    assert newest_first == lines[::-1]


def test_order_of_equal_timestamps_survives_compaction_and_restart(tmp_path):
    lines = [f"line {number}" for number in range(12)]

    async def run(batches, segment_records):
        bounds = StoreBounds(generation_spans=segment_records)
        store = DurableStore.open(tmp_path, log_bounds=bounds)
        for batch in batches:
            records = (
                text_record(line, 7, observed_time_unix_nano=9) for line in batch
            )
            await store.log_writer.write_protobuf(log_request(*records))
        await store.tidy()
        bodies = await find_bodies(store.logs, limit=5, oldest_first=True)
        await store.aclose()
        return bodies

    assert (
        asyncio.run(run([["line 0"], ["line 1"], lines[2:11], lines[11:]], 1)) == lines
    )
    # Merges the first two segments into one with a higher number than the third.
    assert asyncio.run(run([], 8)) == asyncio.run(run([], 8)) == lines


def test_severity_filter_and_volume_fall_back_to_severity_text(with_store):
    texts = ("Warning", "error", "CRITICAL", "Information", "audit", "")
    records = [text_record(text, 1, severity_text=text) for text in texts]
    records.append(text_record("numbered", 1, severity_number=5, severity_text="ERROR"))

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        return [
            await find_bodies(store.logs, severity_min=lowest, oldest_first=True)
            for lowest in (9, 17, 21)
        ], await store.logs.volume(LogQuery(start_ns=1, end_ns=2), 2)

    results, volume = with_store(scenario)
    assert results == [list(texts[:4]), ["error", "CRITICAL"], ["CRITICAL"]]
    assert volume == {0: {0: 2}} | {level: {0: 1} for level in range(2, 7)}


def test_words_match_event_name_of_record_without_body(with_store):
    records = [
        text_record(body, 1, event_name="app.click") for body in ("", "shown", "")
    ]
    records[2].ClearField("body")

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        return await find_bodies(store.logs, words=("CLICK",))

    assert list(map(bool, with_store(scenario))) == [False, False]


@pytest.mark.parametrize("other_keys", [0, 40], ids=["columns", "overflow"])
def test_words_match_template_as_displayed(with_store, other_keys):
    record = text_record(
        "Order {OrderId} of {@User}: {Count,5:N0} {Paid} {Gone} {{Note}}"
    )
    record.attributes.add(key="OrderId").value.string_value = 'A-77 "ü"'
    record.attributes.add(key="User").value.string_value = "{Note}"
    record.attributes.add(key="Count").value.int_value = 12
    record.attributes.add(key="Paid").value.bool_value = True
    record.attributes.add(key="Note").value.string_value = "unreferenced"
    other = text_record("plain {text}")
    for number in range(other_keys):
        other.attributes.add(key=f"key{number}").value.int_value = number
    message = 'Order A-77 "ü" of {Note}: 12 true {Gone} {{Note}}'

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(other, other, record))
        words = (message.upper(), "a-77", "Order {OrderId}", "unreferenced")
        pages = [await store.logs.find(LogQuery(words=(word,))) for word in words]
        return [[fill_template(log.record) for log in page.logs] for page in pages]

    assert with_store(scenario) == [[message], [message], [message], []]


def test_words_match_backslashes_and_quotes_in_structured_body(with_store):
    record = text_record("", 1)
    record.body.kvlist_value.values.add(key="a").value.string_value = 'C:\\spool "b"'
    request = log_request(record, text_record("C:\\\\spool", 2))

    async def scenario(store):
        await store.log_writer.write_protobuf(request)
        words = ("C:\\spool", '"b"')
        return [len(await find_bodies(store.logs, words=(word,))) for word in words]

    assert with_store(scenario) == [1, 1]


def test_words_match_structured_body_as_displayed(tmp_path):
    record = text_record("", 1)
    fields = record.body.kvlist_value.values
    fields.add(key="note").value.string_value = "late, again"
    fields.add(key="key").value.bytes_value = b"\xca\xfe\x01"
    items = fields.add(key="items").value.array_value.values
    items.add(int_value=1), items.add(int_value=2)
    expected = {"[ 1, 2 ]": 1, "1,2": 1, "late, again": 1, "cafe01": 1, "items": 1}
    expected |= {"1 2": 0, "bytes": 0, "yv4B": 0}

    async def scenario():
        store = DurableStore.open(tmp_path)
        await store.log_writer.write_protobuf(log_request(record))
        counts = {w: len(await find_bodies(store.logs, words=(w,))) for w in expected}
        await store.aclose()
        return counts

    assert asyncio.run(scenario()) == expected


def as_map(value):
    if not isinstance(value, dict):
        return value
    return ValueMap(tuple((key, as_map(item)) for key, item in value.items()))


def structured_records(fields, time_ns):
    """Return `fields` as a map and as JSON, each in a body and in attributes."""
    records = []
    for encode in (as_map, json.dumps):
        in_body, in_attributes = text_record("", time_ns), text_record("x", time_ns)
        in_body.body.CopyFrom(encode_value(encode(fields)))
        for key, value in fields.items():
            in_attributes.attributes.add(key=key, value=encode_value(encode(value)))
        records += [in_body, in_attributes]
    return records


@pytest.mark.parametrize("other_keys", [0, 40], ids=["columns", "overflow"])
def test_tags_match_fields_of_maps_and_json(with_store, other_keys):
    order = {"id": 7, "sum": 2.0, "paid": True, "to": "Zoë \"\\'", "note": ""}
    order |= {"a/b~'\\": "x", "$ref": "y", "big": 2**60 + 1, "tax.rate": {"de": 0.5}}
    fields = {
        "order": order,
        "Ship.To": {"zip": "01"},
        "a": {"b": {"c": {"d": {"e": 1}}}},
    }
    plain = text_record("{Order} id 7", 3)
    for number in range(other_keys):
        plain.attributes.add(key=f"key{number}").value.int_value = number
    request = log_request(
        *structured_records(fields, 1),
        *structured_records({"order": {"id": "77", "item": {"id": 7}}}, 2),
        text_record('{"order": {"id": 7', 3),
        *[plain] * 5,
    )
    found = (
        *("order.id=7", "order.id=7.0", "order.sum=2", "order.paid=true"),
        *(f"order.to={order['to']}", "order.note=", "order.a/b~'\\=x", "order.$ref=y"),
        *(f"order.big={2**60 + 1}", "order.tax.rate.de=0.5", "Ship.To.zip=01"),
        "a.b.c.d.e=1",
    )
    missing = (
        *("id=7", "order.paid=1", "order.absent=", "order.*=7", "Ship.To.zip=1"),
        *(f"order.big={2**60}", "." * 500 + "=1", "order.id=1e999"),
    )

    async def scenario(store):
        await store.log_writer.write_protobuf(request)
        results = {}
        for text in found + missing:
            query = LogQuery(tags=(TagCondition.from_text(*text.split("=")),))
            page = await store.logs.find(query)
            results[text] = [log.record.time_ns for log in page.logs]
        query = LogQuery(tags=(TagCondition.from_text("order.id", "77"),), end_ns=9)
        return results, await store.logs.volume(query, 1)

    results, volume = with_store(scenario)
    assert results == {text: [1] * 4 for text in found} | {text: [] for text in missing}
    assert volume == {0: {2: 4}}


def test_severity_falls_back_to_level_of_structured_body(with_store):
    bodies = [
        {"level": "error"},
        {"level": 50},
        {"level": 500, "level_name": "CRITICAL"},
        {"level": None, "severity": "", "log": {"level": "Warning"}},
        {"level": 3},
        {"player": {"level": "error"}},
    ]
    records = [text_record(json.dumps(body)) for body in bodies]
    records += [
        structured_records({"level": "info"}, 1)[0],
        text_record('{"level": "error", "truncat'),
        text_record('{"level": "error"}', severity_number=5),
        text_record('{"level": "error"}', severity_text="debug"),
    ]

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        return (
            await store.logs.find(LogQuery(oldest_first=True)),
            await find_bodies(store.logs, severity_min=17, oldest_first=True),
            await store.logs.volume(LogQuery(start_ns=1, end_ns=2), 2),
        )

    page, errors, volume = with_store(scenario)
    levels = [log.reading.severity for log in page.logs]
    assert levels == [17, 17, 21, 13, 0, 0, 9, 0, 5, 5]
    assert list(map(json.loads, errors)) == bodies[:3]
    assert volume == {0: {0: 3}, 2: {0: 2}, 3: {0: 1}, 4: {0: 1}, 5: {0: 2}, 6: {0: 1}}


def test_tags_match_json_body_among_plain_segments_after_restart(tmp_path):
    bodies = ['{"user": 1}', "plain", "text"]
    tags = (TagCondition.from_text("user", "1"),)

    async def run(new_bodies):
        store = DurableStore.open(tmp_path, log_bounds=StoreBounds(generation_spans=1))
        for body in new_bodies:
            await store.log_writer.write_protobuf(log_request(text_record(body)))
        # The second search skips the segments that the first found to be plain.
        results = [await find_bodies(store.logs, tags=tags) for _ in range(2)]
        await store.aclose()
        return results

    assert asyncio.run(run(bodies)) == asyncio.run(run([])) == [bodies[:1]] * 2


def test_record_fields_round_trip(with_store):
    record = text_record("paid", 5, severity_number=9, severity_text="info", flags=1)
    record.event_name = "payment"
    record.attributes.add(key="to").value.string_value = "ada"

    async def scenario(store):
        await store.log_writer.write_protobuf(
            log_request(record, text_record("plain", 4))
        )
        return await store.logs.find(LogQuery())

    log, plain = with_store(scenario).logs
    assert log.origin.service_name == "shop"
    assert dict(log.origin.resource.attributes) == {"service.name": "shop"}
    stored = log.record
    assert (stored.time_ns, stored.severity, stored.severity_text) == (5, 9, "info")
    assert (stored.flags, stored.event_name, stored.attributes) == (
        1,
        "payment",
        (("to", "ada"),),
    )
    assert (plain.record.trace_id, plain.record.span_id) == (b"", b"")


def test_malformed_and_empty_requests_store_nothing(with_store):
    async def scenario(store):
        with pytest.raises(OtlpDecodeError):
            await store.log_writer.write_protobuf(b"\xff")
        return (await store.log_writer.write_protobuf(b"")).span_count

    assert with_store(scenario) == 0


def test_clickhouse_rejects_records_after_2106(clickhouse_addresses):
    from zerostate.stack.store.clickhouse.store import ClickHouseStore

    records = (
        text_record("late", AFTER_2106_NS),
        text_record("in time", 7),
        text_record("", 8),
    )
    records[2].body.kvlist_value.values.add(key="n").value.int_value = 1

    async def scenario():
        store = ClickHouseStore.open(clickhouse_addresses(), keep_s=inf)
        accepted = await store.log_writer.write_protobuf(log_request(*records))
        bodies = await find_bodies(store.logs)
        await store.aclose()
        return accepted, bodies

    accepted, bodies = asyncio.run(scenario())
    assert (accepted.span_count, accepted.rejected_spans) == (2, 1)
    assert "2106" in accepted.rejected_because
    assert bodies == ['{"n":1}', "in time"]


def test_find_rejects_records_that_exceed_the_memory_limit(with_store):
    records = [text_record(f"{n} {'word ' * 20_000}", n) for n in range(1, 5)]

    async def scenario(store):
        await store.logs.write_protobuf(log_request(*records))
        with limited(250_000):
            assert len((await store.logs.find(LogQuery(limit=1))).logs) == 1
        with limited(250_000), pytest.raises(ResultTooLargeError):
            await store.logs.find(LogQuery(limit=4))

    with_store(scenario)


async def context_bodies(logs: LogReader, word: str, lines: int, duplicate: int = 0):
    page = await logs.find(LogQuery(words=(word,)))
    context = await find_context(logs, "shop", log_id(page.logs[0]), lines, duplicate)
    records = *context.before, context.log, *context.after
    return "".join(log.record.body for log in records) + "?" * context.is_partial


def test_context_has_the_records_of_one_process_in_order_of_arrival(with_store):
    now_ns = 2 * WINDOW_NS
    offsets_ns = [-WINDOW_NS - 1, -1, -1, 0, 0, 0, 0, 0, 1, 1, WINDOW_NS + 1]
    own = {"pid": 1, "host": 7}
    others = [{"pid": 12, "host": 7}, own | {"worker": 2}, {"pid": 1}]

    async def scenario(store):
        for index, text in enumerate("<abxcxdefg>"):
            time_ns = now_ns + offsets_ns[index]
            resource = dict(reversed(own.items())) if index % 2 else own
            request = log_request(text_record(text, time_ns), resource=resource)
            noise = text_record(str(index), time_ns)
            await store.log_writer.write_protobuf(
                request + b"".join(log_request(noise, resource=r) for r in others)
            )
        cases = [("c", 1), ("c", 3), ("c", 50), ("a", 2), ("x", 1), ("x", 1, 1)]
        return [await context_bodies(store.logs, *case) for case in cases]

    expected = ["xcx", "abxcxde", "abxcxdefg", "<abx", "cxd", "bxc"]
    assert with_store(scenario) == expected


def test_context_is_partial_among_too_many_equal_timestamps(with_store, monkeypatch):
    monkeypatch.setattr(log_context, "MAX_SIMULTANEOUS", 3)

    async def scenario(store):
        records = text_record("a", 1), *(text_record(text, 2) for text in "bcde")
        await store.log_writer.write_protobuf(log_request(*records))
        return [await context_bodies(store.logs, "d", lines) for lines in (1, 2)]

    assert with_store(scenario) == ["cde", "cde?"]


def test_each_listed_field_is_a_filter_that_finds_its_record(with_store):
    text = text_record(
        r'{"a": {"b c": "say \"Jos\u00e9\"", "n": 1.0E10, "ok": true}, "x.y": NaN,'
        r' "big": 123456789012345678901234567890, "empty": "", "no": null}'
    )
    text.attributes.add(key="http.request").value.string_value = '{"id": -7}'
    mapped = text_record("", 2)
    mapped.body.CopyFrom(
        encode_value(ValueMap((("m", ValueMap((("f", 2.5), ("$i", 3)))),)))
    )

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(text, mapped))
        found = {}
        for log in (await store.logs.find(LogQuery())).logs:
            for key, value in field_values(log.record).items():
                query = LogQuery(tags=(TagCondition.from_text(key, value),))
                found[key] = (await store.logs.find(query)).logs == (log,)
        return found

    keys = (
        "a.b c",
        "a.n",
        "a.ok",
        "x.y",
        "big",
        "empty",
        "http.request.id",
        "m.f",
        "m.$i",
    )
    assert with_store(scenario) == dict.fromkeys(keys, True)


def test_id_of_a_record_survives_sealing(with_store):
    def record(time_ns, *keys):
        result = text_record("line", time_ns)
        for key in keys:
            result.attributes.add(key=key).value.string_value = key
        return log_request(result)

    async def scenario(store):
        await store.log_writer.write_protobuf(record(1, "c", "b"))
        await store.log_writer.write_protobuf(record(2, "b", "a", "c"))
        [log] = (await store.logs.find(LogQuery(limit=1))).logs
        if isinstance(store, DurableStore):
            await store.logs.store.flush()
        context = await find_context(store.logs, "shop", log_id(log), 5)
        return [each.record.time_ns for each in (*context.before, context.log)]

    assert with_store(scenario) == [1, 2]
