"""The durable store answers as the one in memory, whose code is plain to read."""

import itertools
from dataclasses import replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kit.stack.alike_spans import (
    calls,
    crowd,
    in_order,
    queries,
    requests,
    trace_ids,
)
from kit.stack.spans import of_service, span
from zerostate.stack.otlp import SpanKind, encode_protobuf
from zerostate.stack.store import MemoryStore, MetricsQuery, TraceQuery
from zerostate.stack.store.queries import links_and_dependencies
from zerostate.stack.store.queries.search import Search
from zerostate.stack.store.queries.span_search import find_spans
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.parquet import to_parquet
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.rollup_cache import Rollups
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.memtable import Recent

_CROWD = [encode_protobuf(crowd)]


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """Store requests in segments, each on disk or in memory, and return the snapshot."""
    files = SegmentFiles(tmp_path_factory.mktemp("segments"))
    engine = Engine(files)
    catalog = Catalog(files.directory / "catalog.db")
    rollups = Rollups(catalog, files)
    numbers = itertools.count(1)

    def _stored(segments):
        made = []
        for bodies, is_on_disk in segments:
            recent = Recent()
            recent.decode(bodies)
            recent.publish(bodies, range(1, 2))
            segment = recent.whole()
            if is_on_disk:
                contents = to_parquet(segment.table)
                segment = segment.on_disk(next(numbers), 0, contents)
                files.write(segment, contents)
            made.append(segment)
        return Snapshot(engine, rollups, tuple(made))

    yield _stored
    catalog.close()
    engine.close()


@st.composite
def _spread(draw, sent, others=([], [], [], _CROWD)):
    """Draw how requests are spread over segments, and which of these are on disk."""
    bodies = draw(st.sampled_from(others)) + [encode_protobuf(one) for one in sent]
    segments = []
    while bodies:
        taken = draw(st.integers(1, len(bodies)))
        segments.append((bodies[:taken], draw(st.booleans())))
        del bodies[:taken]
    return segments


_segments = requests().flatmap(_spread)
_segments_and_query = requests().flatmap(
    lambda sent: st.tuples(_spread(sent), queries(sent))
)


@st.composite
def _calls_in_traces(draw):
    """Draw clients with one server each at most, and producers with several consumers."""
    spans = []
    for number in range(1, draw(st.integers(1, 4)) + 1):
        kind = draw(st.sampled_from([SpanKind.CLIENT, SpanKind.PRODUCER]))
        topic = "messaging.destination.name", "z"
        known = [(), ("db.name", "x"), ("peer.service", "y"), topic]
        named = draw(st.sampled_from(known))
        spans.append(span(1, number, kind=kind, attributes=(named,) if named else ()))
        is_client = kind == SpanKind.CLIENT
        below = SpanKind.SERVER if is_client else SpanKind.CONSUMER
        for child in range(draw(st.integers(0, 1 if is_client else 3))):
            own = number * 10 + child
            spans.append(span(1, own, parent=number, kind=below, duration_ms=child))
    return draw(st.permutations(spans))


def _result(coroutine):
    """Run one that only lets others run: an event loop for each takes a third of the time."""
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


def _unrepeated(sent):
    """Return `sent` without what was sent again: stores need not recognise spans."""
    return [one for at, one in enumerate(sent) if one not in sent[:at]]


def _without_ids(metrics):
    """Return `metrics` without the ids of the slowest span, where several are."""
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
def test_every_page_of_traces_is_the_same(stored, asked):
    _assert_pages_agree(stored, *asked)


def _close_copy(trace, number, start_ns, name="op"):
    """Return a request with a span; those of one microsecond are copies of each other."""
    one = replace(span(trace, number, name), start_ns=start_ns, end_ns=3000)
    return [of_service("a", one)]


def _one_segment(*starts):
    """Return a segment with a copy of a span for each trace and start."""
    copies = (_close_copy(trace, 1, 1000 + late_ns) for trace, late_ns in starts)
    return [(list(map(encode_protobuf, copies)), False)]


_close_starts = st.sampled_from([1000, 1001, 1002, 1999, 2000, 2001])
_close_copies = st.lists(
    st.tuples(
        st.integers(1, 5), st.integers(1, 2), _close_starts, st.sampled_from("xy")
    ),
    min_size=4,
    max_size=12,
    unique_by=lambda one: one[:3],
).flatmap(lambda drawn: _spread([_close_copy(*one) for one in drawn], [[]]))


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
def test_pages_are_the_same_if_copies_of_a_span_start_apart(stored, segments, query):
    _assert_pages_agree(stored, segments, query)
    expected = _result(_in_memory(segments).find_spans(query)).spans
    assert _rows(find_spans(stored(segments), query).spans) == _rows(expected)


@given(_segments_and_query)
def test_the_first_page_of_spans_is_the_same(stored, asked):
    segments, query = asked
    expected = _result(_in_memory(segments).find_spans(query)).spans

    assert _rows(find_spans(stored(segments), query).spans) == _rows(expected)


@given(_segments, trace_ids)
def test_what_is_known_of_a_trace_is_the_same(stored, segments, trace_id):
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


@given(requests().flatmap(lambda sent: _spread(sent, [[]])))
def test_services_and_operations_are_the_same(stored, segments):
    reader = _in_memory(segments)
    operations = {
        (service, one)
        for service in _result(reader.services())
        for one in _result(reader.operations(service))
    }

    assert stored(segments).operations() == operations


@given(requests(calls).flatmap(_spread), st.sampled_from([(0, 2**64 - 1), (2, 5)]))
def test_the_calls_between_services_are_the_same(stored, segments, times):
    expected = _result(_in_memory(segments).dependencies(*times))

    assert links_and_dependencies.dependencies(stored(segments), *times) == expected


@given(
    requests(calls).map(_unrepeated).flatmap(lambda sent: _spread(sent, [[]])),
    st.sampled_from([{}, {"service": "a"}, {"step_minutes": 1}, {"last_minute": 0}]),
)
def test_what_spans_add_up_to_is_the_same(stored, segments, query):
    asked = MetricsQuery(**query)
    expected = _result(_in_memory(segments).operation_metrics(asked))
    found = stored(segments).operation_metrics(asked)

    assert list(map(_without_ids, found)) == list(map(_without_ids, expected))


@given(
    requests(_calls_in_traces())
    .map(_unrepeated)
    .flatmap(lambda sent: _spread(sent, [[]])),
    st.sampled_from([{}, {"service": "a"}, {"step_minutes": 1}]),
)
def test_what_calls_add_up_to_is_the_same(stored, segments, query):
    asked = MetricsQuery(**query)
    expected = _result(_in_memory(segments).call_metrics(asked))

    assert stored(segments).call_metrics(asked) == expected
