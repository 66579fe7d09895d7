"""How spans relate is the same for many traces at once and for one after the other."""

import random

import numpy as np
import pyarrow as pa
import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import MemoryStore
from zerostate.stack.store.evaluation import TraceTree
from zerostate.stack.store.queries.forest import Forest
from zerostate.stack.traceql.syntax import Relation

TRACES = 40


def traffic():
    """Return spans of some traces, among them copies, circles and ids that ends share."""
    draw = random.Random(3)
    spans = []
    for trace in range(1, TRACES + 1):
        size = draw.randint(1, 12)
        starts_ms = iter(draw.sample(range(99), 99))
        for number in range(1, size + 1):
            # Of every fourth call both ends have one id, and some have two servers.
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


def key(one):
    return one.trace_id, one.start_ns


@pytest.fixture(scope="module")
def spans():
    return traffic()


@pytest.fixture(scope="module", params=["whole", "in parts", "of fixed size"])
def forest(spans, request):
    columns = {
        "trace_id": [one.trace_id for one in spans],
        "span_id": [one.span_id for one in spans],
        "parent_id": [one.parent_span_id or None for one in spans],
        "start_ns": [one.start_ns for one in spans],
        "kind": [one.kind for one in spans],
    }
    table = pa.table(columns)
    if request.param == "of fixed size":
        for at, size in enumerate((16, 8, 8)):
            name = table.column_names[at]
            table = table.set_column(at, name, table[name].cast(pa.binary(size)))
    if request.param != "whole":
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
def test_spans_relate_as_in_the_tree_of_their_trace(forest, trees, relation, share):
    draw = random.Random(share)
    left = np.array([draw.random() < share for _ in range(len(forest))])
    chosen = keys_of(forest, left)
    expected = set()
    for tree in trees:
        ids = {one.span.span_id for one in tree.spans if key(one.span) in chosen}
        expected |= {
            key(one.span) for one in tree.spans if tree.has(one, relation, ids)
        }
    found = forest.related(relation, left, forest.trace)
    assert keys_of(forest, found) == expected


def test_spans_of_different_sets_do_not_relate(forest):
    everything = np.ones(len(forest), np.bool_)
    each_alone = np.arange(len(forest))
    for relation in (Relation.DESCENDANT, Relation.ANCESTOR, Relation.SIBLING):
        assert not forest.related(relation, everything, each_alone).any()


def test_roots_and_children_are_those_of_the_trees(forest, trees):
    spans = [(tree, one.span) for tree in trees for one in tree.spans]
    assert keys_of(forest, forest.is_root) == {
        key(one) for _, one in spans if not one.parent_span_id
    }
    assert keys_of(forest, forest.child_counts() > 1) == {
        key(one) for tree, one in spans if tree.child_count(one) > 1
    }


def test_ids_that_another_program_left_empty_or_short_are_taken_as_they_are():
    columns = {
        "trace_id": [b"", b"", b"short", b"short", bytes(range(16))],
        "span_id": [b"a", b"", b"a", b"b", bytes(range(8))],
        "parent_id": [None, b"a", None, b"a", b"a"],
        "start_ns": range(5),
        "kind": [SpanKind.INTERNAL] * 5,
    }

    forest = Forest(pa.table(columns))

    assert forest.trace.tolist() == [0, 0, 1, 1, 2]
    assert forest.child_counts().tolist() == [1, 0, 1, 0, 0]
