"""WebSockets, which are not requests."""

import pytest

from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS
from kit.stack.views import count_matches, view_of
from zerostate.stack.otlp import Event, SpanKind

_WEBSOCKET = {"url.scheme": "ws", "http.response.status_code": 200}


def _service(spans):
    [service] = view_of(spans, "services")["services"]
    return service


@pytest.mark.parametrize(
    ("name", "facts"),
    [("/live", _WEBSOCKET), ("GET /live", http(101))],
)
def test_session_is_counted_apart_from_the_requests(name, facts):
    spans = Recording().serve("chat GET /rooms", range(10))
    spans.serve(f"chat {name}", (1, 2), 30, facts=facts)

    service = _service(spans)

    assert (service["calls"], service["sessions"]["calls"]) == (10, 2)
    assert service["p99"] == pytest.approx(10_000, rel=0.02)
    assert count_matches(spans, service["sessions"]["traces"]["all"]) == 2
    assert view_of(spans, "durations", service="chat")["sessions"]["calls"] == 2


@pytest.mark.parametrize(
    ("name", "time_s", "facts"),
    [
        ("GET /events", 30, http(200)),
        ("GET /prices/stream", 30, http(200)),
        ("/live", 1, _WEBSOCKET | http(403)),
    ],
)
def test_slow_response_or_refused_handshake_is_a_request(name, time_s, facts):
    service = _service(Recording().serve(f"chat {name}", [1], time_s, facts=facts))

    assert (service["calls"], "sessions" in service) == (1, False)


@pytest.mark.parametrize(
    ("thrown", "failures"), [("WebSocketDisconnect", 0), ("KeyError", 1)]
)
def test_session_fails_unless_its_client_disconnected(thrown, failures):
    event = Event(T0_NS, "exception", (("exception.type", thrown),))
    fields = {"facts": _WEBSOCKET, "error": "", "events": [event]}
    spans = Recording().serve("chat /live", [1], 30, **fields)

    sessions = _service(spans)["sessions"]

    assert (sessions["errors"], sessions.get("rejected", 0)) == (failures, 0)
    assert len(view_of(spans, "errors")["groups"]) == failures


def test_handlers_inside_a_session_are_requests():
    spans = Recording()
    session = spans.add("chat /live", 1, 60, facts=_WEBSOCKET)
    spans.add("chat join", 2, parent=session)
    operation = {
        "kind": SpanKind.INTERNAL,
        "facts": {"graphql.operation.type": "query"},
    }
    spans.add("chat query Rooms", 3, parent=session, error="denied", **operation)
    spans.add("chat websocket receive", 4, parent=session, kind=SpanKind.INTERNAL)

    service = _service(spans)

    assert (service["calls"], service["errors"]) == (2, 1)
    assert (service["sessions"]["calls"], service["sessions"]["errors"]) == (1, 0)


@pytest.mark.parametrize(
    ("method", "code"), [("Subscribe", 0), ("Subscribe", 4), ("WatchItem", 0)]
)
def test_hang_of_a_method_with_the_name_of_a_stream_is_an_incident(method, code):
    spans = Recording()
    for at_s in range(0, 600, 2):
        hangs = 300 <= at_s < 420
        facts = {"rpc.system": "grpc", "rpc.grpc.status_code": code * hangs}
        spans.add(f"news shop.News/{method}", at_s, 30 if hangs else 0.02, facts=facts)

    service = _service(spans)

    assert (service["calls"], service["errors"]) == (300, 60 if code else 0)
    assert len(spans.incidents(600)) == 1
