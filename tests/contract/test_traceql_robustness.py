"""Every TraceQL query within the length limit gets a result or status 400."""

import asyncio

import httpx
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from starlette.applications import Starlette

from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.api.tempo import tempo_routes
from zerostate.stack.otlp import Event
from zerostate.stack.traceql.fields import CONSTANTS, INTRINSICS
from zerostate.stack.traceql.parser import MAX_LABELS
from zerostate.stack.traceql.tokens import MAX_QUERY_CHARS
from zerostate.stack.traceql.tree import MAX_HEIGHT, MAX_NODES

RANGE = {"start": T0_NS // 10**9, "end": T0_NS // 10**9 + 2, "step": "1s"}
VALUES = [1, -(2**63), 1.7e308, 1.7e308, float("nan"), "a", "5", True, (1, "a")]


def one_of(words):
    return st.sampled_from(words.split())


def text(template, *parts):
    # A closure keeps the parts out of the strategy's repr, which would grow exponentially.
    @st.composite
    def filled(draw):
        return template.format(*map(draw, parts))

    return filled()


def nested(leaves, operators, *templates):
    return st.recursive(
        leaves,
        lambda inner: st.one_of(
            text("({} {} {})", inner, operators, inner),
            *(text(template, inner) for template in templates),
        ),
        max_leaves=3,
    )


attributes = text(
    "{}.{}",
    st.sampled_from(["span", "resource", "event", "link", "instrumentation", ""]),
    one_of("""k k k absent service.name "" "'" "a\0b" "%s{}" """),
)
fields = attributes | st.sampled_from(sorted(INTRINSICS))
constants = one_of(
    "0 1 -1 2.5 1e308 5e-324 1ms 200y 9223372036854775807 -9223372036854775808"
)
strings = one_of(r""" "" "a" "'" "\\" "\x00" ".*" "%(a)s" "{a:b}" """)
signs = one_of("+ - * / % ^")
orders = one_of("= != < <= > >=")
numbers = nested(
    attributes
    | constants
    | one_of("duration childCount traceDuration event:timeSinceStart nestedSetParent"),
    signs,
    "(- {} )",
)
operands = fields | strings | numbers | st.sampled_from(sorted(CONSTANTS))
conditions = nested(
    attributes
    | text("{} {} {}", numbers, orders, numbers)
    | text("{} {} {}", operands, orders, operands)
    | text("{} {} {}", fields | strings, one_of("= != =~ !~"), strings)
    | text("{} {} nil", operands, one_of("= !=")),
    one_of("&& && ||"),
    "!({} )",
    "({} ) != false",
)
filters = text("{{ {} }}", conditions) | st.just("{ }")
scalars = nested(
    constants | st.just("count()") | text("{}({} )", one_of("avg min sum"), numbers),
    signs,
)
stages = st.one_of(
    filters,
    text("{} {} {}", scalars, orders, scalars),
    text("by({} )", operands | conditions),
    text("select({} )", fields),
    st.just("coalesce()"),
)
spansets = nested(
    st.builds(
        lambda first, rest: f"({' | '.join([first, *rest])})",
        filters,
        st.lists(stages, max_size=2),
    ),
    one_of("&& || > << ~ !>> &< ->> <<-"),
)
functions = st.one_of(
    st.just("rate()"),
    text("count_over_time() by ({} , {} )", fields, fields),
    text("{}_over_time({} )", one_of("avg max sum histogram"), numbers),
    text("quantile_over_time({} , 0, .5) by ({} )", numbers, fields),
    text(
        "compare({}{})", filters, st.sampled_from(["", ", 0", f", 1, 0, {2**63 - 1}"])
    ),
)
metrics = nested(
    text("({} | {})", filters | spansets, functions),
    one_of("+ - * /"),
    "({} / (2 * 0.5))",
    "({} > 1ms | topk(1))",
)


@pytest.fixture(scope="module")
def get(backend, tmp_path_factory):
    """Yield a function that sends a query to the Tempo API of each backend."""
    spans = [
        span(
            *(1, number, "a"),
            parent=number - 1,
            attributes=(("k", value), ("n", number)),
            events=(Event(T0_NS, "e", (("k", value),)), Event(T0_NS, "f")),
            links=((1, 1),),
        )
        for number, value in enumerate(VALUES, 1)
    ]
    with asyncio.Runner() as runner:
        opened = backend[1](tmp_path_factory.mktemp("store") / "data")
        writer, reader = runner.run(opened.__aenter__())
        runner.run(writer.write(batch(of_service("a", *spans, resource=(("k", 1),)))))
        app = Starlette(routes=tempo_routes(reader))

        def send(path, query, **bounds):
            async def with_query(scope, receive, send):
                # httpx limits the length of a URL.
                encoded = str(httpx.QueryParams(RANGE | bounds | {"q": query})).encode()
                await app(scope | {"query_string": encoded}, receive, send)

            client = httpx.AsyncClient(transport=httpx.ASGITransport(with_query))
            return runner.run(client.get(f"http://stack/tempo/api/{path}"))

        yield send
        runner.run(opened.__aexit__(None, None, None))


@given(query=spansets)
def test_search_returns_result_or_400(get, query):
    response = get("search", query)
    assert response.status_code in (200, 400), response.text


@given(query=metrics)
@example(query="{ } | sum_over_time(span.k)")
@example(query="{ } | histogram_over_time(span.k)")
def test_metrics_query_returns_result_or_400(get, query):
    response = get("metrics/query_range", query)
    assert response.status_code in (200, 400), response.text


@pytest.mark.parametrize("field", ["instrumentation:name", "instrumentation:version"])
def test_scope_is_queried_in_range_without_spans(get, field):
    empty = {"start": RANGE["start"] - 7200, "end": RANGE["start"] - 7198}
    response = get("metrics/query_range", f"{{ {field} != nil }} | rate()", **empty)
    assert response.status_code == 200, response.text


REPEATED = {
    "alternatives": ("search", "{ span.n = 1", " || span.n = 2", " }"),
    "events": ("search", "{ event:name = `e`", " && event:name != `f`", " }"),
    "mixed logic": ("search", "{ span.n = 1", " || span.n != 2 && span.n != 3", " }"),
    "sum": ("search", "{ span.n", " + span.n", " > span.n }"),
    "power": ("search", "{ span.n", " ^ span.n", " > 1 }"),
    "negation": ("search", "{ ", "!", "span.n }"),
    "digits": ("search", "{ span.n = 1", "0", " }"),
    "string": ("search", '{ span.n != "', "'", '" }'),
    "pattern": ("search", '{ span.n =~ "', "a?", '" }'),
    "union": ("search", "{ }", " || { }", ""),
    "children": ("search", "{ }", " > { }", ""),
    "links": ("search", "{ }", " ->> { }", ""),
    "stages": ("search", "{ }", " | { span.n != 2 }", ""),
    "groups": ("search", "{ }", " | by(span.n)", ""),
    "labels": ("metrics/query", "{ } | rate() by (name", ", span.n", ")"),
    "quantiles": ("metrics/query", "{ } | quantile_over_time(span.n", ", .5", ")"),
    "series": ("metrics/query", "({ } | rate())", " + ({ } | rate())", ""),
    "thresholds": ("metrics/query", "{ } | rate()", " > 0", ""),
}


@pytest.mark.parametrize("shape", REPEATED)
def test_query_at_length_limit_returns_result_or_400(get, shape):
    path, head, part, tail = REPEATED[shape]
    count = (MAX_QUERY_CHARS - len(head + tail)) // len(part)
    response = get(path, head + part * count + tail)
    assert response.status_code in (200, 400), response.text


@pytest.mark.slow
@pytest.mark.parametrize(
    "shape",
    [
        pytest.param(each, marks=pytest.mark.rotated(n))
        for n, each in enumerate(REPEATED)
    ],
)
@pytest.mark.parametrize("count", [MAX_LABELS - 1, MAX_HEIGHT - 5, MAX_NODES // 5])
def test_query_near_size_limits_returns_result_or_400(get, shape, count):
    path, head, part, tail = REPEATED[shape]
    response = get(path, head + part * count + tail)
    assert response.status_code in (200, 400), response.text


def balanced(operator, template, count):
    """Join `count` distinct operands into a tree that stays below the height limit."""
    parts = [template.replace("#", str(number)) for number in range(count)]
    while len(parts) > 1:
        pairs = (parts[at : at + 2] for at in range(0, len(parts), 2))
        parts = [f"({f' {operator} '.join(pair)})" for pair in pairs]
    return parts[0]


# Distinct attributes yield the largest SQL, because no column or subexpression repeats.
WIDE = {
    "comparisons": ("search", f"{{ {balanced('||', '.a# = .b#', 490)} }}"),
    "quotients": ("search", f"{{ {balanced('/', '.a#', 900)} > 1 }}"),
    "descendants": ("search", balanced("&>>", "{ .a# = nil }", 300)),
    "series": ("metrics/query", balanced("+", "({ .a# = nil } | rate())", 250)),
    "compare": (
        "metrics/query",
        f"{{ }} | compare({{ {balanced('||', '.a# = .b#', 400)} }})",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("shape", WIDE)
def test_query_with_distinct_attributes_returns_result_or_400(get, shape):
    response = get(*WIDE[shape])
    assert response.status_code in (200, 400), response.text[:500]
