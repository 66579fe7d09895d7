"""Each store finds and counts what the evaluation of one trace after the other does."""

import asyncio
import json
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store import MemoryStore, SeriesQuery, TraceQuery
from zerostate.stack.store.clickhouse.stringify import attribute_text
from zerostate.stack.traceql import parse

NAMES = ["a", "b", "it's", 'q"\\', "select", "café", "A\nb"]
LENGTH_MS = 80
VALUES = [1, 2, 2.5, "a", "x y", "Zürich", "٣", True]


def traffic(values):
    """Return batches of small traces: circles, missing parents and shared ids are in them.

    The spans of a trace come in several batches.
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
                of_service(f"s{place}", *spans[first + place : first + 60 : 3])
                for place in range(3)
            )
        )
        for first in range(0, len(spans), 60)
    ]


@pytest.fixture(scope="module")
def stores(backend, tmp_path_factory):
    """Return what asks the backend and the reference the same."""
    name, open_store = backend
    if name == "memory":
        pytest.skip("it is the reference")
    # ClickHouse has all attributes as text.
    values = map(attribute_text, VALUES) if name == "clickhouse" else VALUES
    batches, reference = traffic(list(values)), MemoryStore()

    async def ask_both(store, question):
        return [await question(one.reader) for one in (store, reference)]

    with asyncio.Runner() as runner:
        opened = open_store(tmp_path_factory.mktemp("store") / "data")
        writer, _ = runner.run(opened.__aenter__())
        for one in batches:
            runner.run(writer.write(one))
            runner.run(reference.write(one))
        yield lambda question: runner.run(ask_both(writer, question))
        runner.run(opened.__aexit__(None, None, None))


texts = st.sampled_from([*NAMES, "' or 1=1 --", "\\", "\n"]).map(json.dumps)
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
    st.builds("name = {}".format, texts),
    st.builds("span.k = {}".format, texts | numbers | st.just("true")),
    st.builds("span.K != {}".format, texts | numbers),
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
def test_the_same_traces_are_found(stores, query):
    try:
        asked = TraceQuery(traceql=parse(query).root, limit=100)
    except QuerySyntaxError:
        return  # some stages do not go together
    found, expected = stores(lambda reader: reader.find_traces(asked))
    assert [one.trace_id for one in found] == [one.trace_id for one in expected]


@given(spans=sets, function=functions, steps=st.sampled_from([1, 4, 9]))
def test_the_same_series_are_computed(stores, spans, function, steps):
    asked = SeriesQuery(
        metrics=parse(f"{spans} | {function}").root,
        start_ns=T0_NS,
        end_ns=T0_NS + LENGTH_MS * 10**6,
        step_ns=-(-LENGTH_MS * 10**6 // steps),
    )
    found, expected = (
        {one.labels: one.values for one in page.series}
        for page in stores(lambda reader: reader.series(asked))
    )
    assert found.keys() == expected.keys()
    for labels, values in found.items():
        assert values == pytest.approx(expected[labels]), labels
