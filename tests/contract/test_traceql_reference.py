"""Differential tests of each store against the reference TraceQL evaluator."""

import asyncio
import json
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store import SeriesQuery, TraceQuery
from zerostate.stack.store.clickhouse.stringify import attribute_text
from zerostate.stack.store.queries import comparison
from zerostate.stack.traceql import parse

NAMES = ["a", "b", "it's", 'q"\\', "select", "café", "A\nb"]
LENGTH_MS = 80
VALUES = [1, 2, 2.5, "a", "x y", "Zürich", "٣", True]


def traffic(values):
    """Return batches of small traces with parent cycles, orphans and shared span ids.

    Each trace is split across several batches.
    """
    draw = random.Random(7)
    spans = []
    for trace in range(1, 41):
        size = draw.randint(1, 9)
        calls = draw.choice([0, draw.randint(1, size)])
        for number in range(1, size + 1):
            kind = SpanKind.CLIENT if number == calls else draw.choice(list(SpanKind))
            shares = number == calls + 1 > 1
            spans.append(
                span(
                    *(trace, number - shares, draw.choice(NAMES)),
                    parent=draw.choice([0, number - 1, draw.randint(1, size), 99]),
                    start_ms=draw.randint(0, LENGTH_MS - 1),
                    duration_ms=draw.randint(0, 9),
                    kind=SpanKind.SERVER if shares else kind,
                    error=draw.random() < 0.3,
                    attributes=tuple(
                        (key, draw.choice(values))
                        for key in ("k", "K")
                        if draw.random() < 0.7
                    ),
                    events=(Event(T0_NS, draw.choice(NAMES)),) * draw.randint(0, 1),
                )
            )
    draw.shuffle(spans)
    return [
        batch(
            *(
                of_service(f"s{index}", *spans[first + index : first + 60 : 3])
                for index in range(3)
            )
        )
        for first in range(0, len(spans), 60)
    ]


@pytest.fixture(scope="module")
def stores(backend, tmp_path_factory):
    """Yield a function that runs a query on both the backend and the reference store."""
    name, open_store = backend
    if name == "memory":
        pytest.skip("the memory store is the reference")
    # ClickHouse stores all attributes as strings.
    values = map(attribute_text, VALUES) if name == "clickhouse" else VALUES
    batches, reference = traffic(list(values)), MemoryStore()

    async def query_both(reader, query):
        return [await query(each) for each in (reader, reference.reader)]

    with asyncio.Runner() as runner:
        opened = open_store(tmp_path_factory.mktemp("store") / "data")
        writer, reader = runner.run(opened.__aenter__())
        for request in batches:
            runner.run(writer.write(request))
            runner.run(reference.write(request))
        yield lambda query: runner.run(query_both(reader, query))
        runner.run(opened.__aexit__(None, None, None))


strings = st.sampled_from([*NAMES, "' or 1=1 --", "\\", "\n"]).map(json.dumps)
numbers = st.sampled_from(["1", "2", "2.5", "4ms"])
patterns = st.sampled_from(
    [r"caf\W", r"\w+", r"\pL+", r"\d", "(?i)a.b", "a|b", r"\Qx y", "[[:alpha:]]", ".*é"]
)
conditions = st.one_of(
    st.builds(
        "{} {} `{}`".format,
        st.sampled_from(["name", "span.k", "rootName", "event:name"]),
        st.sampled_from(["=~", "!~"]),
        patterns,
    ),
    st.just(""),
    st.builds("name = {}".format, strings),
    st.builds("span.k = {}".format, strings | numbers | st.just("true")),
    st.builds("span.K != {}".format, strings | numbers),
    st.builds("duration > {}".format, st.just("4ms")),
    st.builds("resource.service.name = {}".format, st.sampled_from(["`s0`", "`s1`"])),
    st.sampled_from(
        [
            *("status = error", "kind = server", "nestedSetParent < 0"),
            *("rootName = `a`", "trace:duration > 40ms", "span:childCount > 1"),
            *("rootServiceName = `s1` && status = error", "event:name = `b`"),
        ]
    ),
).map("{{ {} }}".format)
OPERATORS = [
    ">",
    ">>",
    "<",
    "<<",
    "~",
    "!>",
    "!>>",
    "!<",
    "!<<",
    "!~",
    "&>",
    "&>>",
    "&<",
    "&<<",
    "&~",
    "&&",
    "||",
]
sets = st.recursive(
    conditions,
    lambda inner: st.builds(
        "({} {} {})".format, inner, st.sampled_from(OPERATORS), inner
    ),
    max_leaves=3,
)
stages = st.sampled_from(
    [
        *("count() > 1", "avg(duration) > 3ms", "max(span.k) = 2", "by(name)"),
        *("by(span.k) | count() > 1", "by(name) | coalesce()", "{ status = error }"),
        *("min(duration) + sum(span.k) * 2 > 1", "{ } > { }", "select(span.k)"),
    ]
)
pipelines = st.builds(
    lambda first, then: " | ".join([first, *then]), sets, st.lists(stages, max_size=2)
)
functions = st.sampled_from(
    [
        *("rate()", "count_over_time() by (name)", "sum_over_time(duration)"),
        *("avg_over_time(span.k) by (span.K, kind)", "min_over_time(span.k)"),
        *("quantile_over_time(duration, .5, .9) by (resource.service.name)",),
        *("histogram_over_time(duration)", "count_over_time() by (rootName)"),
        "compare({ status = error }, 100)",
    ]
)


@given(query=pipelines)
def test_trace_search_matches_reference(stores, query):
    try:
        search = TraceQuery(traceql=parse(query).root, limit=100)
    except QuerySyntaxError:
        return  # some combinations of stages are invalid
    actual, expected = stores(lambda reader: reader.find_traces(search))
    assert [trace.trace_id for trace in actual] == [
        trace.trace_id for trace in expected
    ]


@given(spans=sets, function=functions, steps=st.sampled_from([1, 4, 9]))
def test_series_match_reference(stores, spans, function, steps):
    _assert_series_match(stores, f"{spans} | {function}", steps)


@pytest.mark.parametrize("max_values", [1, 10**6], ids=["alone", "in batches"])
@pytest.mark.parametrize(("spans", "steps"), [("{ }", 1), ("{ } > { }", 4)])
def test_comparison_in_sql_matches_reference(
    stores, monkeypatch, spans, steps, max_values
):
    monkeypatch.setattr(comparison, "MAX_FEW_SPANS", 0)
    monkeypatch.setattr(comparison, "_MAX_BATCH_VALUES", max_values)

    _assert_series_match(stores, f"{spans} | compare({{ status = error }}, 100)", steps)


def _assert_series_match(stores, text, steps):
    series_query = SeriesQuery(
        metrics=parse(text).root,
        start_ns=T0_NS,
        end_ns=T0_NS + LENGTH_MS * 10**6,
        step_ns=-(-LENGTH_MS * 10**6 // steps),
    )
    actual, expected = (
        {series.labels: series.values for series in page.series}
        for page in stores(lambda reader: reader.series(series_query))
    )
    assert actual.keys() == expected.keys()
    for labels, values in actual.items():
        assert values == pytest.approx(expected[labels]), labels
