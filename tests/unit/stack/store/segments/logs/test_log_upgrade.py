"""Tests for log segments that were written before the fields of records were read."""

import asyncio
import json

import pytest

from kit.stack.logs import exception_record, log_request, text_record
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store import DurableStore, LogQuery
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.segments.format import log_table

TRACE, SPAN = b"t" * 16, b"s" * 8
IDS = {"trace_id": TRACE.hex(), "span_id": SPAN.hex()}
QUERIES = (
    LogQuery(),
    LogQuery(severity_min=17),
    LogQuery(trace_id=TRACE),
    LogQuery(span_id=SPAN),
    LogQuery(logger="db"),
)


def requests():
    line = json.dumps({"level": "error", "logger": "db", **IDS})
    failure = exception_record("OSError", "disk full", 4)
    failure.attributes.add(key="trace_id").value.string_value = TRACE.hex()
    return [
        log_request(text_record(line, 1), text_record("plain", 2)),
        log_request(text_record(line, 3, severity_number=9)),
        log_request(failure),
    ]


def run(directory, scenario, **options):
    async def main():
        store = DurableStore.open(directory, **options)
        try:
            return await scenario(store)
        finally:
            await store.aclose()

    return asyncio.run(main())


async def write(store):
    for body in requests():
        await store.log_writer.write_protobuf(body)
        await store.logs.store.flush()


async def answers(store):
    logs = store.logs
    return (
        [[(e.record, e.reading) for e in (await logs.find(q)).logs] for q in QUERIES],
        [await logs.volume(query, 10**18) for query in QUERIES],
        [(await store.eraser.find_logs(query, 10)).counts for query in QUERIES],
        (await logs.exception_shapes(LogQuery(has_exception=True))).to_pylist(),
        await logs.traces_with_exceptions([TRACE]),
    )


def outdated(store):
    segments = store.logs.store.segment_set.current.segments
    return sum(map(log_table.lacks_readings, segments))


@pytest.fixture
def old(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(log_table, "with_readings", lambda table: table)
        run(tmp_path / "old", write)
    return tmp_path / "old"


@pytest.fixture
def expected(tmp_path):
    run(tmp_path / "new", write)
    found = run(tmp_path / "new", answers)
    assert list(map(len, found[0])) == [4, 2, 3, 2, 2]
    return found


def test_old_segments_give_the_same_answers_read_only(old, expected):
    async def scenario(store):
        await store.tidy()
        return outdated(store), await answers(store)

    assert run(old, scenario, read_only=True) == (3, expected)


@pytest.mark.parametrize("segment_records", [1, 100], ids=["alone", "compacted"])
def test_maintenance_rewrites_old_segments(old, expected, segment_records):
    async def scenario(store):
        await store.tidy()
        return outdated(store), await answers(store)

    bounds = StoreBounds(generation_spans=segment_records)
    assert run(old, scenario, log_bounds=bounds) == (0, expected)
    assert run(old, answers) == expected


def test_deletion_of_a_trace_reaches_old_segments(old):
    async def scenario(store):
        await store.eraser.erase(Deletion(traces=KeySet([TRACE])))
        return [log.record.body for log in (await store.logs.find(LogQuery())).logs]

    assert run(old, scenario) == ["plain"]


def test_deletion_of_found_records_reaches_old_segments(old):
    async def scenario(store):
        matches = await store.eraser.find_logs(LogQuery(logger="db"), 10)
        return await store.eraser.erase(Deletion(logs=KeySet(matches.counts)))

    assert run(old, scenario) == 2
