"""The reference TraceQL evaluator, tested on this trace:

order (web, 100 ms)
├─ check (web, 10 ms)
│  └─ query (stock, 5 ms, failed)
├─ charge (pay, 60 ms)
│  ├─ query (pay, 5 ms)
│  └─ send (pay, 20 ms, failed)
└─ late (web), whose parent is missing
"""

import asyncio

import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store.evaluation import TraceTree, span_sets
from zerostate.stack.traceql import parse

EXCEPTION = Event(T0_NS + 3_000_000, "exception", (("exception.message", "no money"),))
RETRY = Event(T0_NS + 9_000_000, "retry")


@pytest.fixture(scope="module")
def trace():
    store = MemoryStore()
    web = of_service(
        "web",
        span(
            1,
            1,
            "order",
            duration_ms=100,
            kind=SpanKind.SERVER,
            attributes=(("user", "ann"), ("items", 3), ("tags", ("new", "gift"))),
        ),
        span(
            1,
            2,
            "check",
            parent=1,
            start_ms=1,
            duration_ms=10,
            attributes=(("cached", True), ("ratio", 0.5)),
        ),
        span(1, 8, "late", parent=99, start_ms=90),
        resource=(("region", "eu"),),
    )
    stock = of_service(
        "stock",
        span(
            1,
            3,
            "query",
            parent=2,
            start_ms=2,
            duration_ms=5,
            error=True,
            attributes=(("rows", 10),),
        ),
    )
    pay = of_service(
        "pay",
        span(
            1,
            4,
            "charge",
            parent=1,
            start_ms=20,
            duration_ms=60,
            attributes=(("region", "us"), ("user", "bob")),
        ),
        span(
            1,
            5,
            "query",
            parent=4,
            start_ms=21,
            duration_ms=5,
            attributes=(("rows", 30),),
        ),
        span(
            1,
            6,
            "send",
            parent=4,
            start_ms=30,
            duration_ms=20,
            error=True,
            events=(EXCEPTION, RETRY),
            links=((7, 7),),
        ),
        scope="bank",
    )
    store._index.add(batch(web, stock, pay).resource_spans)
    return store.reader._trace(bytes(15) + b"\1")


def span_names(query, trace):
    """Return the space-separated span names of each resulting spanset."""
    sets = span_sets(parse(query).root, trace)
    return [" ".join(row.span.name for row in span_set.spans) for span_set in sets]


ALL = "order check query charge query send late"


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ("{ }", ALL),
        ("{ name = `check` }", "check"),
        ("{ name != `check` && kind = server }", "order"),
        ("{ duration >= 60ms }", "order charge"),
        ("{ status = error }", "query send"),
        ("{ span.user =~ `a.*` }", "order"),
        ("{ span.user =~ `a` }", ""),
        ("{ span.user !~ `a.*` }", "charge"),
        ("{ span.user != nil }", "order charge"),
        ("{ span.user = nil && resource.service.name = `pay` }", "query send"),
        ("{ span.user != `ann` }", "charge"),
        ("{ span.items = 3.0 }", "order"),
        ("{ span.items = `3` }", ""),
        ("{ span.user = 3 }", ""),
        ("{ span.cached }", "check"),
        ("{ !span.cached }", "order query charge query send late"),
        ("{ span.ratio * 4 - 1 = 1 }", "check"),
        ("{ span.rows / 0 = 1 }", ""),
        ("{ span.tags = `gift` }", "order"),
        ("{ span.tags != `gift` }", ""),
        ("{ span.tags != `old` }", "order"),
        ("{ .region = `eu` }", "order check late"),
        ("{ .region = `us` }", "charge"),
        ("{ event:name = `retry` }", "send"),
        ("{ event.exception.message =~ `.*money` }", "send"),
        ("{ event:timeSinceStart < 0ms }", "send"),
        ("{ link:traceID = `00000000000000000000000000000007` }", "send"),
        ("{ instrumentation:name = `bank` }", "charge query send"),
        ("{ trace:rootName = `order` && trace:duration = 100ms }", ALL),
        ("{ trace:rootService = `pay` }", ""),
        ("{ span:childCount = 2 }", "order charge"),
        ("{ nestedSetParent < 0 }", "order"),
        ("{ span:id = `0000000000000003` }", "query"),
        ("{ span:parentID = `0000000000000063` }", "late"),
        # Spanset operators
        ("{ name = `late` } && { name = `order` }", "order late"),
        ("{ name = `late` } && { name = `none` }", ""),
        ("{ name = `late` } || { name = `none` }", "late"),
        ("{ name = `order` } > { }", "check charge"),
        ("{ name = `order` } >> { status = error }", "query send"),
        ("{ status = error } < { }", "check charge"),
        ("{ status = error } << { }", "order check charge"),
        ("{ name = `query` } ~ { }", "send"),
        ("{ } !< { }", "query query send late"),
        ("{ name = `charge` } !>> { name = `query` }", "query"),
        ("{ name = `send` } !~ { }", "order check query charge send late"),
        ("{ duration > 50ms } &> { status = error }", "charge send"),
        ("{ name = `order` } &>> { name = `query` }", "order query query"),
        ("{ name = `query` } &~ { name = `send` }", "query send"),
        # Pipelines
        ("{ status = error } | count() = 2", "query send"),
        ("{ status = error } | count() > 2", ""),
        (
            "{ } | { name = `query` } | max(span.rows) - min(span.rows) = 20",
            "query query",
        ),
        ("{ name = `query` } | avg(duration) = 5ms", "query query"),
        ("{ name = `order` } | avg(span.rows) > 0", ""),
        ("sum(span.rows) = 40", ALL),
        ("({ name = `query` } | count() = 2) && { name = `send` }", "query query send"),
        ("({ name = `query` } | count() = 3) && { name = `send` }", ""),
    ],
)
def test_query_selects_expected_spans(query, names, trace):
    assert span_names(query, trace) == ([names] if names else [])


def test_by_splits_and_coalesce_merges_spansets(trace):
    by = "{ } | by(resource.service.name)"

    assert span_names(by, trace) == ["order check late", "query", "charge query send"]
    assert span_names(f"{by} | count() > 1", trace) == [
        "order check late",
        "charge query send",
    ]
    assert span_names(f"{by} | count() = 1 | coalesce()", trace) == ["query"]
    assert span_names(f"{by} | coalesce()", trace) == [ALL]
    sets = span_sets(parse(f"{by} | by(span.user)").root, trace)
    assert [span_set.by for span_set in sets][:2] == [("web", "ann"), ("web", None)]


def test_spans_in_parent_cycle_get_nested_set_intervals():
    store = MemoryStore()
    spans = (span(1, 1, parent=2), span(1, 2, parent=1), span(1, 3, parent=1))
    asyncio.run(store.write(batch(of_service("web", *spans))))
    tree = TraceTree(asyncio.run(store.reader.trace(trace_id(1))))

    assert tree.intervals == {
        span_id(1): (1, 6),
        span_id(2): (2, 3),
        span_id(3): (4, 5),
    }
