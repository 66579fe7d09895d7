"""Searches by duration and end time equal those of the reference store."""

import asyncio
from contextlib import closing
from dataclasses import replace
from itertools import product

import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import async_temporary_store
from zerostate.stack.store import TraceQuery
from zerostate.stack.store.queries.search import Search
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.parquet import to_parquet
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.write.signal import SPANS
from zerostate.stack.traceql import parse

LAST_NS = 2**64 - 1

# The cache narrows the columns of each segment to the smallest integer type.
TIMES_BY_SEGMENT = [
    [(10, 9), (11, 11), (12, 13), (13, 112), (14, 114), (15, 116)],
    [(T0_NS, T0_NS + 100), (T0_NS + 1, T0_NS + 30_000), (T0_NS + 2, T0_NS - 100)],
    [(T0_NS + 3, T0_NS + 3 + 2**53), (T0_NS + 4, T0_NS + 5 + 2**53), (T0_NS + 5, 0)],
    # These differences overflow the stored column.
    [(T0_NS + 6, LAST_NS), (LAST_NS - 5, 94), (2**63 - 50, 2**63 + 50)],
    [(T0_NS - 500, LAST_NS)],
]
BOUNDS_NS = [0, 1, 99, 100, 101, 29_999, 2**53, 2**53 + 1, 2**63 - 1]


def batches():
    for index, times in enumerate(TIMES_BY_SEGMENT):
        spans = [
            replace(span(10 * index + number, 1), start_ns=start_ns, end_ns=end_ns)
            for number, (start_ns, end_ns) in enumerate(times, 1)
        ]
        # The duration of another service's span must not make its trace match.
        other = replace(spans[0], span_id=b"\2" * 8, end_ns=spans[0].start_ns + 101)
        yield batch(of_service("a", *spans), of_service("b", other))


@pytest.fixture(params=["in memory", "cached"])
def assert_agrees(request, tmp_path):
    """Yield a function that compares a search with that of the reference store."""
    files, reference, segments = SegmentFiles(tmp_path), MemoryStore(), []
    with asyncio.Runner() as runner, closing(Engine(files)) as engine:
        for number, spans in enumerate(batches(), 1):
            runner.run(reference.write(spans))
            segment = SPANS.segment(SPANS.decode([spans.payload])[0])
            if request.param == "cached":
                contents = to_parquet(segment.table)
                segment = segment.on_disk(number, number, contents)
                files.write(segment, contents)
            segments.append(segment)
        snapshot = Snapshot(engine, None, tuple(segments))

        def compare(**fields):
            # Outlined results are not rechecked, so false positives would show.
            query = TraceQuery(**fields, outlined=True, timeout_s=3600.0)
            found = Search(snapshot, query).run().traces
            expected = runner.run(reference.reader.find_traces(query))
            assert [t.trace_id for t in found] == [t.trace_id for t in expected], fields

        yield compare


def test_search_by_duration_range_matches_reference(assert_agrees):
    bounds_ns = [None, *BOUNDS_NS, 2**63, LAST_NS]
    for shortest_ns, longest_ns in product(bounds_ns, repeat=2):
        assert_agrees(
            service="a", duration_min_ns=shortest_ns, duration_max_ns=longest_ns
        )


def test_search_by_traceql_duration_matches_reference(assert_agrees):
    signs = ["=", "!=", "<", "<=", ">", ">="]
    for sign, bound_ns in product(signs, [-1, *BOUNDS_NS]):
        assert_agrees(traceql=parse(f"{{ duration {sign} {bound_ns}ns }}").root)


def test_search_for_running_spans_matches_reference(assert_agrees):
    ends_ns = [10, 11, 113, 114, 115, T0_NS + 2, T0_NS + 3, T0_NS + 100, T0_NS + 101]
    for end_min_ns, shortest_ns in product(ends_ns, [None, 100]):
        assert_agrees(service="a", end_min_ns=end_min_ns, duration_min_ns=shortest_ns)


def test_span_search_finds_running_span_whose_duration_overflows():
    spans = replace(span(1, 1), end_ns=LAST_NS), replace(span(2, 1), end_ns=5)

    async def search():
        async with async_temporary_store(batch(of_service("a", *spans))) as store:
            return await store.reader.find_spans(TraceQuery(end_min_ns=T0_NS + 10**12))

    assert [row.span.end_ns for row in asyncio.run(search()).spans] == [LAST_NS]
