"""Contract tests for the levels, ids, loggers, words and fields of structured log records."""

import json
import random

import pytest

from kit.stack.logs import exception_record, log_request, text_record
from zerostate.stack.otlp import ValueMap
from zerostate.stack.otlp.protobuf_encode import encode_value
from zerostate.stack.store import LogQuery, TagCondition
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.trace_analysis.reading.log_fields import LogReading, read_fields
from zerostate.trace_analysis.reading.tables import log_conventions as names

TRACE, SPAN = bytes(range(160, 176)), bytes(range(200, 208))
IDS = {"trace_id": TRACE.hex(), "span_id": SPAN.hex()}
NOON_NS = 1_800_000_000 * 10**9


def as_value(value):
    if isinstance(value, dict):
        return ValueMap(tuple((key, as_value(item)) for key, item in value.items()))
    return tuple(map(as_value, value)) if isinstance(value, list) else value


def as_text(fields, time_ns):
    return text_record(json.dumps(fields), time_ns)


def as_map(fields, time_ns):
    record = text_record("", time_ns)
    record.body.CopyFrom(encode_value(as_value(fields)))
    return record


def as_attributes(fields, time_ns):
    record = text_record("plain", time_ns)
    for key, value in fields.items():
        record.attributes.add(key=key, value=encode_value(as_value(value)))
    return record


FORMS = as_text, as_map, as_attributes


async def times(store, **query):
    page = await store.logs.find(LogQuery(**query, oldest_first=True, limit=1000))
    return [log.record.time_ns for log in page.logs]


def search_lines(with_store, lines, queries):
    """Return the indices of the lines that each query finds, and check that the chart agrees."""
    records = [text_record(line, index + 1) for index, line in enumerate(lines)]

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        results = []
        for query in queries:
            found = await times(store, **query)
            volume = await store.logs.volume(LogQuery(**query, end_ns=999), 1)
            assert sorted(n for steps in volume.values() for n in steps) == found
            results.append([time_ns - 1 for time_ns in found])
        return results

    return with_store(scenario)


def tag(text):
    return {"tags": (TagCondition.from_text(*text.split("=", 1)),)}


def random_fields(rng):
    """Return some of the known fields, with valid and invalid values."""
    values = [
        (names.LEVEL_FIELDS, ["error", "Warning", 50, "30", "FINER", 3, "audit"]),
        (
            names.TRACE_ID_FIELDS,
            [TRACE.hex(), TRACE.hex().upper(), "1" * 32, "0" * 32, "0", "abc"],
        ),
        (names.SPAN_ID_FIELDS, [SPAN.hex(), "2" * 16, "0" * 16, "x" * 16]),
        (names.LOGGER_FIELDS, ["db", "é'\\", 7, "x" * 201]),
    ]
    fields = {names.OMITTED_INFO: "noon"} if rng.random() < 0.1 else {}
    for table, choices in values:
        for field in rng.sample(table, rng.randrange(3)):
            value = rng.choice([*choices, *choices, None, "", True, {"a": 1}])
            for step in reversed(field.path[1:]):
                value = [value] if step == 0 else {step: value}
            fields.setdefault(field.path[0], value)
            if field.beside and rng.random() < 0.7:
                fields.setdefault(field.beside, "x")
    return fields


def test_every_filter_agrees_with_the_reference(with_store):
    rng = random.Random(0)
    all_fields = {time_ns: random_fields(rng) for time_ns in range(1, 601)}
    records = [FORMS[n % 3](fields, n) for n, fields in all_fields.items()]
    readings = {n: read_fields(fields) for n, fields in all_fields.items()}
    filters = [
        ({"severity_min": 1}, lambda each: each.severity >= 1),
        ({"severity_min": 9}, lambda each: each.severity >= 9),
        ({"severity_min": 17}, lambda each: each.severity >= 17),
        ({"trace_id": TRACE}, lambda each: each.trace_id == TRACE),
        ({"span_id": SPAN}, lambda each: each.span_id == SPAN),
        ({"logger": "db"}, lambda each: each.logger == "db"),
        ({"logger": "é'\\"}, lambda each: each.logger == "é'\\"),
        ({"logger": "7"}, lambda each: each.logger == "7"),
    ]

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        page = await store.logs.find(LogQuery(limit=1000))
        assert {log.record.time_ns: log.reading for log in page.logs} == readings
        for query, accepts in filters:
            expected = [n for n, each in readings.items() if accepts(each)]
            assert len(expected) > 10
            assert await times(store, **query) == expected, query

    with_store(scenario)


@pytest.mark.parametrize(
    "value",
    ["NaN", "-Infinity", "1e999", "9" * 30, "-" + "9" * 5000, r'"\ud83d"'],
    ids=lambda value: value[:12],
)
def test_unusual_value_hides_no_other_field(with_store, value):
    ids = json.dumps(IDS)[1:-1]
    line = f'{{"x": [{value}], "note": "NaN 1e999", "level": "error", "logger": "db", {ids}}}'
    queries = [{"severity_min": 17}, {"trace_id": TRACE}, {"logger": "db"}]
    queries.append(tag("note=NaN 1e999"))

    assert search_lines(with_store, [line], queries) == [[0]] * 4


def test_small_numbers_are_syslog_levels_only_in_gelf_and_journald(with_store):
    lines = [
        *(json.dumps({"short_message": "a", "level": n}) for n in range(9)),
        *(json.dumps({"MESSAGE": "a", "PRIORITY": str(n)}) for n in range(9)),
        '{"msg": "a", "level": 3}',
        '{"msg": "a", "PRIORITY": "3"}',
    ]
    queries = [{"severity_min": each} for each in (21, 17, 13, 9, 1)]

    assert search_lines(with_store, lines, queries) == [
        [*range(count), *range(9, 9 + count)] for count in (3, 4, 5, 7, 8)
    ]


def test_prefixed_and_abbreviated_fields_are_read_in_their_formats(with_store):
    gelf_ids = {f"_{key}": value for key, value in IDS.items()}
    records = [
        {"short_message": "a", "level": 3, "_logger": "db", **gelf_ids},
        {"L": "ERROR", "N": "db", "M": "a", **IDS},
        {"level": "ERROR", "monolog_level": 400, "channel": "db", "extra": IDS},
        {"L": "ERROR", "N": "db", "channel": "db", **gelf_ids},
    ]
    queries = [{"severity_min": 17}, {"logger": "db"}]
    queries += [{"trace_id": TRACE}, {"span_id": SPAN}]

    found = search_lines(with_store, list(map(json.dumps, records)), queries)

    assert found == [[0, 1, 2]] * 4


def test_level_log_is_info(with_store):
    lines = [json.dumps({"level": level}) for level in ("log", "login")]
    queries = [{"severity_min": 9}, {"severity_min": 10}]

    assert search_lines(with_store, lines, queries) == [[0], []]


def test_trace_id_of_64_bits_is_padded(with_store):
    short = TRACE[8:]
    ids = short.hex(), short.hex().zfill(32), TRACE.hex(), "0" * 16, short.hex()[1:]
    records = [
        text_record(json.dumps({"traceId": each}), NOON_NS + number)
        for number, each in enumerate(ids)
    ]
    # On ClickHouse, only an index finds a record that is far from the others.
    records[0].time_unix_nano = earlier_ns = NOON_NS - 3600 * 10**9

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        return await times(store, trace_id=bytes(8) + short)

    assert with_store(scenario) == [earlier_ns, NOON_NS + 1]


def test_first_of_two_equal_keys_decides(with_store):
    lines = ['{"level":"ERROR","level":3}', '{"level":"INFO","level":"error"}']

    assert search_lines(with_store, lines, [{"severity_min": 17}]) == [[0]]


def test_record_keeps_its_own_severity_and_ids(with_store):
    line = json.dumps({"level": "error", **IDS})
    own = text_record(line, 1, severity_number=9, trace_id=b"o" * 16)

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(own, text_record(line, 2)))
        page = await store.logs.find(LogQuery(oldest_first=True))
        assert [log.reading for log in page.logs] == [
            LogReading(9, b"o" * 16),
            LogReading(17, TRACE, SPAN),
        ]
        assert page.logs[1].record.trace_id == b""
        assert await times(store, trace_id=TRACE) == [2]
        assert await times(store, span_id=SPAN) == [2]

    with_store(scenario)


def test_logger_of_a_field_takes_precedence_over_the_scope(with_store):
    records = text_record("plain", 1), as_text({"logger": "db"}, 2)

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records, scope="shipper"))
        return [await times(store, logger=name) for name in ("shipper", "ship", "db")]

    assert with_store(scenario) == [[1], [], [2]]


@pytest.mark.parametrize("form", FORMS, ids=lambda form: form.__name__)
def test_trace_is_found_in_all_time_and_deleted(with_store, form):
    records = form(IDS, NOON_NS), form({"trace_id": "1" * 32}, NOON_NS + 1)

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(*records))
        assert await times(store, trace_id=TRACE) == [NOON_NS]
        assert await times(store, trace_id=b"\2" * 16) == []
        deletion = Deletion(traces=KeySet([TRACE]))
        await store.eraser.locate(deletion)
        await store.eraser.erase(deletion)
        assert await times(store) == [NOON_NS + 1]

    with_store(scenario)


def test_logged_exception_belongs_to_the_trace_of_its_attributes(with_store):
    record = exception_record("OSError", "disk full", 1, severity_number=0)
    record.attributes.extend(as_attributes({"level": "error", **IDS}, 1).attributes)

    async def scenario(store):
        await store.log_writer.write_protobuf(log_request(record))
        shapes = await store.logs.exception_shapes(LogQuery(has_exception=True))
        [shape] = shapes.select(["trace_id", "span_id", "severity"]).to_pylist()
        assert shape == {"trace_id": TRACE, "span_id": SPAN, "severity": 17}
        for ids in ([TRACE], [TRACE, b"o" * 16]):
            assert await store.logs.traces_with_exceptions(ids) == {TRACE}

    with_store(scenario)


def test_words_match_in_any_escaping(with_store):
    lines = {
        "JOSÉ": r'{"msg": "Jos\u00e9"}',
        "注文": r'{"msg": "\u6CE8\u6587"}',
        "😀!": r'{"msg": "\ud83d\ude00!"}',
        "/orders/7": r'{"msg": "GET \/orders\/7"}',
        "ann+shop@": r'{"msg": "\u0041nn\u002Bshop@example.com"}',
        'C:\\tmp "a"\tb': r'{"msg": "C:\\tmp \"a\"\tb"}',
        "zoë": json.dumps({"log": json.dumps({"user": "Zoë"})}),
        "müller": r'10:00 INFO {"user": "M\u00fcller"}',
    }
    queries = [{"words": (word,)} for word in lines]

    found = search_lines(with_store, list(lines.values()), queries)

    assert found == [[index] for index in range(len(lines))]


def test_excluded_words_remove_what_they_would_find(with_store):
    lines = ["GET /health", r'{"msg": "GET \/Health"}', "GET /cart", ""]
    queries = [
        {"excluded_words": ("/health",)},
        {"words": ("get",), "excluded_words": ("/health", "cart")},
    ]

    assert search_lines(with_store, lines, queries) == [[2, 3], []]


def test_fields_match_by_path_and_exact_value(with_store):
    deep = "[" * 40 + "]" * 40
    lines = [
        r'{"a": {"id": 7}, "b": [{"id": 7}], "c": "\"id\": 7,", "id": 70}',
        f'{{"deep": {deep}, "id" : 7.00 }}',
        '{"id": 7, "truncat',
        '{"id": 18446744073709551617, "ratio": NaN}',
        '{"id": 18446744073709552000, "ratio": "nan"}',
        r'{"n\u0061me": "Zo\u00EB \/"}',
    ]
    expected = {
        "id=7": [1, 2],
        "a.id=7": [0],
        "b.id=7": [],
        "id=18446744073709551617": [3],
        "ratio=NaN": [3],
        "name=Zoë /": [5],
        "name=zoë /": [],
    }

    found = search_lines(with_store, lines, list(map(tag, expected)))

    assert dict(zip(expected, found, strict=True)) == expected


def test_field_of_a_map_matches_nan(with_store):
    async def scenario(store):
        record = as_map({"ratio": float("nan"), "level": "warn"}, 1)
        await store.log_writer.write_protobuf(log_request(record))
        return await times(store, **tag("ratio=NaN"), severity_min=13)

    assert with_store(scenario) == [1]
