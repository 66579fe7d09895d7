"""Differential tests of the segment store against the in-memory reference store."""

import itertools
from dataclasses import replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kit.stack.memory_store import MemoryStore
from kit.stack.span_strategies import (
    calls,
    crowd,
    in_order,
    queries,
    requests,
    trace_ids,
)
from kit.stack.spans import of_service, span
from zerostate.stack.otlp import SpanKind, encode_protobuf
from zerostate.stack.store import MetricsQuery, TraceQuery
from zerostate.stack.store.model.records import Operation
from zerostate.stack.store.queries import links_and_dependencies
from zerostate.stack.store.queries.search import Search
from zerostate.stack.store.queries.span_search import find_spans
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.parquet import to_parquet
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.rollup_cache import RollupCache
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.memtable import Memtable

_CROWD = [encode_protobuf(crowd)]


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """Yield a function that builds a snapshot from on-disk and in-memory segments."""
    files = SegmentFiles(tmp_path_factory.mktemp("segments"))
    engine = Engine(files)
    catalog = Catalog(files.directory / "catalog.db")
    rollups = RollupCache(catalog, files)
    numbers = itertools.count(1)

    def _stored(segments):
        built = []
        for bodies, is_on_disk in segments:
            recent = Memtable()
            recent.decode(bodies)
            recent.publish(bodies, range(1, 2))
            segment = recent.to_segment()
            if is_on_disk:
                contents = to_parquet(segment.table)
                segment = segment.on_disk(next(numbers), 0, contents)
                files.write(segment, contents)
            built.append(segment)
        return Snapshot(engine, rollups, tuple(built))

    yield _stored
    catalog.close()
    engine.close()


@st.composite
def _partitions(draw, sent, others=([], [], [], _CROWD)):
    """Draw a partition of requests into segments, each on disk or in memory."""
    bodies = draw(st.sampled_from(others)) + [
        encode_protobuf(request) for request in sent
    ]
    segments = []
    while bodies:
        count = draw(st.integers(1, len(bodies)))
        segments.append((bodies[:count], draw(st.booleans())))
        del bodies[:count]
    return segments


_segments = requests().flatmap(_partitions)
_segments_and_query = requests().flatmap(
    lambda sent: st.tuples(_partitions(sent), queries(sent))
)


@st.composite
def _calls_in_traces(draw):
    """Draw clients with at most one server, and producers with several consumers."""
    spans = []
    for number in range(1, draw(st.integers(1, 4)) + 1):
        kind = draw(st.sampled_from([SpanKind.CLIENT, SpanKind.PRODUCER]))
        topic = "messaging.destination.name", "z"
        known = [(), ("db.name", "x"), ("peer.service", "y"), topic]
        named = draw(st.sampled_from(known))
        spans.append(span(1, number, kind=kind, attributes=(named,) if named else ()))
        is_client = kind == SpanKind.CLIENT
        child_kind = SpanKind.SERVER if is_client else SpanKind.CONSUMER
        for child in range(draw(st.integers(0, 1 if is_client else 3))):
            child_id = number * 10 + child
            spans.append(
                span(1, child_id, parent=number, kind=child_kind, duration_ms=child)
            )
    return draw(st.permutations(spans))


def _result(coroutine):
    """Run a coroutine without an event loop, which would add 50% to the test time."""
    while True:
        try:
            coroutine.send(None)
        except StopIteration as ended:
            return ended.value


def _in_memory(segments):
    store = MemoryStore()
    for bodies, _ in segments:
        for body in bodies:
            _result(store.write_protobuf(body))
    return store.reader


def _rows(rows):
    return [replace(row, span=in_order(row.span)) for row in rows]


def _deduplicated(sent):
    """Remove duplicate requests, because metrics may count duplicate spans twice."""
    return [
        request for index, request in enumerate(sent) if request not in sent[:index]
    ]


def _without_ids(metrics):
    """Drop the exemplar's ids, because ties for the slowest span are broken arbitrarily."""
    return replace(metrics, slowest=metrics.slowest.duration_ns)


def _traces(traces):
    return [(trace.trace_id, _rows(trace.spans)) for trace in traces]


def _assert_pages_agree(stored, segments, query):
    snapshot, reader = stored(segments), _in_memory(segments)
    page = True
    while page:
        expected = _traces(_result(reader.find_traces(query)))
        page = Search(snapshot, query).run().traces
        assert _traces(page) == expected
        if page:
            last = page[-1]
            after = (last.spans[0].span.start_ns, last.trace_id)
            query = replace(query, after=after)


@given(_segments_and_query)
def test_trace_pages_match_reference(stored, case):
    _assert_pages_agree(stored, *case)


def _close_copy(trace, number, start_ns, name="op"):
    """Return a one-span request. Spans within the same microsecond are duplicates."""
    copy = replace(span(trace, number, name), start_ns=start_ns, end_ns=3000)
    return [of_service("a", copy)]


def _one_segment(*starts):
    """Return a segment with one span copy per (trace, start offset) pair."""
    copies = (_close_copy(trace, 1, 1000 + late_ns) for trace, late_ns in starts)
    return [(list(map(encode_protobuf, copies)), False)]


_close_starts = st.sampled_from([1000, 1001, 1002, 1999, 2000, 2001])
_close_copies = st.lists(
    st.tuples(
        st.integers(1, 5), st.integers(1, 2), _close_starts, st.sampled_from("xy")
    ),
    min_size=4,
    max_size=12,
    unique_by=lambda args: args[:3],
).flatmap(lambda drawn: _partitions([_close_copy(*args) for args in drawn], [[]]))


@pytest.mark.slow
@given(
    _close_copies,
    st.builds(
        TraceQuery,
        limit=st.integers(1, 2),
        operation=st.sampled_from([None, "x"]),
        start_min_ns=st.just(0) | _close_starts,
        start_max_ns=st.sampled_from([2001, 2**64 - 1]),
    ),
)
@example(_one_segment((1, 0), (2, 0), (3, 0), (3, 2)), TraceQuery(limit=1))
@example(
    _one_segment((1, 0), (1, 2), (2, 2), (3, 2), (4, 2)),
    TraceQuery(limit=1),
)
def test_pages_match_reference_when_duplicates_differ_in_start(stored, segments, query):
    _assert_pages_agree(stored, segments, query)
    expected = _result(_in_memory(segments).find_spans(query)).spans
    assert _rows(find_spans(stored(segments), query).spans) == _rows(expected)


@given(_segments_and_query)
def test_first_span_page_matches_reference(stored, case):
    segments, query = case
    expected = _result(_in_memory(segments).find_spans(query)).spans

    assert _rows(find_spans(stored(segments), query).spans) == _rows(expected)


@pytest.mark.slow
@given(_segments, trace_ids)
def test_trace_links_and_id_lookup_match_reference(stored, segments, trace_id):
    snapshot, reader = stored(segments), _in_memory(segments)
    trace = _result(reader.trace(trace_id))

    assert _traces(snapshot.traces([trace_id]).values()) == _traces(
        [trace] if trace else []
    )
    assert links_and_dependencies.links(snapshot, trace_id) == _result(
        reader.links(trace_id)
    )
    prefix = trace_id.hex()[:2]
    assert snapshot.trace_ids(prefix, 2) == _result(reader.trace_ids(prefix, 2))


@pytest.mark.slow
@given(requests().flatmap(lambda sent: _partitions(sent, [[]])))
def test_services_and_operations_match_reference(stored, segments):
    reader = _in_memory(segments)
    operations = {
        (service, operation)
        for service in _result(reader.services())
        for operation in _result(reader.operations(service))
    }

    merged = {
        (row.origin.service_name, Operation(row.span.name, row.span.kind))
        for trace in reader._traces()
        for row in trace.spans
    }

    # Copies are merged only within a segment. Otherwise each is listed under its own name,
    # even if it is superseded, or is unnamed and takes the name of another copy.
    assert merged & operations <= stored(segments).operations() <= merged | operations


@pytest.mark.slow
@given(requests(calls).flatmap(_partitions), st.sampled_from([(0, 2**64 - 1), (2, 5)]))
def test_dependencies_match_reference(stored, segments, times):
    expected = _result(_in_memory(segments).dependencies(*times))

    assert links_and_dependencies.dependencies(stored(segments), *times) == expected


@given(
    requests(calls).map(_deduplicated).flatmap(lambda sent: _partitions(sent, [[]])),
    st.sampled_from([{}, {"service": "a"}, {"step_minutes": 1}, {"last_minute": 0}]),
)
def test_operation_metrics_match_reference(stored, segments, query):
    metrics_query = MetricsQuery(**query)
    expected = _result(_in_memory(segments).operation_metrics(metrics_query))
    actual = stored(segments).operation_metrics(metrics_query)

    assert list(map(_without_ids, actual)) == list(map(_without_ids, expected))


@given(
    requests(_calls_in_traces())
    .map(_deduplicated)
    .flatmap(lambda sent: _partitions(sent, [[]])),
    st.sampled_from([{}, {"service": "a"}, {"step_minutes": 1}]),
)
def test_call_metrics_match_reference(stored, segments, query):
    metrics_query = MetricsQuery(**query)
    expected = _result(_in_memory(segments).call_metrics(metrics_query))

    assert stored(segments).call_metrics(metrics_query) == expected
