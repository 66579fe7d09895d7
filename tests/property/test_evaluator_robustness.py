"""No valid trace makes the evaluation of incidents fail, however odd or frequent it is."""

import asyncio
import json
from collections import defaultdict
from math import inf, nan
from typing import NamedTuple

import pytest
from hypothesis import event, given, settings
from hypothesis import strategies as st

from kit.stack.incidents import watched
from kit.stack.span_strategies import requests
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span_id, trace_id
from zerostate.stack.otlp import Event, Link, Span, SpanKind, Status, ValueMap

pytestmark = pytest.mark.timeout(1800)

_S_NS = 10**9
_MAX_NS = 2**64 - 1
_BASELINE_TRACES = 90
_CHANGED_TRACES = 45
_MISSING = 99
"""The index of a span that no trace has."""

_ODD_VALUES = (
    *("", " ", "0", "-1", "1e999", "²", "٣", "9" * 400, "é\n\x00", "{0}%s\\", "a/b (c"),
    *("http://[", "[::1]:x", "x" * 5_000, " failed with "),
    *(True, 0, -1, 2**63 - 1, -(2**63), 0.5, 1e300, inf, nan, b"\xff", None),
    *((), (1, "a"), ValueMap((("k", 1),))),
)
_APPLICATION_FACTS = (
    {},
    {"http.request.method": "GET", "http.route": "/a", "url.full": "http://b/a"},
    {"http.response.status_code": 401, "server.address": "b", "server.port": 80},
    {"http.status_code": 503, "http.method": "GET", "peer.service": "a"},
    {"http.response.status_code": 101},
    {"rpc.system": "grpc", "rpc.method": "Get", "rpc.grpc.status_code": 14},
    {"db.system": "mysql", "db.statement": "SELECT a FROM t", "db.name": "shop"},
    {"db.system.name": "redis", "db.query.text": "GET a", "server.address": "cache"},
    {"messaging.system": "kafka", "messaging.destination.name": "jobs"},
    {"messaging.operation": "process", "messaging.message.id": "1"},
    {"messaging.operation.type": "receive", "messaging.kafka.offset": 1},
    {"gen_ai.operation.name": "chat", "gen_ai.usage.output_tokens": 5},
    {"feature_flag.key": "new", "feature_flag.result.variant": "on", "tenant": "a"},
)
_NETWORK_FACTS = (
    {},
    {"peer.id": "id-a"},
    {"peer.id": "id-b", "error.type": "timeout"},
    {"peer.id": "id-b", "relay.peer.id": "id-c", "error.type": "unreachable"},
    {"peer.id": "id-b", "connection.close_reason": "local"},
    {"error.type": "trap", "task.executor": "id-b"},
    {"manifest.name": "primes", "wasm.fuel.used": 10**9},
    {"wasm.fuel.used": 10**7},
    {"server.address": "chain", "payment.chain.operation": "close"},
)
_APPLICATION_RESOURCES = (
    {},
    {"service.version": "1", "service.instance.id": "1", "process.pid": 1},
    {"service.version": "2", "service.instance.id": "2", "process.pid": 2},
    {"host.name": "h", "cloud.availability_zone": "z", "container.id": "c"},
    {"service.namespace": "n", "deployment.environment.name": "production"},
    {"vcs.ref.head.revision": "abc", "vcs.repository.url.full": "http://git/a"},
)
_NETWORK_RESOURCES = (
    {"peer.id": "id-a"},
    {"peer.id": "id-b"},
    {"peer.id": "id-b", "zerostate.reported.by": "id-b", "service.version": "2"},
    {"zerostate.reported.by": "id-c"},
)
_APPLICATION_NAMES = ("GET /a", "POST /b/123", "connect", "SELECT", "poll", "", "é{\n")
_NETWORK_NAMES = (
    *("task.run", "task.result", "task.executor.check", "task.executor.leave"),
    *("execution.task", "execution.manifest.validate", "execution.wasm.execute"),
    *("execution.resources.measure", "payment.chain.close", "p2p.health_check"),
    *("p2p.message.task_request", "p2p.message.payment_update"),
    *("p2p.connection.establish", "p2p.connection.close"),
)
_ERRORS = (
    *("boom", "", "\n", "connection refused", "timed out", "Too many open files"),
    *("Name or service not known", "a failed with b (c", "{0} %s \\1", "x" * 5_000),
)
_THRESHOLDS = ("0", "8", "e666", "f" * 14, "f" * 15, "", "g", "-1", "8;rv:" + "0" * 14)


class _Node(NamedTuple):
    """A span of a trace that is repeated. Its parent and its links are indexes of spans."""

    service: str
    resource: tuple
    scope: str
    name: str
    kind: int
    attributes: tuple
    parent: int | None
    links: tuple[int, ...]
    offset_ns: int
    duration_ns: int
    error: str | None
    events: tuple
    trace_state: str


def _mostly(usual, odd):
    return st.integers(0, 4).flatmap(lambda number: odd if number == 4 else usual)


def _attributes(sets):
    """Return conventional attributes, of which some may have a value of any type."""
    keys = st.sampled_from(sorted({key for each in sets for key in each}))
    odd = st.dictionaries(keys, st.sampled_from(_ODD_VALUES), min_size=1, max_size=3)
    parts = st.tuples(st.sampled_from(sets), _mostly(st.just({}), odd))
    return parts.map(lambda each: tuple((each[0] | each[1]).items()))


_exception = {
    "exception.type": "KeyError",
    "exception.message": "a",
    "exception.stacktrace": 'Traceback:\n  File "a.py", line 1, in f\nKeyError: a',
}
_indexes = st.sampled_from([0, 1, 2, 3, 4, 5, _MISSING])


def _fields(index, *, is_network):
    """Return a strategy for each field of the span with an index."""
    pick = st.sampled_from
    return {
        "service": _mostly(pick("abc"), pick(["", "a/b", "mysql", "é (x", "n/a"])),
        "resource": _attributes(
            _NETWORK_RESOURCES if is_network else _APPLICATION_RESOURCES
        ),
        "scope": st.just("zerostate.node" if is_network else "tests"),
        "name": pick(_NETWORK_NAMES if is_network else _APPLICATION_NAMES),
        "kind": pick([int(SpanKind.SERVER), *map(int, SpanKind), 77]),
        "attributes": _attributes(_NETWORK_FACTS if is_network else _APPLICATION_FACTS),
        # Any index allows cycles, and a span that is its own parent.
        "parent": _mostly(st.just(index - 1 if index else None), st.none() | _indexes),
        "links": _mostly(st.just(()), st.lists(_indexes, max_size=3).map(tuple)),
        "offset_ns": _mostly(
            st.just(index * MS_NS),
            pick([0, -_S_NS, 5 * _S_NS, 40 * _S_NS, 10**6 * _S_NS, -T0_NS, 2**63]),
        ),
        "duration_ns": _mostly(
            pick([(20 - 2 * index) * MS_NS, (900 - index) * MS_NS, 8 * _S_NS]),
            pick([0, 1, -_S_NS, 400 * _S_NS, 10**6 * _S_NS, 2**63, _MAX_NS]),
        ),
        "error": st.none() | pick(_ERRORS),
        "events": st.lists(_attributes([_exception]), max_size=1).map(tuple),
        "trace_state": _mostly(st.just(""), pick(_THRESHOLDS).map("ot=th:{}".format)),
    }


@st.composite
def _traces(draw):
    """Draw the spans of an application, of the task network, or of both."""
    layers = draw(st.sampled_from([[False], [True], [False, True]]))
    return tuple(
        draw(st.builds(_Node, **_fields(i, is_network=draw(st.sampled_from(layers)))))
        for i in range(draw(st.integers(1, 6)))
    )


@st.composite
def _changes(draw):
    """Draw a healthy trace, and an arbitrary one that mostly has the same operations."""
    changed, healthy = draw(_traces()), []
    for index, node in enumerate(changed):
        fields = _fields(index, is_network=node.scope != "tests")
        names = draw(st.lists(st.sampled_from(sorted(fields)), max_size=2, unique=True))
        usual = {
            "offset_ns": index * MS_NS,
            "duration_ns": (20 - 2 * index) * MS_NS,
            "error": None,
            "events": (),
        }
        healthy.append(node._replace(**usual | {e: draw(fields[e]) for e in names}))
    # Spans that only one side has are new calls, or a service that has stopped.
    lengths = _mostly(st.just(len(changed)), st.integers(0, len(changed)))
    return tuple(healthy[: max(1, draw(lengths))]), changed[: draw(lengths)]


def _span(node, index, number, at_s):
    def id_of(other):
        return span_id(100 * number + other + 1)

    start_ns = max(0, T0_NS + round(at_s * _S_NS) + node.offset_ns)
    trace = trace_id((number + 1) * 0x9E3779B97F4A7C15)
    return Span(
        trace_id=trace,
        span_id=id_of(index),
        parent_span_id=b"" if node.parent is None else id_of(node.parent),
        trace_state=node.trace_state,
        name=node.name,
        kind=node.kind,
        start_ns=start_ns,
        end_ns=min(max(0, start_ns + node.duration_ns), _MAX_NS),
        attributes=node.attributes,
        events=tuple(Event(start_ns, "exception", each) for each in node.events),
        links=tuple(Link(trace, id_of(each)) for each in node.links),
        status=Status() if node.error is None else Status(node.error, 2),
    )


def _batch(traces, interval_s=1, first=0):
    """Return the traces at regular intervals. `first` is the number of earlier ones."""
    groups = defaultdict(list)
    for number, trace in enumerate(traces, first):
        for index, node in enumerate(trace):
            origin = node.service, node.resource, node.scope
            groups[origin].append(_span(node, index, number, number * interval_s))
    return batch(
        *(
            of_service(service, *spans, resource=resource, scope=scope)
            for (service, resource, scope), spans in groups.items()
        )
    )


def _evaluate(*exports):
    """Store each batch at its time, check the evaluation, and return the last response."""

    async def run():
        async with watched() as stack:
            for at, (now_s, spans) in enumerate(exports, 1):
                if spans.resource_spans:
                    await stack.store.write(spans)
                if at == len(exports):
                    stack.restart()
                body = await stack.body(now_s, -T0_NS // _S_NS, 7 * 10**9)
                assert body["state"] != "failed", body["notice"]
                assert not getattr(stack.listing.evaluator.results, "problems", ())
                # The API cannot encode a number that is not finite.
                json.dumps(body, allow_nan=False)
            return body

    return asyncio.run(run())


@given(requests())
def test_evaluation_accepts_spans_with_any_ids_and_times(sent):
    _evaluate((60, batch(*(group for request in sent for group in request))))


@given(st.lists(_traces(), min_size=1, max_size=4))
def test_evaluation_accepts_single_odd_traces(traces):
    _evaluate((60, _batch(traces)))


@settings(max_examples=max(10, settings().max_examples // 2))
@given(_changes(), st.sampled_from([2, 0.7, 20]), st.sampled_from([1, 2]))
def test_evaluation_explains_odd_traces_after_a_healthy_baseline(
    change, interval_s, period
):
    healthy, changed = change
    baseline = [healthy] * _BASELINE_TRACES
    fault = [healthy if at % period else changed for at in range(_CHANGED_TRACES)]
    recovered = len(baseline) + len(fault)
    end_s = (recovered + len(baseline)) * interval_s

    body = _evaluate(
        (recovered * interval_s, _batch(baseline + fault, interval_s)),
        (end_s + 600, _batch(baseline, interval_s, recovered)),
    )

    event(f"has an incident: {bool(body['incidents'])}")


def test_evaluation_explains_an_error_without_a_code_in_a_task():
    peer = (("peer.id", "id-a"),)
    task = _Node(
        "a",
        peer,
        "zerostate.node",
        "task.run",
        2,
        (),
        None,
        (),
        0,
        20 * MS_NS,
        None,
        (),
        "",
    )
    call = task._replace(resource=(), scope="tests", name="GET /a", kind=3, parent=0)
    traces = [(task, call)] * _BASELINE_TRACES
    traces += [(task, call._replace(error="boom"))] * _CHANGED_TRACES

    body = _evaluate((2 * len(traces), _batch(traces, 2)))

    assert "boom" in body["incidents"][0]["summary"]
