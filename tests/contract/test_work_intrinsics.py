"""The inferred intrinsics of TraceQL find exactly what the views count, on every backend."""

from collections import Counter
from contextlib import closing
from random import Random

import pytest
from starlette.applications import Starlette

from kit.stack.incidents import Clock, analyses_of
from kit.stack.memory_store import MemoryStore
from kit.stack.mixed_senders import mixed_traces
from kit.stack.recording import Recording, http
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store import DurableStore, SeriesQuery, TraceQuery
from zerostate.stack.store.context.omissions import collect_omissions
from zerostate.stack.store.queries import span_classes, trace_reach, work_candidates
from zerostate.stack.traceql import parse
from zerostate.trace_analysis.reading.roles import MAX_NAME_CHARS, operation_name

_END_NS = T0_NS + 300 * 10**9
_RANGE = {"start": T0_NS, "end": _END_NS}
_FIELDS = {"all": "calls", "failed": "errors", "rejected": "rejected"}


@pytest.fixture(autouse=True)
def _narrow_small_stores(monkeypatch):
    monkeypatch.setattr(work_candidates, "FEW_SPANS", 0)


async def _found(reader, text):
    page = await reader.find_spans(TraceQuery(traceql=parse(text).root, limit=5_000))
    assert not page.is_partial
    return sorted((row.span.span_id, row.span.kind) for row in page.spans)


async def _counted(reader, text):
    query = SeriesQuery(
        metrics=parse(text).root,
        start_ns=T0_NS,
        end_ns=_END_NS,
        step_ns=_END_NS - T0_NS,
    )
    page = await reader.series(query)
    assert not page.is_partial
    return Counter(
        {tuple(value for _, value in e.labels): e.values[0] for e in page.series}
    )


@pytest.mark.parametrize(
    "number",
    [
        0,
        *(
            pytest.param(n, marks=[pytest.mark.slow, pytest.mark.rotated(n)])
            for n in range(1, 9)
        ),
    ],
)
def test_intrinsics_find_what_the_views_count(with_store, seed, number):
    random = Random(f"{seed}/{number}")
    spans = mixed_traces(random, 40)

    async def scenario(store):
        analyses = analyses_of(store, Clock(600))
        with closing(analyses.data):
            # The later exports complete traces that have already been counted.
            for first_s, end_s in ((0, 50), (90, 300), (50, 90)):
                await store.write(spans.batch(first_s, end_s))
                await analyses.scheduler.advance()
            routes = query_routes(store.reader, analyses.data.clock, analyses=analyses)
            client = checked_client(Starlette(routes=routes))

            async def get(name, **params):
                return (
                    await client.get(f"/api/zs/{name}", params=_RANGE | params)
                ).json()

            services = (await get("services", separateHealthChecks="true"))["services"]
            endpoints = (await get("endpoints"))["operations"]
            others = [
                each[field]
                for each in services
                for field in ("healthChecks", "sessions")
                if field in each
            ]
            for figures in (*services, *others, random.choice(endpoints)):
                assert not figures.get("estimated")
                for outcome, field in _FIELDS.items():
                    query = figures["traces"].get(outcome)
                    assert len(query or "") <= 200
                    if outcome not in figures["traces"].get("inexact", ()):
                        found = await _found(store.reader, query) if query else []
                        assert len(found) == figures.get(field, 0), query
            return endpoints, await _counted(
                store.reader,
                "{ work:kind = request || work:kind = healthCheck }"
                " | count_over_time() by (resource.service.name, work:name, work:outcome)",
            )

    endpoints, counted = with_store(scenario)

    expected = Counter()
    for row in endpoints:
        outcomes = {"failed": row["errors"], "rejected": row.get("rejected", 0)}
        outcomes["succeeded"] = row["calls"] - sum(outcomes.values())
        for outcome, count in outcomes.items():
            expected[row["service"], row["operation"], outcome] += count
    assert counted == +expected


@pytest.mark.parametrize(
    ("sent", "has_parent"),
    [
        ({"method": "GET", "uri": "/carts/7", "version": "HTTP/1.1"}, True),
        ({"http.method": "GET", "http.target": "/carts/7"}, False),
    ],
    ids=["tower-http", "root"],
)
def test_internal_spans_that_are_requests_keep_their_facts(
    with_store, sent, has_parent
):
    cancelled = sent | {"rpc.grpc.status_code": 1}
    panic = Event(T0_NS, "exception", (("exception.type", "Panic"),))
    spans = Recording()

    def add(time_s, **fields):
        caller = None
        if has_parent:
            caller = spans.add("web GET", 0, 30, kind=SpanKind.CLIENT)
        return spans.add(
            "shop request", 0, time_s, parent=caller, kind=SpanKind.INTERNAL, **fields
        )

    crashed = add(0.01, facts=sent, events=[panic])
    timed_out = add(3, facts=cancelled)
    add(26, facts=cancelled)  # a stream that its caller has ended
    named = add(0.01, facts=sent | {"http.target": "/orders/7"})

    async def scenario(store):
        await store.write(spans.batch())
        queries = "{ span:outcome = failed }", '{ work:name = "GET /orders/?" }'
        return [await _found(store.reader, text) for text in queries]

    assert with_store(scenario) == [
        [(each.span_id, each.kind) for each in expected]
        for expected in ([crashed, timed_out], [named])
    ]


@pytest.mark.parametrize("other_keys", [0, 40], ids=["columns", "overflow"])
@pytest.mark.parametrize(
    ("key", "kind", "query"),
    [
        ("error", SpanKind.SERVER, "{ span:outcome = failed }"),
        ("zerostate.long_running", SpanKind.INTERNAL, "{ work:kind = background }"),
    ],
    ids=["error", "long_running"],
)
def test_flag_counts_in_any_case(with_store, other_keys, key, kind, query):
    spans = Recording()
    others = {f"key{number}": number for number in range(other_keys)}
    spans.serve("web GET", range(5), facts=others)
    flagged = [
        spans.add("web GET", 6, kind=kind, facts={key: value})
        for value in (True, "true", "True", "TRUE")
    ]

    async def scenario(store):
        await store.write(spans.batch())
        return await _found(store.reader, query)

    assert with_store(scenario) == [(each.span_id, each.kind) for each in flagged]


@pytest.mark.slow
@pytest.mark.parametrize("max_listed", [1_000, 3])
def test_stores_agree_with_the_reference(with_store, seed, monkeypatch, max_listed):
    monkeypatch.setattr(work_candidates, "MAX_LISTED_TRACES", max_listed)
    spans = mixed_traces(Random(seed), 40).batch()
    queries = [
        "{ span:outcome = failed }",
        "{ span:outcome = rejected }",
        "{ work:outcome != succeeded && work:kind != background }",
        '{ work:name = "GET /carts/?" || work:name = "query Orders" }',
        "{ work:outcome = failed } >> { kind = client }",
        "{ work:outcome = failed } !> { work:kind != nil }",
        "{ work:outcome = rejected } && { kind = consumer }",
        "{ !(work:outcome = failed) && status = error }",
    ]

    async def scenario(store):
        reference = MemoryStore()
        await reference.write(spans)
        await store.write(spans)
        for text in queries:
            expected = await _found(reference.reader, text)
            assert await _found(store.reader, text) == expected, text
        assert await _found(reference.reader, queries[0])

    with_store(scenario)


def test_search_finds_the_newest_failures_of_a_long_range(query_store):
    spans = Recording()
    failed = []
    for at_s in range(0, 20_000, 1_000):
        spans.add("api GET /a", at_s + 1, facts=http(200))
        failed.append(spans.add("api GET /a", at_s, facts=http(500)).trace_id)
    query = TraceQuery(traceql=parse("{ work:outcome = failed }").root, limit=7)

    traces = query_store([spans.batch()], lambda reader: reader.find_traces(query))

    assert [each.trace_id for each in traces] == failed[:-8:-1]


def test_server_span_with_the_id_of_its_call_has_its_own_outcome(query_store):
    call = span(1, 1, kind=SpanKind.CLIENT)
    served = span(1, 1, kind=SpanKind.SERVER, attributes=tuple(http(404).items()))
    spans = batch(of_service("web", call), of_service("api", served))

    found = query_store(
        [spans], lambda reader: _found(reader, "{ work:outcome = rejected }")
    )

    assert found == [(served.span_id, SpanKind.SERVER)]


def test_name_is_found_if_it_was_truncated_before_its_id_was_replaced(query_store):
    name = "GET /reports/12345/" + "x" * MAX_NAME_CHARS
    spans = Recording()
    served = spans.add(f"api {name}", 1)
    text = f'{{ work:name = "{operation_name(name)}" }}'

    found = query_store([spans.batch()], lambda reader: _found(reader, text))

    assert found == [(served.span_id, SpanKind.SERVER)]


@pytest.mark.parametrize(
    ("at_s", "time_s", "error"),
    [(61, 1, "declined"), (2, 70, None)],
    ids=["a late failed operation", "an abandoned operation"],
)
def test_failure_is_found_by_an_operation_inside_the_request(
    query_store, at_s, time_s, error
):
    spans = Recording()
    served = spans.add("api POST /graphql", 1, 65, facts=http(200))
    operation = {
        "kind": SpanKind.INTERNAL,
        "facts": {"graphql.operation.type": "query"},
    }
    spans.add("api query Cart", at_s, time_s, parent=served, error=error, **operation)
    text = "{ kind = server && work:outcome = failed }"

    found = query_store([spans.batch()], lambda reader: _found(reader, text))

    assert found == [(served.span_id, SpanKind.SERVER)]


@pytest.mark.parametrize("step_s", [9, -9], ids=["late", "early"])
def test_failure_is_found_at_the_end_of_a_chain_of_spans(query_store, step_s):
    spans = Recording()
    served = parent = spans.add("api POST /graphql", 100, facts=http(200))
    for number in range(1, 7):
        at_s = 100 + number * step_s
        parent = spans.add("api step", at_s, parent=parent, kind=SpanKind.INTERNAL)
    spans.add(
        "api query Cart",
        at_s,
        parent=parent,
        kind=SpanKind.INTERNAL,
        facts={"graphql.operation.type": "query"},
        error="declined",
    )
    text = "{ kind = server && work:outcome = failed }"

    found = query_store([spans.batch()], lambda reader: _found(reader, text))

    assert found == [(served.span_id, SpanKind.SERVER)]


def _search_hours_apart(with_store, text):
    """Return whether a query finds the consumer of a failed request, and the warnings."""
    spans = Recording()
    served = spans.add("api POST /orders", 1, facts=http(500))
    late = spans.add("mail send", 9_000, parent=served, kind=SpanKind.CONSUMER)

    async def scenario(store):
        await store.write(spans.batch(end_s=100))
        if isinstance(store, DurableStore):
            await store._spans.flush()
        await store.write(spans.batch(first_s=100))
        with collect_omissions() as omissions:
            found = await _found(store.reader, text)
        return found == [(late.span_id, SpanKind.CONSUMER)], list(omissions)

    return with_store(scenario)


_DISTANT_NEED = "{ work:outcome = failed } >> { kind = consumer }"
_NO_NEED = "{ kind = server && work:kind = request } >> { kind = consumer }"
_NEAR_NEED = '{ kind = server } >> { kind = consumer && work:name = "send" }'


@pytest.mark.parametrize("text", [_DISTANT_NEED, _NO_NEED])
def test_spans_hours_apart_are_related_in_a_small_store(with_store, text):
    assert _search_hours_apart(with_store, text) == (True, [])


@pytest.mark.parametrize("with_store", ["durable", "clickhouse"], indirect=True)
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (_DISTANT_NEED, (False, ["distant spans"])),
        (_NO_NEED, (False, ["distant spans"])),
        (_NEAR_NEED, (True, [])),
    ],
)
def test_large_store_relates_spans_hours_apart_or_reports_the_omission(
    with_store, monkeypatch, text, expected
):
    monkeypatch.setattr(trace_reach, "MAX_SEARCHED_SLICES", 0)

    assert _search_hours_apart(with_store, text) == expected


def test_failures_are_found_among_too_many_classes(query_store, monkeypatch):
    monkeypatch.setattr(span_classes, "MAX_CLASSES", 1)
    spans = Recording()
    added = [spans.add("api GET /a", 1, facts=http(e)) for e in (200, 500, 502, 503)]

    found = query_store(
        [spans.batch()], lambda reader: _found(reader, "{ work:outcome = failed }")
    )

    assert found == [(each.span_id, SpanKind.SERVER) for each in added[1:]]
