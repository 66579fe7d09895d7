"""Tests of the queries that come with figures, of versions and of health checks."""

import pytest

from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from kit.stack.temp_store import query_client
from zerostate.stack.otlp import SpanKind

_RANGE = {"start": T0_NS // 10**9, "end": T0_NS // 10**9 + 120}
_ODD = 'a"} || {\\/(`'


@pytest.fixture(scope="module")
def client():
    spans = Recording()
    for n in range(20):
        spans.add(f"shop GET /items/{n}", n, 0.1, error="" if n < 15 else None)
    for n in range(40):
        spans.add("shop GET /healthz", n, 0.001, error=None if n else "")
        spans.add(f"probed GET /health/part{n}", n, 0.001)
    spans.add(f"odd {_ODD}/7", 1, 0.1)
    spans.add("api POST /graphql", 1, 0.1)
    spans.add(
        "api mutation Pay",
        2,
        0.05,
        parent=spans.add("api POST /graphql", 2, 0.1),
        kind=SpanKind.INTERNAL,
        facts={"graphql.operation.type": "mutation"},
        error="",
    )
    for version, status in (("1", 404), ("2", 500)):
        spans.add(
            "web GET /",
            1,
            0.1,
            error="",
            facts={"http.response.status_code": status},
            resource={"service.version": version},
        )
    return query_client(spans.batch())


def _get(client, route, **params):
    return client.get(f"/api/zs/{route}", params=_RANGE | params).json()


def _counts(client, figures):
    """Return the requests and the failures, after checking that the queries find as many."""
    for outcome, field in (
        ("all", "calls"),
        ("failed", "errors"),
        ("rejected", "rejected"),
    ):
        query = figures["traces"].get(outcome)
        assert bool(query) == bool(figures.get(field))
        if query:
            params = _RANGE | {"q": query, "limit": 100}
            found = client.get("/tempo/api/search", params=params).json()["traces"]
            assert len(found) == figures[field]
    return figures["calls"], figures["errors"]


@pytest.mark.parametrize("route", ["services", "service-graph", "durations"])
def test_health_checks_are_separated_only_on_request(client, route):
    def shop(**params):
        body = _get(client, route, service="shop", step="2m", **params)
        return body.get("services", [body])[0]

    separated = shop(separateHealthChecks="true")

    assert _counts(client, shop()) == (60, 16)
    assert _counts(client, separated) == (20, 15)
    assert _counts(client, separated["healthChecks"]) == (40, 1)
    assert sum(each["calls"] for each in separated["points"]) == 20
    assert not any("traces" in each for each in separated["points"])


def test_many_health_checks_are_selected_exactly(client):
    body = _get(client, "durations", service="probed", separateHealthChecks="true")

    assert body["calls"] == 0
    assert _counts(client, body["healthChecks"]) == (40, 0)
    assert "inexact" not in body["healthChecks"]["traces"]


def test_endpoints_mark_health_checks(client):
    rows = _get(client, "endpoints", service="shop")["operations"]

    assert [(e.get("healthCheck"), _counts(client, e)) for e in rows] == [
        (True, (40, 1)),
        (None, (20, 15)),
    ]


@pytest.mark.parametrize("route", ["endpoints", "operations"])
def test_names_are_quoted(client, route):
    [row] = _get(client, route, service="odd")["operations"]

    assert _counts(client, row) == (1, 0)
    assert row.get("foldedName", row["operation"]) == f"{_ODD}/?"


def test_operation_inside_a_request_is_found_apart_from_its_route(client):
    route, mutation = _get(client, "endpoints", service="api")["operations"]
    service = _get(client, "durations", service="api")

    assert _counts(client, route) == (1, 0)
    assert _counts(client, mutation) == (1, 1)
    assert _counts(client, service) == (2, 1)
    assert not any("inexact" in each["traces"] for each in (route, mutation, service))


def test_query_of_a_figure_names_the_work_and_its_outcome(client):
    traces = _get(client, "durations", service="api")["traces"]

    assert traces["failed"] == (
        '{ resource.service.name = "api" && work:kind = request'
        " && work:outcome = failed }"
    )


def test_failures_without_an_error_status_can_be_compared(client):
    service = _get(client, "durations", service="api")

    body = _get(
        client,
        "compare",
        q=f"{{ {service['condition']} }}",
        selection=f"{{ {service['failedCondition']} }}",
    )

    assert (body["selection"]["spans"], body["baseline"]["spans"]) == (1, 1)


def test_released_conditions_select_requests_and_their_outcomes(client):
    parts = client.get("/api/zs/request-conditions").json()

    def services(query):
        params = _RANGE | {"q": query, "limit": 200}
        found = client.get("/tempo/api/search", params=params).json()["traces"]
        return [each["rootServiceName"] for each in found]

    served = f"{{ {parts['served']} }}"
    assert len(services(served)) == 105
    assert services(f"{{ {parts['rejected']} }}") == ["web"]
    assert services(f"{parts['innerFailures']} << {served}") == ["api"]


def test_inner_failures_are_operations_and_not_calls():
    spans = Recording()
    operation = {
        "kind": SpanKind.INTERNAL,
        "facts": {"graphql.operation.type": "query"},
    }
    marked = spans.add("api POST /graphql", 1, error="")
    spans.add("api query Cart", 1, parent=marked, error="", **operation)
    unmarked = spans.add("web GET /", 1, facts={"http.response.status_code": 500})
    spans.add("web SELECT", 1, parent=unmarked, kind=SpanKind.CLIENT, error="")
    client = query_client(spans.batch())

    query = client.get("/api/zs/request-conditions").json()["innerFailures"]
    found = client.get("/tempo/api/search", params=_RANGE | {"q": query}).json()

    assert [each["rootServiceName"] for each in found["traces"]] == ["api"]


def test_versions_count_outcomes(client):
    versions = _get(client, "durations", service="web")["versions"]

    assert {e["version"]: _counts(client, e) for e in versions} == {
        "1": (1, 0),
        "2": (1, 1),
    }


def test_query_of_an_edge_finds_each_call_once_with_the_duration_that_is_shown():
    spans = Recording()
    call = {"kind": SpanKind.CLIENT, "facts": {"server.address": "backend"}}
    top = spans.add("web GET /", 1, 5)
    answered = spans.add("web answered", 1, 0.3, parent=top, **call)
    spans.add("api called by a client span", 1, 0.1, parent=answered)
    spans.add("web unanswered", 2, 0.3, parent=top, error="timeout", **call)
    spans.add("api called by another span", 3, 0.1, parent=top)
    client = query_client(spans.batch())
    [edge] = _get(client, "service-graph")["calls"]

    query = {"query.traceql": edge["traces"]["all"]}
    found = _get(client, "spans", **query)["result"]["resourceSpans"]

    scopes = [scope for group in found for scope in group["scopeSpans"]]
    names = sorted(span["name"] for scope in scopes for span in scope["spans"])
    assert edge["calls"] == 3
    assert names == ["answered", "called by another span", "unanswered"]
