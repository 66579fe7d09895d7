"""Property tests: the segments' service graph equals the reference for any partition."""

import asyncio

from hypothesis import given
from hypothesis import strategies as st

from kit.stack.call_trees import call_trees
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import of_service, span
from zerostate.stack.otlp import SpanKind, encode_protobuf
from zerostate.stack.store import MetricsQuery
from zerostate.stack.store.aggregates.call_metrics import call_metrics
from zerostate.stack.store.segments.rollups.service_graph import (
    ServiceGraph,
    edge_parts_of,
    finalise_calls,
    merged,
)
from zerostate.stack.store.segments.write.memtable import Memtable

QUERY = MetricsQuery(step_minutes=1)


def graph_of(groups):
    bodies, memtable = [encode_protobuf(groups)], Memtable()
    memtable.decode(bodies)
    memtable.publish(bodies, range(1, 2))
    return ServiceGraph.of_spans(memtable.to_segment().table)


def edges_of(graphs):
    return call_metrics(lambda query: edge_parts_of(graphs, query), QUERY)


@given(st.randoms(use_true_random=True), st.integers(1, 4))
def test_edges_match_reference_after_finalisation_and_compaction(draw, segments):
    groups = call_trees(draw, traces=6)

    async def reference():
        store = MemoryStore()
        await store.write_protobuf(encode_protobuf(groups))
        return await store.reader.call_metrics(QUERY)

    expected = asyncio.run(reference())
    graphs = {n: graph_of(groups[n::segments]) for n in range(segments)}

    assert edges_of(list(graphs.values())) == expected
    graphs |= finalise_calls(graphs, [0])
    assert edges_of([merged(list(graphs.values()))]) == expected
    graphs |= finalise_calls(graphs, list(graphs))
    assert edges_of(list(graphs.values())) == expected


def test_frequent_operation_is_retained_only_if_it_calls_a_service():
    traces = range(1, 1_200)
    server = {"kind": SpanKind.SERVER}
    first = graph_of(
        [
            of_service("proxy", *(span(n, 1, **server) for n in traces)),
            of_service("cron", *(span(n, 9) for n in traces)),
            of_service("app", span(1, 2, parent=1, **server)),
        ]
    )
    late = [of_service("app", *(span(n, 2, parent=1, **server) for n in traces[1:]))]

    [edge] = edges_of([first, graph_of(late)])

    assert edge.client_durations.span_count == len(traces)
    assert len(first.ends["id"]) == len(traces) + 1


_QUERIES = st.tuples(*map(st.integers, (1, 0, 0, 0, 0), (2, 1, 2, 6, 6)))


@given(st.lists(_QUERIES, min_size=1, max_size=30))
def test_duplicate_queries_match_reference(queries):
    groups = [
        of_service(
            "web",
            span(
                1,
                number,
                parent=parent,
                kind=SpanKind.CLIENT,
                start_ms=start_ms,
                duration_ms=duration_ms,
                attributes=(("db.system", f"db{database}"),),
            ),
            scope=f"scope{scope}",
        )
        for number, (parent, database, scope, start_ms, duration_ms) in enumerate(
            queries, 10
        )
    ]
    store = MemoryStore()
    asyncio.run(store.write_protobuf(encode_protobuf(groups)))

    assert edges_of([graph_of(groups)]) == asyncio.run(store.reader.call_metrics(QUERY))
