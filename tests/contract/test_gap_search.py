"""Gaps are reported only where they apply and hold for the whole range, on every backend."""

from types import SimpleNamespace

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.recording import MYSQL, Recording
from kit.stack.spans import T0_NS
from zerostate.stack.api.native.gaps import gaps_route
from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.gaps import search
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.records import SpanPage

STATUS = "http.response.status_code"
GET = {"http.request.method": "GET", "url.path": "/items/1", STATUS: 200}
ROUTED = GET | {"http.route": "/items/{id}"}
IDENTITY = {"service.version": "1", "service.instance.id": "a"}


@pytest.fixture
def ask(with_store):
    def response(recording, *, first_s=0, now_s=600, prepare=None, **params):
        async def scenario(store):
            await store.write(recording.batch())
            if prepare:
                prepare(store)
            clock = SimpleNamespace(wall_ns=lambda: T0_NS + now_s * 10**9)
            app = Starlette(
                routes=[gaps_route(store.reader, None, clock, InferredRates(), None)]
            )
            query = {"start": T0_NS + first_s * 10**9, **params}
            async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
                return (await http.get("http://stack/api/zs/gaps", params=query)).json()

        return with_store(scenario)

    return response


def kinds_of(body):
    kinds = {}
    for gap in body["gaps"]:
        kinds.setdefault(gap["service"], []).append(gap["kind"])
    return kinds


def add_complete_request(recording, at_s):
    top = recording.add("shop GET", at_s, facts=ROUTED, resource=IDENTITY)
    for facts in (MYSQL | {"server.address": "db"}, GET):
        recording.add("shop call", at_s, parent=top, kind=SpanKind.CLIENT, facts=facts)


def test_gaps_name_what_each_service_lacks(ask):
    recording = Recording({"telemetry.sdk.language": "go"})
    add_complete_request(recording, 1)
    recording.add("bare GET", 1, facts=GET)
    recording.add("untraced SELECT", 1, kind=SpanKind.CLIENT, facts=MYSQL)
    recording.query(
        "script run", 1, kind=SpanKind.INTERNAL, facts={"db.system": "mysql"}
    )

    body = ask(recording)

    assert kinds_of(body) == {
        "bare": ["routes", "queries", "calls", "version", "instances"],
        "script": ["statements", "addresses"],
        "untraced": ["server_spans", "addresses"],
    }
    assert "otelsql" in body["gaps"][1]["remedy"]
    assert body["complete"]


def test_requests_with_only_a_url_lack_statuses_and_routes(ask, monkeypatch):
    monkeypatch.setattr(search, "_MAX_EXEMPLARS", 0)
    url = {"url.full": "https://shop.example/items/1"}
    recording = Recording()
    call = recording.add("function shop", 1, facts=url)
    recording.add("function GET", 1, parent=call, kind=SpanKind.CLIENT, facts=GET)
    recording.add("crashed shop", 1, facts=url | {"http.route": "/"}, error="panic")
    recording.add("earlier shop", 1, facts=ROUTED)
    recording.serve("earlier shop", range(200, 230), facts=url)

    body = ask(recording, kinds="statuses,routes")

    assert kinds_of(body) == {"function": ["statuses", "routes"]}


def test_job_without_calls_takes_the_place_of_server_spans(ask):
    recording = Recording()
    recording.add("worker SELECT", 1, kind=SpanKind.CLIENT, facts=MYSQL)
    function = {"code.function.name": "tasks.resize"}
    recording.add("worker tasks.resize", 2, kind=SpanKind.INTERNAL, facts=function)

    assert kinds_of(ask(recording)) == {"worker": ["addresses"]}


@pytest.mark.parametrize("first_s", [0, 120], ids=["in the range", "before it"])
def test_gap_is_refuted_by_one_span_outside_the_sample(ask, monkeypatch, first_s):
    monkeypatch.setattr(search, "_MAX_EXEMPLARS", 0)
    recording = Recording().serve("shop GET", range(200, 230), facts=GET)
    add_complete_request(recording, 1)

    assert ask(recording, first_s=first_s)["gaps"] == []


def test_gap_is_withheld_if_its_confirmation_times_out(ask, monkeypatch):
    async def timed_out(*_):
        return SpanPage((), is_partial=True)

    def prepare(store):
        monkeypatch.setattr(type(store.reader), "find_spans", timed_out)

    body = ask(Recording().serve("shop GET", [1], facts=GET), prepare=prepare)

    assert body == {"gaps": [], "complete": False}


def test_gaps_do_not_apply_to_clients_proxies_peers_and_idle_services(ask):
    recording = Recording()
    add_complete_request(recording, 1)
    call = recording.add("client GET", 2, kind=SpanKind.CLIENT, facts=GET)
    proxy = recording.add("proxy GET", 2, parent=call, facts=GET)
    recording.add("shop GET", 2, parent=proxy, facts=ROUTED)
    recording.add("peer task.execute", 3, resource={"peer.id": "12D3"})
    recording.add("idle GET", 4, facts=GET | {STATUS: 404})
    recording.add("idle GET /health", 4, facts=GET)
    poll = {"db.system": "redis", "db.statement": "BRPOP jobs"}
    recording.add("worker BRPOP", 5, kind=SpanKind.CLIENT, facts=poll)

    assert ask(recording)["gaps"] == []


def test_exceptions_gap_names_only_failures_without_any_explanation(ask):
    failed = GET | {STATUS: 500}
    recording = Recording()
    gateway = recording.add("gateway GET /", 1, facts={STATUS: 500}, error="")
    recording.add("shop GET /report", 1, parent=gateway, facts=failed, error="")
    recording.add("shop POST /pay", 2, facts=failed, error="card declined")
    recording.query("shop GET /rates", 3, facts=failed, error="")

    [gap] = ask(recording, kinds="exceptions")["gaps"]

    assert (gap["service"], gap["operations"]) == ("shop", ["GET /report"])


@pytest.mark.parametrize(
    ("now_s", "expected"), [(10, {}), (600, {"shop": ["parents"]})]
)
def test_parents_gap_ignores_untraced_callers_and_spans_in_flight(ask, now_s, expected):
    recording = Recording()
    for at_s in range(4):
        top = recording.add("shop GET", at_s, 0.5)
        lost = recording.add("shop handle", at_s, parent=top, is_exported=False)
        recording.add("shop render", at_s + 0.1, parent=lost, kind=SpanKind.INTERNAL)
        caller = recording.add("browser GET", at_s, is_exported=False)
        recording.add("api GET", at_s, parent=caller)

    assert kinds_of(ask(recording, now_s=now_s, kinds="parents")) == expected


def test_exceptions_gap_finds_an_old_failure_without_error_status(ask):
    recording = Recording().serve("shop GET /report", range(10, 40), 0.2, facts=GET)
    recording.add("shop GET /report", 1, facts=GET | {STATUS: 503})

    assert kinds_of(ask(recording, kinds="exceptions")) == {"shop": ["exceptions"]}


def test_search_beyond_its_limit_covers_the_busiest_services(ask, monkeypatch):
    monkeypatch.setattr(search, "MAX_SERVICES", 1)
    recording = Recording().serve("api GET", [1]).serve("shop GET", [1, 2])

    body = ask(recording, kinds="version")

    assert (kinds_of(body), body["complete"]) == ({"shop": ["version"]}, False)


def test_unknown_kind_is_rejected(ask):
    body = ask(Recording().serve("shop GET", [1]), kinds="metrics")

    assert "expected some of sampling,server_spans," in body["error"]["message"]
