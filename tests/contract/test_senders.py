"""Counts, links and error groups agree with the outcomes of requests, however a sender records them."""

from contextlib import closing

import pytest
from starlette.applications import Starlette

from kit.stack.incidents import Clock, analyses_of
from kit.stack.logs import log_request, text_record
from kit.stack.recording import MYSQL, Recording, http
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import Event, SpanKind

pytestmark = pytest.mark.parametrize(
    "with_store",
    ["durable", pytest.param("clickhouse", marks=pytest.mark.slow)],
    indirect=True,
)

_RANGE = {"start": T0_NS, "end": T0_NS + 120 * 10**9}
_GET = {"http.request.method": "GET"}
_CONNECT = {"rpc.system": "connect_rpc"}
_CANCELLED = "context canceled"


def _thrown(kind, message="boom"):
    attributes = ("exception.type", kind), ("exception.message", message)
    return [Event(T0_NS, "exception", attributes)]


def _micrometer(status):
    return {"facts": {"method": "GET", "uri": "/a", "outcome": "ANY", "status": status}}


def _tower(status, path="/a/7x?page=2"):
    events = [Event(T0_NS, "started", (("target", "tower_http::trace::on_request"),))]
    if status:
        events.append(Event(T0_NS, "finished", (("status", status),)))
    facts = {"method": "GET", "uri": path, "version": "HTTP/1.1"}
    return {"kind": SpanKind.INTERNAL, "facts": facts, "events": events}


def _consumer(**fields):
    return {"kind": SpanKind.CONSUMER, **fields}


def _grpc(code):
    return {"facts": {"rpc.system": "grpc", "rpc.grpc.status_code": code}}


# The name of each sender's spans, their endpoint, and some spans of each outcome.
_SENDERS = {
    "micrometer": (
        "http get /a",
        "http get /a",
        {
            "succeeded": [_micrometer("200")],
            "failed": [_micrometer("500"), _micrometer("503")],
            "rejected": [_micrometer("404"), _micrometer("404 Not Found")],
        },
    ),
    "tower": (
        "request",
        "GET /a/?",
        {
            "succeeded": [_tower(200), _tower(200, "/a/8")],
            "failed": [_tower(500)],
            "rejected": [_tower(403), _tower(None)],
        },
    ),
    "one name": (
        "server",
        "GET /a/{id}",
        {
            "succeeded": [{"facts": http(200) | {"http.route": "/a/{id}"}}],
            "failed": [{"facts": http(500) | {"http.route": "/a/{id}"}, "error": ""}],
        },
    ),
    "panics": (
        "GET /a",
        "GET /a",
        {
            "succeeded": [{"facts": http(200), "events": _thrown("Handled")}],
            "failed": [
                {"facts": facts, "events": _thrown("Panic")}
                for facts in (_GET, http(0), _GET | {"status": "paid"})
            ],
        },
    ),
    "departures": (
        "GET /a",
        "GET /a",
        {
            "failed": [
                {"facts": http(499), "time_s": 0.6},
                {"facts": http(500), "error": _CANCELLED, "time_s": 0.6},
                {"facts": http(200), "error": _CANCELLED, "time_s": 5},
                {"facts": http(500), "error": "broken pipe"},
                {"facts": http(500), "error": "redis: client disconnected"},
                {"facts": http(504), "error": _CANCELLED},
            ],
            "rejected": [
                {"facts": http(499)},
                {"facts": http(500), "error": _CANCELLED},
                {"facts": http(200), "error": _CANCELLED, "time_s": 1},
                {"facts": _GET, "error": "", "events": _thrown("HttpClosedException")},
            ],
        },
    ),
    "envoy": (
        "ingress",
        "ingress",
        {
            "succeeded": [{"facts": http("200") | {"response_flags": "DC"}}],
            "failed": [
                {"facts": http("200") | {"grpc.status_code": "14"}},
                {"facts": http("0") | {"error": "true"}},
                {"facts": {"error": True}},
            ],
            "rejected": [{"facts": http("0") | {"response_flags": "DC"}, "error": ""}],
        },
    ),
    "status Ok": (
        "GET /a",
        "GET /a",
        {
            "succeeded": [{"facts": http(503), "is_ok": True}],
            "failed": [{"facts": http(502)}, _micrometer("500") | {"is_ok": True}],
        },
    ),
    "consumer": (
        "process jobs",
        "process jobs",
        {
            "succeeded": [
                _consumer(),
                _consumer(events=_thrown("Handled"), is_ok=True),
                _consumer(events=_thrown("Retried"), facts={"celery.state": "SUCCESS"}),
            ],
            "failed": [
                _consumer(events=_thrown("Error")),
                _consumer(facts={"error.type": "TimeoutError"}),
            ],
        },
    ),
    "connect": (
        "shop.Shop/Get",
        "shop.Shop/Get",
        {
            "succeeded": [{"facts": _CONNECT, "events": _thrown("Handled")}],
            "failed": [
                {"facts": _CONNECT | {"rpc.connect_rpc.error_code": "internal"}}
            ],
        },
    ),
    "grpc": (
        "shop.Shop/Get",
        "shop.Shop/Get",
        {
            "succeeded": [_grpc(0), _grpc(1) | {"time_s": 30}],
            "failed": [
                _grpc(13),
                _grpc(14) | {"error": "broken pipe"},
                _grpc(1) | {"time_s": 3},
            ],
            "rejected": [_grpc(1), _grpc(5)],
        },
    ),
}


class _Views:
    def __init__(self, client):
        self._client = client

    async def get(self, name, **params):
        response = await self._client.get(f"/api/zs/{name}", params=_RANGE | params)
        assert response.status_code == 200, response.text
        return response.json()

    async def traces(self, query):
        body = await self.get("spans", **{"query.traceql": query})
        assert "partial" not in body
        return {
            span["traceId"]
            for resource in body["result"]["resourceSpans"]
            for scope in resource["scopeSpans"]
            for span in scope["spans"]
        }


def _examine(with_store, spans, check, logs=None):
    async def scenario(store):
        await store.write(spans.batch())
        if logs:
            await store.log_writer.write_protobuf(logs)
        analyses = analyses_of(store, Clock(600))
        with closing(analyses.data):
            await analyses.scheduler.advance()
            routes = query_routes(store.reader, analyses.data.clock, analyses=analyses)
            return await check(_Views(checked_client(Starlette(routes=routes))))

    return with_store(scenario)


@pytest.mark.parametrize("sender", _SENDERS)
def test_every_view_has_the_outcomes_of_a_sender(with_store, sender):
    name, endpoint, by_outcome = _SENDERS[sender]
    spans = Recording()
    spans.add(f"api {name}", -60, **by_outcome["failed"][0])
    ids = {
        outcome: {spans.add(f"api {name}", 1, **each).trace_id.hex() for each in own}
        for outcome, own in by_outcome.items()
    }
    ids["all"] = set().union(*ids.values())
    ids.pop("succeeded", None)
    expected = [len(ids.get(each, ())) for each in ("all", "failed", "rejected")]

    async def check(views):
        [service] = (await views.get("services"))["services"]
        [row] = (await views.get("endpoints"))["operations"]
        baseline = {"baselineStart": T0_NS - 120 * 10**9, "baselineEnd": T0_NS}
        [compared] = (await views.get("compare", q="{}", **baseline))["operations"]
        groups = (await views.get("errors"))["groups"]
        assert row["operation"] == endpoint
        for figures in (service, row, compared["selection"]):
            counts = [figures.get(key, 0) for key in ("calls", "errors", "rejected")]
            assert counts == expected
        for figures in (service, row):
            assert {k: await views.traces(figures["traces"][k]) for k in ids} == ids
        assert sum(each["count"] for each in groups) == len(ids["failed"])
        linked = [await views.traces(each["traceql"]) for each in groups]
        assert set().union(*linked) == ids["failed"]

    _examine(with_store, spans, check)


def test_edge_counts_unanswered_calls_but_not_those_of_withdrawn_requests(with_store):
    spans = Recording()
    cancelled = MYSQL | {"error.type": "cancelled"}
    timeouts = [spans.query("api GET /a", at, 10, facts=cancelled) for at in (1, 2)]
    spans.query("api GET /a", 3, facts=cancelled)
    spans.query("api GET /a", 4, error=_CANCELLED)
    fields = {"kind": SpanKind.CLIENT, "facts": MYSQL, "error": _CANCELLED}
    spans.add("api call", 5, parent=spans.add("api GET /a", 5), **fields)

    async def check(views):
        [edge] = (await views.get("service-graph"))["calls"]
        [query] = (await views.get("queries"))["queries"]
        assert (edge["calls"], edge["errors"], query["errors"]) == (5, 2, 2)
        found = await views.traces(edge["traces"]["failed"])
        assert found == {each.trace_id.hex() for each in timeouts}

    _examine(with_store, spans, check)


def test_many_withdrawn_requests_do_not_join_the_group_of_late_ones(with_store):
    spans = Recording().serve("api GET /a", [1] * 150, 0.01, error=_CANCELLED)
    spans.serve("api GET /a", [2] * 7, 5, error=_CANCELLED)

    body = _examine(with_store, spans, lambda views: views.get("errors"))

    assert [each["count"] for each in body["groups"]] == [7]


def test_error_record_gives_a_bare_failure_its_message(with_store):
    spans = Recording()
    records = []
    for text, severity in (("disk full", 17), ("no stock", 17), ("cache miss", 13)):
        span = spans.add("api GET /a", 1, facts=http(500))
        records.append(
            text_record(
                text, span.end_ns, severity_number=severity, trace_id=span.trace_id
            )
        )
    logs = log_request(*records, service="api")

    body = _examine(with_store, spans, lambda views: views.get("errors"), logs)

    messages = sorted(each["message"] for each in body["groups"])
    assert messages == ["HTTP 500", "disk full", "no stock"]


@pytest.mark.parametrize(
    "facts",
    [
        http(599),
        _GET | {"server.address": "backend"},
        {"rpc.grpc.status_code": 4, "server.address": "backend"},
    ],
)
def test_unanswered_call_names_its_callee(with_store, facts):
    spans = Recording()
    spans.query("api GET /a", 1, facts=facts, error="")

    body = _examine(with_store, spans, lambda views: views.get("errors"))

    assert [each["title"] for each in body["groups"]] == [
        "No response from backend to api"
    ]


def test_requests_with_only_the_type_of_an_exception_are_grouped_by_it(with_store):
    spans = Recording()
    kinds = ["Shop.Declined", "Shop.Declined", "System.TimeoutException", "500"]
    for kind in kinds:
        spans.add("api GET /a", 1, facts=http(500) | {"error.type": kind}, error="")

    async def check(views):
        groups = (await views.get("errors"))["groups"]
        return {
            e["message"]: (e["count"], await views.traces(e["traceql"])) for e in groups
        }

    groups = _examine(with_store, spans, check)

    assert {message: count for message, (count, _) in groups.items()} == {
        "Shop.Declined (HTTP 500)": 2,
        "System.TimeoutException (HTTP 500)": 1,
        "HTTP 500": 1,
    }
    assert len(groups["Shop.Declined (HTTP 500)"][1]) == 2


def test_request_without_an_end_lasts_as_long_as_its_spans(with_store):
    spans = Recording()
    spans.add(
        "api step", 2, 3, parent=spans.add("api GET /a", 1, 0), kind=SpanKind.INTERNAL
    )

    body = _examine(with_store, spans, lambda views: views.get("services"))

    assert body["services"][0]["total"] == 4 * 10**6


@pytest.mark.parametrize("status", [200, 404])
def test_handler_that_outlasts_its_request_shows_a_timeout(with_store, status):
    spans = Recording()
    fields = {"kind": SpanKind.INTERNAL, "facts": {"http.route": "/a"}}
    for server_s, handler_s in ((1.5, 9), (1.5, 1.5), (0.1, 9), (40, 41)):
        server = spans.add("api GET /a", 1, server_s, facts=http(status))
        spans.add("api router", 1, handler_s, parent=server, **fields)

    async def check(views):
        [service] = (await views.get("services"))["services"]
        [group] = (await views.get("errors"))["groups"]
        return service["errors"], group["count"], group["impact"]

    assert _examine(with_store, spans, check) == (1, 1, "request")


def test_failure_in_an_evaluated_minute_gets_its_group_at_once(with_store):
    spans = Recording().serve("api GET /a", [1], facts=http(200))
    spans.add("api GET /a", 5, facts=http(500))

    async def scenario(store):
        await store.write(spans.batch(end_s=3))
        analyses = analyses_of(store, Clock(600))
        with closing(analyses.data):
            await analyses.scheduler.advance()
            await store.write(spans.batch(first_s=3))
            routes = query_routes(store.reader, analyses.data.clock, analyses=analyses)
            return await _Views(checked_client(Starlette(routes=routes))).get("errors")

    assert [each["count"] for each in with_store(scenario)["groups"]] == [1]


def test_late_error_record_revises_the_message(with_store):
    spans = Recording()
    span = spans.add("api GET /a", 1, facts=http(500))
    record = text_record(
        "disk full", span.end_ns, severity_number=17, trace_id=span.trace_id
    )

    async def scenario(store):
        await store.write(spans.batch())
        analyses = analyses_of(store, Clock(600))
        with closing(analyses.data):
            await analyses.scheduler.advance()
            await store.log_writer.write_protobuf(log_request(record, service="api"))
            routes = query_routes(store.reader, analyses.data.clock, analyses=analyses)
            return await _Views(checked_client(Starlette(routes=routes))).get("errors")

    assert [each["message"] for each in with_store(scenario)["groups"]] == ["disk full"]


def test_graphql_operation_is_named_by_its_attribute(with_store):
    spans = Recording()
    for name in ("Cart", "Cart", "Orders"):
        server = spans.add("api POST /graphql", 1)
        facts = {"graphql.operation.type": "query", "graphql.operation.name": name}
        spans.add("api query", 1, parent=server, kind=SpanKind.INTERNAL, facts=facts)

    async def check(views):
        return {
            row["operation"]: (
                row["calls"],
                len(await views.traces(row["traces"]["all"])),
            )
            for row in (await views.get("endpoints"))["operations"]
        }

    assert _examine(with_store, spans, check) == {
        "query Cart": (2, 2),
        "query Orders": (1, 1),
    }


def test_nested_producers_publish_one_message(with_store):
    spans = Recording()
    fields = {"kind": SpanKind.PRODUCER, "facts": {"messaging.destination": "jobs"}}
    spans.add("api send", 1, parent=spans.add("api send", 1, **fields), **fields)

    body = _examine(with_store, spans, lambda views: views.get("service-graph"))

    assert [each["calls"] for each in body["calls"]] == [1]


_POLL = "EIO=4&transport=polling&t=a1"


@pytest.mark.parametrize("name", ["GET", "GET /socket.io/", "engine request"])
@pytest.mark.parametrize(
    "target",
    [
        {"http.target": f"/socket.io/?{_POLL}"},
        {"url.path": "/socket.io/", "url.query": _POLL},
        {"http.target": "/socket.io/", "http.url": f"http://api/socket.io/?{_POLL}"},
    ],
    ids=["target", "query", "url"],
)
def test_long_polls_of_socket_io_are_no_latency(with_store, name, target):
    spans = Recording()
    answered = _GET | {"http.response.status_code": 200}
    spans.serve(f"api {name}", range(5), 25, facts=answered | target)
    # A client sends its events with POST, and the server rejects an unknown session.
    spans.add(
        f"api {name}", 1, facts=answered | target | {"http.request.method": "POST"}
    )
    spans.add(
        f"api {name}", 2, facts=_GET | target | {"http.response.status_code": 400}
    )
    spans.add(f"api {name}", 3, facts=answered | {"url.query": "my_transport=polling"})

    async def check(views):
        [service] = (await views.get("services"))["services"]
        return service, await views.traces(service["sessions"]["traces"]["all"])

    service, polls = _examine(with_store, spans, check)

    assert (service["calls"], service["sessions"]["calls"], len(polls)) == (3, 5, 5)


def test_long_polls_of_a_socket_io_client_are_background_work(with_store):
    spans = Recording()
    for query in (_POLL, "page=2"):
        facts = http(200) | {"url.full": f"http://api/socket.io/?{query}"}
        spans.add("browser GET", 1, 25, kind=SpanKind.CLIENT, facts=facts)

    async def check(views):
        kinds = "job", "background"
        return [len(await views.traces(f"{{ work:kind = {e} }}")) for e in kinds]

    assert _examine(with_store, spans, check) == [1, 1]


def test_retried_attempt_is_not_among_the_requests_of_its_service(with_store):
    spans = Recording()
    for state in ("RETRY", "RETRY", "SUCCESS"):
        spans.add(
            "worker run", 1, kind=SpanKind.CONSUMER, facts={"celery.state": state}
        )

    async def check(views):
        [service] = (await views.get("services"))["services"]
        return service, await views.traces(service["retries"]["traces"]["all"])

    service, retries = _examine(with_store, spans, check)

    assert (service["calls"], service["retries"]["calls"], len(retries)) == (1, 2, 2)
