"""The names and the counts of requests whose own span has no route."""

import pytest

from kit.stack.incidents import briefs
from kit.stack.recording import Recording, http
from kit.stack.views import count_matches, view_of
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.queries import work_candidates


def _forward(spans, at_s, backend="api GET /items/{id}", *, status=200, **fields):
    failure = {"facts": http(status), "error": "" if status >= 500 else None}
    request = spans.add("proxy GET", at_s, 0.012, **failure)
    call = spans.add(
        "proxy GET", at_s, 0.011, parent=request, kind=SpanKind.CLIENT, **failure
    )
    if backend:
        spans.add(backend, at_s, parent=call, **failure | fields)


def _endpoints(spans, service):
    rows = view_of(spans, "endpoints", service=service)["operations"]
    return {row["operation"]: row for row in rows}


def test_request_of_proxy_has_the_route_of_its_backend(monkeypatch):
    monkeypatch.setattr(work_candidates, "FEW_SPANS", 0)
    spans = Recording()
    _forward(spans, 1)
    _forward(spans, 2)
    _forward(spans, 3, "api GET /cart")
    _forward(spans, 4, None, status=502)

    rows = _endpoints(spans, "proxy")

    calls = {name: row["calls"] for name, row in rows.items()}
    assert calls == {"GET /items/{id}": 2, "GET /cart": 1, "GET": 1}
    assert count_matches(spans, rows["GET /items/{id}"]["traces"]["all"]) == 2
    history = view_of(spans, "durations", service="proxy", operation="GET /cart")
    assert count_matches(spans, f"{{ {history['condition']} }}") == 1


def test_call_with_another_method_does_not_name_its_caller():
    spans = Recording()
    _forward(spans, 1, "api POST /audit", facts={"http.request.method": "POST"})

    assert list(_endpoints(spans, "proxy")) == ["GET"]


def test_service_reports_the_requests_that_its_proxy_counts_too():
    spans = Recording()
    _forward(spans, 1)
    _forward(spans, 2, status=500)
    spans.add("api GET /items/{id}", 3, facts=http(200))

    api, proxy = view_of(spans, "services", step="1m")["services"]

    assert (api["calls"], proxy["calls"]) == (3, 2)
    for figures in (api, *api["points"]):
        assert (figures["forwarded"]["calls"], figures["forwarded"]["errors"]) == (2, 1)
    assert "forwarded" not in proxy


def test_request_is_not_forwarded_from_another_environment():
    spans = Recording()
    _forward(spans, 1, resource={"deployment.environment.name": "production"})

    [api] = view_of(spans, "services", environment="production")["services"]

    assert "forwarded" not in api


@pytest.mark.parametrize(
    ("status", "name"), [(200, "GET /api/items/:id"), (404, "GET")]
)
def test_request_has_the_last_route_of_its_spans(monkeypatch, status, name):
    monkeypatch.setattr(work_candidates, "FEW_SPANS", 0)
    spans = Recording()
    request = spans.add("api GET", 1, facts=http(status))
    for at, route in enumerate(("/api", "/api/items/:id", "/")):
        fields = {"kind": SpanKind.INTERNAL, "facts": {"http.route": route}}
        spans.add("api layer", 1 + at / 1_000, 0.001, parent=request, **fields)

    rows = _endpoints(spans, "api")

    assert list(rows) == [name]
    assert count_matches(spans, rows[name]["traces"]["all"]) == 1


@pytest.mark.parametrize(
    ("backend", "status", "operation"),
    [("api GET /items/{id}", 500, "GET /items/{id}"), (None, 502, "GET")],
    ids=["it fails", "it is down"],
)
def test_fault_behind_a_proxy_is_one_incident(backend, status, operation):
    spans = Recording()
    for at_s in range(900):
        if 600 <= at_s < 700:
            _forward(spans, at_s, backend, status=status)
        else:
            _forward(spans, at_s)

    [incident] = spans.incidents(900)

    [found] = briefs([incident])
    assert (found.cause, found.status, found.failed) == ("api", "recovered", 100)
    entries = [each for each in incident["operations"] if each["entry"]]
    assert [(e["service"], e["operation"]) for e in entries] == [("proxy", operation)]
    # Its measurements are not divided by route, which would leave too few for a baseline.
    assert incident["path"][-1] == {"name": "proxy", "operation": "GET"}


@pytest.mark.parametrize(
    ("route", "is_forwarded"),
    [
        ("/", False),
        ("/user", False),
        ("/users", True),
        ("/users/*", True),
        ("/*", True),
    ],
)
def test_request_is_forwarded_only_below_whole_segments(route, is_forwarded):
    spans = Recording()
    page = spans.add(f"web GET {route}", 1, facts=http(200))
    call = spans.add("web GET", 1, parent=page, kind=SpanKind.CLIENT, facts=http(200))
    served = spans.add("api GET /users/{id}/orders", 1, parent=call, facts=http(200))
    operation = {
        "kind": SpanKind.INTERNAL,
        "facts": {"graphql.operation.type": "query"},
    }
    spans.add("api query", 1, parent=served, error="denied", **operation)

    api, web = view_of(spans, "services")["services"]

    assert ("forwarded" in api) == is_forwarded
    assert web["errors"] == 1


@pytest.mark.parametrize("step", [1, -1])
def test_request_has_the_longest_of_the_routes_that_start_together(step):
    spans = Recording()
    request = spans.add("api GET", 1, facts=http(200))
    for route in ("/api", "/api/items/:id", "/static")[::step]:
        fields = {"kind": SpanKind.INTERNAL, "facts": {"http.route": route}}
        spans.add("api layer", 1.001, parent=request, **fields)

    assert list(_endpoints(spans, "api")) == ["GET /api/items/:id"]


def test_unknown_path_in_a_name_is_no_endpoint(monkeypatch):
    monkeypatch.setattr(work_candidates, "FEW_SPANS", 0)
    spans = Recording()
    for path in ("/no/such/page1", "/7.php", "/items/12"):
        spans.add(f"api GET {path}", 1, facts=http(404) | {"http.target": f"{path}?a"})
    spans.add("api GET /old", 1, facts=http("404") | {"url.path": "/old"})
    spans.add("api GET /about", 1, facts=http(200) | {"url.path": "/about"})
    spans.add("api GET /users/{id}", 1, facts=http(404) | {"url.path": "/users/7"})
    routed = {"url.path": "/cart", "http.route": "/cart"}
    spans.add("api GET /cart", 1, facts=http(404) | routed)

    rows = _endpoints(spans, "api")

    calls = {name: row["calls"] for name, row in rows.items()}
    assert calls == {"GET": 4, "GET /about": 1, "GET /users/{id}": 1, "GET /cart": 1}
    assert count_matches(spans, rows["GET"]["traces"]["all"]) == 4
