"""Differential tests of the vectorised `Forest` against `TraceTree`."""

import random

import numpy as np
import pyarrow as pa
import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.spans import batch, of_service, span
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.evaluation import TraceTree
from zerostate.stack.store.queries.forest import Forest
from zerostate.stack.traceql.syntax import Relation

TRACES = 40


def traffic():
    """Return random spans, including duplicates, parent cycles and shared span ids."""
    draw = random.Random(3)
    spans = []
    for trace in range(1, TRACES + 1):
        size = draw.randint(1, 12)
        starts_ms = iter(draw.sample(range(99), 99))
        for number in range(1, size + 1):
            # Every fourth span shares its id with one or two server spans.
            ends = 1 if number % 4 else draw.randint(2, 3)
            parents = [0, number - 1, draw.randint(1, size), 99]
            spans += [
                span(
                    *(trace, number),
                    parent=draw.choice(parents),
                    start_ms=next(starts_ms),
                    kind=SpanKind.SERVER if end else SpanKind.CLIENT,
                )
                for end in range(ends)
            ]
    spans += draw.sample(spans, len(spans) // 5)
    draw.shuffle(spans)
    return spans


def key(span):
    return span.trace_id, span.start_ns


@pytest.fixture(scope="module")
def spans():
    return traffic()


@pytest.fixture(scope="module", params=["contiguous", "chunked", "fixed-size ids"])
def forest(spans, request):
    columns = {
        "trace_id": [span.trace_id for span in spans],
        "span_id": [span.span_id for span in spans],
        "parent_id": [span.parent_span_id or None for span in spans],
        "start_ns": [span.start_ns for span in spans],
        "duration_ns": [span.duration_ns for span in spans],
        "kind": [span.kind for span in spans],
    }
    table = pa.table(columns)
    if request.param == "fixed-size ids":
        for index, size in enumerate((16, 8, 8)):
            name = table.column_names[index]
            table = table.set_column(index, name, table[name].cast(pa.binary(size)))
    if request.param != "contiguous":
        table = pa.concat_tables([table[:7], table[7:7], table[7:]])
    return Forest(table)


@pytest.fixture(scope="module")
def trees(spans):
    store = MemoryStore()
    store._index.add(batch(of_service("web", *spans)).resource_spans)
    return [
        TraceTree(store.reader._trace(number.to_bytes(16, "big")))
        for number in range(1, TRACES + 1)
    ]


def keys_of(forest, rows):
    starts = forest.table["start_ns"].to_pylist()
    traces = forest.table["trace_id"].to_pylist()
    return {(traces[row], starts[row]) for row in np.flatnonzero(rows)}


@pytest.mark.parametrize("relation", Relation)
@pytest.mark.parametrize("share", [0.1, 0.5, 1])
def test_related_matches_trace_tree(forest, trees, relation, share):
    draw = random.Random(share)
    left = np.array([draw.random() < share for _ in range(len(forest))])
    chosen = keys_of(forest, left)
    expected = set()
    for tree in trees:
        ids = {row.span.span_id for row in tree.spans if key(row.span) in chosen}
        expected |= {
            key(row.span) for row in tree.spans if tree.has(row, relation, ids)
        }
    actual = forest.related(relation, left, forest.trace)
    assert keys_of(forest, actual) == expected


def test_relations_do_not_cross_spansets(forest):
    everything = np.ones(len(forest), np.bool_)
    each_alone = np.arange(len(forest))
    for relation in (Relation.DESCENDANT, Relation.ANCESTOR, Relation.SIBLING):
        assert not forest.related(relation, everything, each_alone).any()


def test_roots_and_child_counts_match_trace_tree(forest, trees):
    spans = [(tree, row.span) for tree in trees for row in tree.spans]
    assert keys_of(forest, forest.is_root) == {
        key(span) for _, span in spans if not span.parent_span_id
    }
    assert keys_of(forest, forest.child_counts() > 1) == {
        key(span) for tree, span in spans if tree.child_count(span) > 1
    }


def test_empty_and_short_ids_are_tolerated():
    columns = {
        "trace_id": [b"", b"", b"short", b"short", bytes(range(16))],
        "span_id": [b"a", b"", b"a", b"b", bytes(range(8))],
        "parent_id": [None, b"a", None, b"a", b"a"],
        "start_ns": range(5),
        "duration_ns": [1] * 5,
        "kind": [SpanKind.INTERNAL] * 5,
    }

    forest = Forest(pa.table(columns))

    assert forest.trace.tolist() == [0, 0, 1, 1, 2]
    assert forest.child_counts().tolist() == [1, 0, 1, 0, 0]
