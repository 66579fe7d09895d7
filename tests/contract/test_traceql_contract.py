"""Contract tests for TraceQL queries."""

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store import SeriesQuery, TraceQuery
from zerostate.stack.store.evaluation.matching import MAX_OVERLAP_NS, overlapping
from zerostate.stack.store.evaluation.structure import TraceTree
from zerostate.stack.store.evaluation.values import span_matches
from zerostate.stack.store.queries import comparison
from zerostate.stack.traceql import parse

STEP_NS = 1000 * MS_NS


@pytest.fixture(scope="module")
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
                    ("load", number + 0.5),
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
        ('{ "all" = "all" || name = "other" }', [4, 3, 2, 1]),
        ('{ "ann" = "all" || span.user = "ann" }', [3, 1]),
        ("{ kind = server && (span.items > 1) = false }", [1]),
        ("{ span.items / 2 = 1 }", [3, 2]),
        ("{ -.items / 2 = -1 && span.items / 2.0 = 1.5 }", [3]),
        ("{ span.items = 7 / 2 }", [3]),
        ("{ (span.items + childCount) / 2 = 1 }", [2, 1]),
        ("{ span.load / 2 = 0.75 }", [1]),
        ("{ (span.load + childCount) / 2 = 1.25 }", [1]),
        ("{ duration / 200ms = 1.5 }", [3]),
        ("{ childCount != nil && status = error }", [3]),
        ("{ trace:id = `3` && `2` = span:id }", [3]),
        ("{ link:traceID = `01` }", [2]),
        ("{ } | by(duration > 150ms) | count() = 2", [1]),
        ("{ " + " || ".join(f"span.items = {n}" for n in range(4, 64)) + " }", [4]),
        ("{ span.user = `x' or 1=1 --` }", []),
        ("{ span.user = `bob` } ->> { name = `query` }", [1]),
        ("{ status = error } <<- { name = `order` }", []),
        ("{ resource.service.name = `db` } <<- { }", [2]),
        ("{ } ->> ({ } > { duration < 100ms })", [1]),
    ],
)
def test_find_traces_with_traceql(query_shared_store, shop, query, traces):
    results = query_shared_store(
        shop, lambda reader: reader.find_traces(TraceQuery(traceql=parse(query).root))
    )
    assert [trace.trace_id[-1] for trace in results] == traces


def test_find_spans_with_traceql(query_shared_store, shop):
    query = parse("{ span.user = `ann` } >> { }").root
    page = query_shared_store(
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
        ("({ name = `none` } | rate()) / ({ } | rate())", {(): [0, 0, 0, 0]}),
        ("({ } | rate()) + ({ name = `none` } | rate())", {(): [2, 2, 2, 2]}),
        ("({ } | rate()) / ({ name = `none` } | rate())", {}),
        (
            "({ } | max_over_time(duration)) / (2 * 100ms) < 1 + 1 / 4",
            {(): [0.5, 1, None, None]},
        ),
        (
            "({ status = error } | rate()) / ({ } | rate()) > 0.1",
            {(): [None, None, 0.5, None]},
        ),
    ],
)
def test_metrics_functions_aggregate_spans_per_step(
    query_shared_store, shop, query, series
):
    series_query = SeriesQuery(
        metrics=parse(query).root,
        start_ns=T0_NS,
        end_ns=T0_NS + 4 * STEP_NS,
        step_ns=STEP_NS,
    )
    page = query_shared_store(shop, lambda reader: reader.series(series_query))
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


@pytest.mark.parametrize(
    "values",
    [
        ["it's", 'a "b" \\n', "two\nlines", "Zürich 😀", "a\0b", "null"],
        [2**63 - 1, 2**63 - 2, -(2**63)],
        [0.1, 1e-300, 3],
    ],
    ids=["text", "integers", "numbers"],
)
def test_resource_attributes_group_by_their_exact_value(query_store, values):
    series_query = SeriesQuery(
        metrics=parse("{ } | count_over_time() by (resource.k)").root,
        start_ns=T0_NS,
        end_ns=T0_NS + STEP_NS,
        step_ns=STEP_NS,
    )
    groups = [
        of_service(
            "a", *(span(count, n + 1) for n in range(count)), resource=(("k", v),)
        )
        for count, v in enumerate(values, 1)
    ]

    page = query_store([batch(*groups)], lambda reader: reader.series(series_query))

    # ClickHouse stores all attributes as strings.
    assert {str(each.labels[0][1]): each.values for each in page.series} == {
        str(value): (count,) for count, value in enumerate(values, 1)
    }


def test_compare_counts_selection_and_baseline(query_shared_store, shop):
    series_query = SeriesQuery(
        metrics=parse("{ name = `order` } | compare({ duration > 250ms })").root,
        start_ns=T0_NS,
        end_ns=T0_NS + 4 * STEP_NS,
        step_ns=4 * STEP_NS,
    )
    page = query_shared_store(shop, lambda reader: reader.series(series_query))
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


def test_each_compared_attribute_has_its_own_top_value(query_store, monkeypatch):
    monkeypatch.setattr(comparison, "MAX_FEW_SPANS", 0)
    keys = [f"key{number}" for number in range(20)]
    batches = [
        batch(of_service("a", span(number, 1, attributes=((key, "v"),))))
        for number, key in enumerate(keys, 1)
    ]
    series_query = SeriesQuery(
        metrics=parse("{ } | compare({ status = error }, 1)").root,
        start_ns=T0_NS,
        end_ns=T0_NS + STEP_NS,
        step_ns=STEP_NS,
    )

    page = query_store(batches, lambda reader: reader.series(series_query))

    counts = {each.labels[1]: each.values for each in page.series}
    assert [counts.get((f"span.{key}", "v")) for key in keys] == [(1,)] * len(keys)


def test_attributes_are_listed_with_scope(query_shared_store, shop):
    attributes = query_shared_store(shop, lambda reader: reader.attributes())
    assert list(map(str, attributes)) == [
        "resource.service.name",
        "span.items",
        "span.load",
        "span.user",
    ]


@pytest.mark.parametrize("query", ["{ }", "{ } | count() > 0"])
def test_overlapping_search_finds_spans_running_at_range_start(query_store, query):
    spans = [
        span(1, 1, start_ms=-1_200_000, duration_ms=1_200_000),
        span(2, 1, start_ms=-1_200_000, duration_ms=1_199_999),
        span(3, 1, start_ms=500, duration_ms=-2_000),
        span(4, 1, start_ms=1_001),
        span(5, 1, start_ms=-5, duration_ms=-1),
        span(6, 1, start_ms=-MAX_OVERLAP_NS // MS_NS - 1, duration_ms=10**9),
    ]
    search = TraceQuery(
        traceql=parse(query).root, start_min_ns=T0_NS, start_max_ns=T0_NS + STEP_NS
    )
    traces = query_store(
        [batch(of_service("a", *spans))],
        lambda reader: reader.find_traces(overlapping(search)),
    )
    assert [trace.trace_id[-1] for trace in traces] == [3, 1]


def test_conditions_and_labels_apply_to_one_event_or_link(query_store):
    events = (
        Event(T0_NS, "retry"),
        Event(T0_NS + 1, "exception", (("code", 1), ("type", "Timeout"))),
        Event(T0_NS + 9, "exception", (("code", 2), ("type", "Declined"))),
    )
    spans = span(1, 1, events=events, links=((7, 1), (8, 2))), span(2, 1)
    expected = {
        "{ event.type = `Timeout` && event.code = 2 }": {},
        "{ event.code > 1 && name != `` && event.code < 2 }": {},
        "{ event.type != `Timeout` }": {"Declined": 1},
        "{ event.type = `Declined` }": {"Declined": 1},
        "{ event:name = `exception` && event:timeSinceStart > 5ns }": {"Declined": 1},
        "{ event.code * 2 = 4 || event.code = 3 }": {"Declined": 1},
        "{ event:name = `retry` && event.type = nil }": {None: 1},
        "{ event.type = nil && event.code = nil }": {None: 1},
        "{ event:name = `exception` && !(event.type = `Timeout`) }": {},
        "{ event.code = 1 } | { event.code = 2 }": {"Declined": 1},
        "{ link:traceID = `7` && link:spanID = `2` }": {},
        "{ link:traceID = `8` && link:spanID = `2` }": {"Timeout": 1},
    }

    async def count(reader):
        results = {}
        for query in expected:
            metrics = parse(f"{query} | count_over_time() by (event.type)").root
            page = await reader.series(
                SeriesQuery(
                    metrics=metrics, start_ns=T0_NS, end_ns=T0_NS + 1, step_ns=1
                )
            )
            results[query] = {s.labels[0][1]: s.values[0] for s in page.series}
        return results

    assert query_store([batch(of_service("a", *spans))], count) == expected


def test_conditions_match_the_elements_of_arrays(query_store):
    values = [("globex",), ("acme", 'a"é'), "globex", (1, 2.5), (True,), "[globex"]
    spans = [
        span(
            *(number, 1, "get"),
            start_ms=-number,
            attributes=(("k", value),),
            events=(Event(T0_NS, "event", (("k", value),)),),
        )
        for number, value in enumerate(values, 1)
    ]
    expected = {
        "span.k = `globex`": [1, 3],
        ".k != `globex` && .k =~ `.*(globex|acme).*`": [2, 6],
        'span.k =~ `a".`': [2],
        "span.k > 2 || span.k = true": [4, 5],
        "event.k = `globex`": [1, 3],
        "event.k = `acme` && event:name = `event`": [2],
        "span.k = `globex` || rootName = `other`": [1, 3],
    }

    async def search(reader):
        results = {}
        for text in expected:
            query = TraceQuery(traceql=parse(f"{{ {text} }}").root)
            traces = await reader.find_traces(query)
            results[text] = [trace.trace_id[-1] for trace in traces]
            for trace in traces:
                # The API evaluates the condition again to list the matching spans.
                [row] = trace.spans
                assert span_matches(query.traceql.condition, row, TraceTree(trace))
        return results

    assert query_store([batch(of_service("a", *spans))], search) == expected
