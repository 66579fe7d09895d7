"""All views report the same requests, outcomes and causes, at every size."""

import asyncio
from contextlib import closing
from math import inf
from types import SimpleNamespace

import pytest
from starlette.applications import Starlette

from kit.stack.incidents import Clock
from kit.stack.recording import Recording, http
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.analyses import Analyses
from zerostate.stack.api.routes import query_routes
from zerostate.stack.app.stored_analyses import _sources
from zerostate.stack.derived import follower
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.findings import ranking, sampling
from zerostate.stack.otlp import SpanKind
from zerostate.stack.statements import stored as stored_statements
from zerostate.stack.store.capabilities import window_sample
from zerostate.stack.triage.store import TriageStore

_MAX_REFRESHES = 20
_END_S = 600
_PAYMENTS_S = range(0, _END_S, 5)
_FAULT_S = range(400, 500, 5)
_CARTS_S = range(1, _END_S, 20)
_CRAWLS_S = range(2, _END_S, 30)
_POLLS_S = range(3, _END_S, 10)
_LOOKUPS = 40
_ERROR = "Unknown column 'held'"
_UPDATE = "UPDATE stock SET held = ?"
_LOOKUP = "SELECT price FROM item WHERE id = ?"
_POLL = "SELECT id FROM job"


def _query(spans, service, at_s, statement, **fields):
    facts = {"db.system": "mysql", "db.statement": statement}
    spans.add(
        f"{service} {statement[:6]}",
        at_s,
        0.004,
        kind=SpanKind.CLIENT,
        facts=facts,
        **fields,
    )


def _proxied(spans, route, at_s, status):
    error = "not found" if status == 404 else None
    edge = spans.add(f"proxy {route.split()[0]}", at_s, 0.25, facts=http(status))
    fields = {"facts": http(status), "error": error}
    call = spans.add(
        "proxy forward", at_s, 0.25, parent=edge, kind=SpanKind.CLIENT, **fields
    )
    return spans.add(f"api {route}", at_s, 0.25, parent=call, **fields)


def _resolver(spans, operation, at_s, error=None):
    """Record a GraphQL request, whose middleware is never exported, and return its resolver."""

    def inner(name, parent, **fields):
        return spans.add(
            f"api {name}",
            at_s + 0.001,
            0.24,
            parent=parent,
            kind=SpanKind.INTERNAL,
            **fields,
        )

    middleware = inner(
        "middleware", _proxied(spans, "POST /graphql", at_s, 200), is_exported=False
    )
    execution = inner(
        operation, middleware, facts={"graphql.operation.type": operation.split()[0]}
    )
    return inner(
        "resolve", execution, facts={"graphql.field.path": "field"}, error=error
    )


def _shop():
    spans = Recording()
    spans.add("api parse schema", 0, kind=SpanKind.INTERNAL)
    # The last payment starts at the end of the range, which is excluded.
    for at in (*_PAYMENTS_S, _END_S):
        error = _ERROR if at in _FAULT_S else None
        resolver = _resolver(spans, "mutation Pay", at, error)
        _query(spans, "api", at + 0.01, _UPDATE, parent=resolver, error=error)
        aborted = error and "transaction is aborted"
        _query(
            spans,
            "api",
            at + 0.02,
            "INSERT INTO audit VALUES (?)",
            parent=resolver,
            error=aborted,
        )
    for at in _CARTS_S:
        resolver = _resolver(spans, "query Cart", at)
        for number in range(1, _LOOKUPS + 1):
            statement = f"-- line {number}\n{_LOOKUP.replace('?', str(number))}"
            _query(spans, "api", at + number * 0.005, statement, parent=resolver)
    for at in _CRAWLS_S:
        _proxied(spans, f"GET /pages/{at}", at, 404)
    for at in _POLLS_S:
        _query(spans, "api", at, _POLL)
        _query(spans, "worker", at, _POLL)
    spans.add(
        "worker main",
        0,
        200,
        kind=SpanKind.INTERNAL,
        facts={"zerostate.long_running": True},
    )
    spans.add("cron report", 7, kind=SpanKind.INTERNAL)
    return spans.batch()


_LIMITS = {
    "small": [],
    "sampled findings": [(ranking, "SAMPLED_TRACES", 60)],
    "large store": [
        (follower, "MAX_DIRECT_SPANS", 50),
        (sampling, "SPANS_PER_TRACE", 2),
        (stored_statements, "_MIN_SUMMED_ROWS", 0),
    ],
    "huge traces": [(window_sample, "STEP_SPANS", _LOOKUPS)],
    "sampled steps": [
        (window_sample, "STEP_SPANS", 50),
        (window_sample, "MIN_QUOTA", 0),
    ],
}
"""Each lowers a limit, so that the same traffic is above it."""


async def _views(client, **params):
    params = {"start": T0_NS, "end": T0_NS + _END_S * 10**9} | params

    async def get(name, **more):
        # A view waits only so long for its analysis, and then says that it is incomplete.
        for _ in range(_MAX_REFRESHES):
            response = await client.get(f"/api/zs/{name}", params=params | more)
            assert response.status_code == 200, response.text
            body = response.json()
            if body.get("complete", True) and not body.get("incomplete"):
                return body
        raise AssertionError(f"{name} stays incomplete")

    return SimpleNamespace(
        overview=await get("services", step="2m"),
        graph=await get("service-graph"),
        service=await get("durations", service="api"),
        payments=await get("durations", service="api", operation="mutation Pay"),
        endpoints=(await get("endpoints", service="api"))["operations"],
        queries=await get("queries"),
        findings=(await get("findings"))["findings"],
        errors=(await get("errors"))["groups"],
        incidents=(await get("incidents"))["incidents"],
    )


def _assert_counts(row, calls, errors=0, rejected=0):
    """Require exact counts, or near ones if they are marked as estimates."""
    found = row["calls"], row["errors"], row.get("rejected", 0)
    assert found == pytest.approx(
        (calls, errors, rejected), rel=0.3 * row.get("estimated", 0)
    )


def _check_services(views):
    totals = (
        len(_PAYMENTS_S) + len(_CARTS_S) + len(_CRAWLS_S),
        len(_FAULT_S),
        len(_CRAWLS_S),
    )
    for body in (views.overview, views.graph):
        api, cron, proxy, worker = body["services"]
        assert "incomplete" not in body
        assert api["calls"] == totals[0]
        _assert_counts(api, *totals)
        _assert_counts(proxy, *totals)
        _assert_counts(cron["spans"], 1)
        _assert_counts(worker["spans"], 0)
        _assert_counts(worker["background"], len(_POLLS_S) + 1)
    points = views.overview["services"][0]["points"]
    assert [each["errors"] for each in points] == [0, 0, 0, 16, 4]
    [edge] = (each for each in views.graph["calls"] if each["server"] == "api")
    _assert_counts(edge, *totals)
    _assert_counts(views.service, *totals)
    _assert_counts(views.payments, len(_PAYMENTS_S), len(_FAULT_S))
    endpoints = {each["operation"]: each for each in views.endpoints}
    assert list(endpoints) == ["GET /pages/?", "mutation Pay", "query Cart"]
    _assert_counts(endpoints["GET /pages/?"], len(_CRAWLS_S), rejected=len(_CRAWLS_S))
    _assert_counts(endpoints["mutation Pay"], len(_PAYMENTS_S), len(_FAULT_S))
    _assert_counts(endpoints["query Cart"], len(_CARTS_S))


def _check_statements(views):
    marker = {"estimated": views.queries["estimated"]}
    queries = {each["statement"]: each | marker for each in views.queries["queries"]}
    _assert_counts(queries[_UPDATE], len(_PAYMENTS_S), len(_FAULT_S))
    _assert_counts(queries[_LOOKUP], len(_CARTS_S) * _LOOKUPS)
    assert queries[_LOOKUP]["callsPerRequest"] == _LOOKUPS
    for statement, operation in {
        _UPDATE: "mutation Pay",
        _LOOKUP: "query Cart",
        _POLL: "",
    }.items():
        assert {each["operation"] for each in queries[statement]["endpoints"]} == {
            operation
        }
    [loop] = (each for each in views.findings if each["kind"] == "n_plus_one_query")
    assert (loop["operation"], loop["subject"], loop["count"]) == (
        "query Cart",
        _LOOKUP,
        len(_CARTS_S),
    )


def _check_failures(views):
    [group], [incident] = views.errors, views.incidents
    assert (group["impact"], group["message"]) == ("request", _ERROR)
    assert group["endpoints"] == [
        {"service": "api", "name": "mutation Pay", "count": len(_FAULT_S)}
    ]
    assert group["count"] == incident["failedRequests"] == len(_FAULT_S)
    assert _ERROR in incident["summary"]
    assert {
        (e["service"], e["operation"], e["failed"]) for e in incident["operations"]
    } == {
        ("api", "mutation Pay", len(_FAULT_S)),
        ("proxy", "mutation Pay", len(_FAULT_S)),
    }


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("with_store", "size"),
    [
        *(("durable", size) for size in _LIMITS),
        ("clickhouse", "small"),
        *(
            pytest.param("clickhouse", size, marks=pytest.mark.slow)
            for size in _LIMITS
            if size != "small"
        ),
    ],
    indirect=["with_store"],
)
def test_views_agree_before_and_after_their_results_are_stored(
    with_store, monkeypatch, size
):
    for limit in _LIMITS[size]:
        monkeypatch.setattr(*limit)

    async def scenario(store):
        await store.write(_shop())
        with closing(
            DerivedData(_sources(store, TriageStore(None), None), Clock(86_400))
        ) as data:
            for is_stored in (False, True):
                analyses = Analyses(store.reader, data)
                if is_stored:
                    await analyses.scheduler.advance()
                    digests = analyses.requests, analyses.statements, analyses.findings
                    assert all(
                        await asyncio.gather(*(e.catch_up(inf) for e in digests))
                    )
                routes = query_routes(store.reader, data.clock, analyses=analyses)
                views = await _views(checked_client(Starlette(routes=routes)))
                assert views.queries["estimated"] == (size == "sampled steps")
                assert size == "sampled steps" or "estimated" not in str(
                    views.endpoints
                )
                _check_services(views)
                _check_statements(views)
                _check_failures(views)

    with_store(scenario)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("with_store", ["durable", "clickhouse"], indirect=True)
def test_views_count_only_the_requested_part_of_a_minute(with_store):
    async def check(client, times_s):
        payments, carts, crawls, faults = (
            sum(at in times_s for at in each)
            for each in (_PAYMENTS_S, _CARTS_S, _CRAWLS_S, _FAULT_S)
        )
        total = payments + carts + crawls
        views = await _views(
            client,
            start=T0_NS + times_s.start * 10**9,
            end=T0_NS + times_s.stop * 10**9,
        )
        api = views.overview["services"][0]
        [edge] = (each for each in views.graph["calls"] if each["server"] == "api")
        for row in (api, edge, views.service):
            assert "estimated" not in row
            _assert_counts(row, total, faults, crawls)
            assert row["callsPerSecond"] == pytest.approx(total / len(times_s))
        assert sum(each["calls"] for each in api["points"]) == total
        assert sum(each["calls"] for each in views.endpoints) == total
        [update] = (e for e in views.queries["queries"] if e["statement"] == _UPDATE)
        _assert_counts(update, payments, faults)
        assert not views.queries["estimated"]
        assert [each["count"] for each in views.errors] == [faults]
        [loop] = (each for each in views.findings if each["kind"] == "n_plus_one_query")
        assert loop["count"] == carts

    async def scenario(store):
        await store.write(_shop())
        sources = _sources(store, TriageStore(None), None)
        with closing(DerivedData(sources, Clock(86_400))) as data:
            analyses = Analyses(store.reader, data)
            await analyses.scheduler.advance()
            routes = query_routes(store.reader, data.clock, analyses=analyses)
            client = checked_client(Starlette(routes=routes))
            for times_s in (range(145, 445), range(433, 467), range(407, 540)):
                await check(client, times_s)

    with_store(scenario)
