"""Random traces whose spans record their outcomes in every way that the stack reads."""

from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS
from zerostate.stack.otlp import Event, SpanKind

_SERVER, _CLIENT, _INTERNAL = SpanKind.SERVER, SpanKind.CLIENT, SpanKind.INTERNAL
_GET = {"http.request.method": "GET"}
_MICROMETER = {"method": "GET", "uri": "/items/{id}", "outcome": "ANY"}
_TOWER = {"method": "GET", "uri": "/carts/7x?page=2", "version": "HTTP/1.1"}
_GRAPHQL = {"graphql.operation.type": "query"}

_SPANS = [
    ("GET /items/7", _SERVER, _GET),
    ("GET", _SERVER, _GET),
    ("GET /*", _SERVER, _GET),
    ("GET /healthz", _SERVER, _GET),
    ("GET", _SERVER, _GET | {"url.path": "/ready"}),
    ("POST", _SERVER, {"http.method": "POST", "http.route": "/orders/{id}"}),
    ("http get /items/{id}", _SERVER, _MICROMETER),
    ("request", _INTERNAL, _TOWER),
    ("middleware", _INTERNAL, {"method": "GET", "path": "/about"}),
    ("page", _INTERNAL, _GET | {"url.path": "/pages/12"}),
    ("shop.Shop/Get", _SERVER, {"rpc.system": "grpc"}),
    ("add", _INTERNAL, {"rpc.system": "jsonrpc"}),
    ("tools/call add", _SERVER, {"mcp.method.name": "tools/call"}),
    ("query Cart", _INTERNAL, _GRAPHQL),
    ("query", _INTERNAL, _GRAPHQL | {"graphql.operation.name": "Orders"}),
    ("cart", _INTERNAL, {"graphql.field.path": "cart"}),
    ("handler", _INTERNAL, {"http.route": "/items"}),
    ("/live", _SERVER, {"url.scheme": "ws"}),
    ("shop.Shop/Watch", _SERVER, {"rpc.system": "grpc"}),
    ("GET /old/7", _SERVER, _GET | {"url.path": "/old/7"}),
    ("step", _INTERNAL, {}),
    ("GET", _CLIENT, _GET),
    ("SELECT", _CLIENT, {"db.system": "mysql", "db.statement": "SELECT 1"}),
    ("process", _CLIENT, {"messaging.operation": "process"}),
    ("process jobs", SpanKind.CONSUMER, {}),
    ("send jobs", SpanKind.PRODUCER, {}),
]
_RESULTS = [
    *[{}] * 6,
    *map(http, (101, 200, 200, 200, "0", 404, "429", 499, 500, 504)),
    *({"status": each} for each in ("200", "500", 503, "404 Not Found", "paid")),
    *({"rpc.grpc.status_code": each} for each in (0, 1, 5, 8, 14)),
    *({"rpc.jsonrpc.error_code": each} for each in (-32601, -32002, -32603)),
    {"rpc.response.status_code": "NotFound"},
    {"response_flags": "DC"},
    {"error": True},
    {"error": "True"},
    {"error.type": "TimeoutError"},
    {"error.type": "cancelled"},
    {"error.message": "context canceled"},
    {"exception": "IllegalStateException"},
    {"exception": "none"},
    {"target": "otel::tracing"},
    {"celery.state": "SUCCESS"},
    {"celery.state": "RETRY", "celery.retry.reason": "Retry in 3s: KeyError('a')"},
    {"celery.state": "RETRY", "celery.retry.reason": "Retry in 3s"},
]
_EVENTS = [
    *[()] * 8,
    (("exception.type", "Panic"), ("exception.message", "boom")),
    (("exception.message", "broken pipe"),),
    (("target", "tower_http::trace::on_request"),),
    (("status", 500),),
]
_ERRORS = [*[None] * 9, "", "boom", "context canceled"]
_TIMES_S = [0.01, 0.01, 0.01, 0.55, 1, 3, 26]


def _add_span(random, recording, at_s, service, *, parent, among):
    """Add a random span, which is sometimes lost."""
    name, kind, facts = random.choice(among)
    event = random.choice(_EVENTS)
    return recording.add(
        f"{service} {name}",
        at_s,
        random.choice(_TIMES_S),
        parent=parent,
        kind=kind,
        facts=facts | random.choice(_RESULTS),
        error=random.choice(_ERRORS),
        events=[Event(T0_NS, "exception", event)] if event else (),
        is_ok=random.random() < 0.1,
        is_exported=random.random() > 0.05,
    )


def mixed_traces(random, count):
    """Return traces that start in the first two minutes, some of whose spans start late."""
    recording = Recording(
        scope=random.choice(
            ["tests", "io.opentelemetry.http", "org.springframework.boot"]
        )
    )
    for _ in range(count):
        at_s, service = random.uniform(0, 120), random.choice("ab")
        # Few kinds of spans in one trace make their combinations likely.
        among = random.sample(_SPANS, 3)
        if random.random() < 0.25:
            among[:2] = _SPANS[1], random.choice(_SPANS[:4])
        spans = [_add_span(random, recording, at_s, service, parent=None, among=among)]
        for _ in range(random.randrange(5)):
            at_s += random.choice([0.001, 0.001, 0.001, 0.3, 14])
            service = random.choice([service, service, "a", "b"])
            parent = random.choice([spans[-1], *spans])
            spans.append(
                _add_span(random, recording, at_s, service, parent=parent, among=among)
            )
    return recording
