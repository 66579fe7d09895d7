"""Contract tests for TraceQL queries."""

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import SeriesQuery, TraceQuery
from zerostate.stack.traceql import parse

STEP_NS = 1000 * MS_NS


@pytest.fixture
def shop():
    """Return four two-service traces, one second apart. The third has an error."""
    web, db = [], []
    for number in range(1, 5):
        at_ms = (number - 1) * 1000
        web.append(
            span(
                *(number, 1, "order"),
                start_ms=at_ms,
                duration_ms=100 * number,
                kind=SpanKind.SERVER,
                links=((1, 1),) if number == 2 else (),
                attributes=(
                    ("user", "ann" if number % 2 else "bob"),
                    ("items", number),
                ),
            )
        )
        db.append(
            span(
                *(number, 2, "query"),
                parent=1,
                start_ms=at_ms + 10,
                duration_ms=50,
                error=number == 3,
            )
        )
    return [batch(of_service("web", *web)), batch(of_service("db", *db))]


@pytest.mark.parametrize(
    ("query", "traces"),
    [
        ("{ span.user = `ann` }", [3, 1]),
        ("{ resource.service.name = `web` && duration > 150ms }", [4, 3, 2]),
        ("{ span.user = `ann` } > { status = error }", [3]),
        ("{ status = error } < { name = `order` }", [3]),
        ("{ } | count() > 2", []),
        ("{ trace:rootName = `order` && trace:duration >= 300ms }", [4, 3]),
        ("{ span.user = `x' or 1=1 --` }", []),
        ("{ span.user = `bob` } ->> { name = `query` }", [1]),
        ("{ status = error } <<- { name = `order` }", []),
        ("{ resource.service.name = `db` } <<- { }", [2]),
        ("{ } ->> ({ } > { duration < 100ms })", [1]),
    ],
)
def test_find_traces_with_traceql(query_store, shop, query, traces):
    results = query_store(
        shop, lambda reader: reader.find_traces(TraceQuery(traceql=parse(query).root))
    )
    assert [trace.trace_id[-1] for trace in results] == traces


def test_find_spans_with_traceql(query_store, shop):
    query = parse("{ span.user = `ann` } >> { }").root
    page = query_store(
        shop, lambda reader: reader.find_spans(TraceQuery(traceql=query))
    )
    assert [(row.span.trace_id[-1], row.span.name) for row in page.spans] == [
        (3, "query"),
        (1, "query"),
    ]


@pytest.mark.parametrize(
    ("query", "series"),
    [
        ("{ } | rate()", {(): [2, 2, 2, 2]}),
        ("{ status = error } | count_over_time()", {(): [0, 0, 1, 0]}),
        (
            "{ name = `order` } | count_over_time() by (span.user)",
            {
                (("span.user", "ann"),): [1, 0, 1, 0],
                (("span.user", "bob"),): [0, 1, 0, 1],
            },
        ),
        (
            "{ kind = server } | max_over_time(duration) by (kind)",
            {(("kind", "server"),): [0.1, 0.2, 0.3, 0.4]},
        ),
        (
            "{ } | sum_over_time(span.items) by (resource.service.name)",
            {(("resource.service.name", "web"),): [1, 2, 3, 4]},
        ),
        (
            "{ } > { } | quantile_over_time(duration, .5, 1)",
            {(("p", 0.5),): [0.05] * 4, (("p", 1),): [0.05] * 4},
        ),
        (
            "{ name = `order` } | histogram_over_time(span.items)",
            {
                (("__bucket", 1),): [1, 0, 0, 0],
                (("__bucket", 2),): [0, 1, 0, 0],
                (("__bucket", 4),): [0, 0, 1, 1],
            },
        ),
        (
            "{ status = error } | count_over_time() by (rootName, span:childCount)",
            {(("rootName", "order"), ("childCount", 0)): [0, 0, 1, 0]},
        ),
        (
            "{ name = `query` } | max_over_time(trace:duration)",
            {(): [0.1, 0.2, 0.3, 0.4]},
        ),
        (
            "{ } | rate() by (name) | topk(1)",
            {(("name", "order"),): [1, 1, 1, 1]},
        ),
        (
            "({ status = error } | rate()) / ({ } | rate()) > 0.1",
            {(): [None, None, 0.5, None]},
        ),
    ],
)
def test_metrics_functions_aggregate_spans_per_step(query_store, shop, query, series):
    series_query = SeriesQuery(
        metrics=parse(query).root,
        start_ns=T0_NS,
        end_ns=T0_NS + 4 * STEP_NS,
        step_ns=STEP_NS,
    )
    page = query_store(shop, lambda reader: reader.series(series_query))
    assert {result.labels: list(result.values) for result in page.series} == series


def test_server_span_with_shared_id_is_not_root(query_store):
    called = span(1, 1, kind=SpanKind.CLIENT)
    served = span(1, 1, kind=SpanKind.SERVER, start_ms=1)
    other = span(2, 1, kind=SpanKind.SERVER)
    series_query = SeriesQuery(
        metrics=parse("{ nestedSetParent < 0 } | count_over_time() by (kind)").root,
        start_ns=T0_NS,
        end_ns=T0_NS + STEP_NS,
        step_ns=STEP_NS,
    )
    page = query_store(
        [batch(of_service("a", called)), batch(of_service("b", served, other))],
        lambda reader: reader.series(series_query),
    )
    assert {result.labels[0][1]: result.values for result in page.series} == {
        "client": (1,),
        "server": (1,),
    }


def test_compare_counts_selection_and_baseline(query_store, shop):
    series_query = SeriesQuery(
        metrics=parse("{ name = `order` } | compare({ duration > 250ms })").root,
        start_ns=T0_NS,
        end_ns=T0_NS + 4 * STEP_NS,
        step_ns=4 * STEP_NS,
    )
    page = query_store(shop, lambda reader: reader.series(series_query))
    # ClickHouse stores all attributes as strings.
    counts = {
        (group, name, str(value)): result.values
        for result in page.series
        for (_, group), (name, value) in [result.labels]
    }
    assert counts["selection", "span.items", "3"] == (1,)
    assert counts["baseline", "span.user", "ann"] == (1,)
    assert counts["baseline_total", "span.user", "None"] == (2,)
    assert counts["baseline", "resource.service.name", "web"] == (2,)


def test_attributes_are_listed_with_scope(query_store, shop):
    attributes = query_store(shop, lambda reader: reader.attributes())
    assert list(map(str, attributes)) == [
        "resource.service.name",
        "span.items",
        "span.user",
    ]
