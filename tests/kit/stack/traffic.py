"""Simulated traffic of a small system, into which a test injects faults.

``web`` calls ``api``, which takes a connection, queries a database and a cache, and sends a
message to ``worker``.
"""

import random
from collections import defaultdict
from dataclasses import dataclass, replace

from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.otlp import SpanKind, service_name
from zerostate.stack.store import SpanOrigin, StoredSpan

START_S = T0_NS / 10**9
DATABASE = "postgresql://db:5432"

_DB = (("db.system", "postgresql"), ("server.address", "db"), ("server.port", 5432))
_CACHE = (
    ("db.system", "redis"),
    ("server.address", "cache"),
    ("db.statement", "GET k"),
)
_QUEUE = (("messaging.destination.name", "mail"),)


@dataclass(frozen=True)
class Request:
    """The behaviour of one request. Times are in milliseconds."""

    route: str = "GET /books"
    version: str = "1"
    instance: str = "a"
    resource: tuple[tuple[str, str], ...] = ()
    own: int = 5
    connect: int = 1
    query: int = 8
    queries: int = 1
    cache: int = 2
    wait: int = 5
    skew: int = 0
    query_fails: bool = False
    is_down: bool = False
    is_consumed: bool = True
    is_linked: bool = False
    is_sent: bool = True


def during(first_s, last_s, **fields):
    """Return a fault that sets fields of the requests in a period."""
    return lambda at_s, request: (
        replace(request, **fields) if first_s <= at_s < last_s else request
    )


def traffic(*faults, length_s=300, rate=2, seed=0, first_s=0):
    """Return a batch with the requests of a period."""
    rng, groups = random.Random(seed), defaultdict(list)
    for number in range(round(first_s * rate), round(length_s * rate)):
        at_s = (number + rng.random()) / rate
        request = Request(instance="ab"[number % 2])
        for fault in faults:
            request = fault(at_s, request)
        if request.is_sent:
            # Multiplied, so that the ids are spread over the buckets of a sample.
            trace = (number + 1) * 40_503
            for origin, each in _spans(trace, round(at_s * 1000), request, rng):
                groups[origin].append(each)
    return batch(
        *(
            of_service(service, *spans, resource=resource)
            for (service, resource), spans in groups.items()
        )
    )


def edited(spans, edit):
    """Return a batch with `edit(service, span)` for each span, unless that is None."""
    groups = []
    for group in spans.resource_spans:
        [scoped] = group.scope_spans
        new = (edit(service_name(group.resource), each) for each in scoped.spans)
        scoped = replace(scoped, spans=tuple(filter(None, new)))
        groups.append(replace(group, scope_spans=(scoped,)))
    return batch(*groups)


def stored_spans(spans):
    """Yield the spans of a batch as a store returns them."""
    for group in spans.resource_spans:
        [scoped] = group.scope_spans
        name = service_name(group.resource)
        origin = SpanOrigin(group.resource, scoped.scope, "", "", name)
        yield from (StoredSpan(each, origin) for each in scoped.spans)


def _spans(trace, start_ms, request, rng):
    resource = ("service.version", request.version), ("k8s.pod.name", request.instance)
    web, api, worker = ("web", ()), ("api", resource + request.resource), ("worker", ())
    failed, at_ms, inner = request.query_fails, start_ms + 2 + request.skew, []

    def call(name, duration_ms, attributes, kind=SpanKind.CLIENT, *, error=False):
        nonlocal at_ms
        duration_ms = max(1, round(duration_ms * rng.lognormvariate(0, 0.15)))
        fields = {"kind": kind, "attributes": attributes, "error": error, "parent": 3}
        number = 10 + len(inner)
        inner.append(
            span(trace, number, name, start_ms=at_ms, duration_ms=duration_ms, **fields)
        )
        at_ms += duration_ms
        return number

    call("connect", request.connect, _DB)
    for key in range(request.queries):
        statement = (
            "db.statement",
            f"SELECT * FROM books WHERE id = {trace + key}",
        )  # never run
        call("SELECT", request.query, (*_DB, statement), error=failed)
    call("GET", request.cache, _CACHE)
    producer = call("send", 1, _QUEUE, SpanKind.PRODUCER)
    consumed_ms = at_ms - request.skew + request.wait
    served_ms = at_ms + request.own - start_ms - 2 - request.skew
    error = failed or request.is_down
    served_ms *= not request.is_down
    server = {"kind": SpanKind.SERVER, "error": error}
    yield (
        web,
        span(trace, 1, "GET", start_ms=start_ms, duration_ms=served_ms + 4, **server),
    )
    client = {"kind": SpanKind.CLIENT, "parent": 1, "error": error}
    client["attributes"] = ("http.method", "GET"), ("http.url", f"http://a:81/{trace}")
    yield (
        web,
        span(
            trace, 2, "GET", start_ms=start_ms + 1, duration_ms=served_ms + 2, **client
        ),
    )
    if request.is_down:
        return
    server |= {"parent": 2, "start_ms": start_ms + 2 + request.skew}
    yield api, span(trace, 3, request.route, duration_ms=served_ms, **server)
    yield from ((api, each) for each in inner)
    if request.is_consumed:
        consumer = {
            "kind": SpanKind.CONSUMER,
            "start_ms": consumed_ms,
            "duration_ms": 20,
        }
        if request.is_linked:
            yield (
                worker,
                span(trace + 1, 4, "mail", links=((trace, producer),), **consumer),
            )
        else:
            yield worker, span(trace, 4, "mail", parent=producer, **consumer)
