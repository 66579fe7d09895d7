"""Contract tests for span metrics and service graph metrics."""

import math
import random
from collections import defaultdict

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import Connection, Durations, Exemplar, MetricsQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS


def test_operation_metrics_group_by_minute_operation_kind_and_status(query_store):
    minute = T0_NS // MINUTE_NS
    batches = [
        batch(
            of_service("a", span(1, 1, "x", duration_ms=9, error=True)),
            of_service("a", *(span(n, n, "x", duration_ms=n) for n in range(2, 102))),
            of_service("b", span(1, 300, "x", kind=SpanKind.SERVER)),
        ),
        batch(of_service("a", span(7, 200, "x", start_ms=60_000, duration_ms=0))),
    ]

    async def run_queries(reader):
        return [
            await reader.operation_metrics(MetricsQuery(**query))
            for query in (
                {"service": "a", "step_minutes": 1, "first_minute": minute},
                {"service": "b"},
                {"service": "a", "last_minute": minute},
                {"first_minute": minute + 2},
            )
        ]

    (quick, failed, late), [other], before, after = query_store(batches, run_queries)

    assert quick.key == (minute, "a", "x", SpanKind.INTERNAL, 0)
    assert quick.durations.span_count == 100
    assert quick.durations.total_ns == sum(range(2, 102)) * MS_NS
    assert quick.slowest == Exemplar(101 * MS_NS, trace_id(101), span_id(101))
    for percent in (1, 50, 95, 100):
        exact_ns = (percent + 1) * MS_NS
        assert quick.durations.quantiles_ns([percent / 100])[0] == pytest.approx(
            exact_ns, rel=0.01
        )
    assert failed.key == (minute, "a", "x", SpanKind.INTERNAL, 2)
    assert (late.minute, late.durations.total_ns) == (minute + 1, 0)
    assert other.key == (0, "b", "x", SpanKind.SERVER, 0)
    assert [entry.durations for entry in before] == [quick.durations, failed.durations]
    assert after == ()


def _call(number, client, server, *, kinds=(SpanKind.CLIENT, SpanKind.SERVER), **more):
    """Return batches with a 4 ms client span and its 2 ms server span."""
    calling = span(1, number, kind=kinds[0], duration_ms=4, start_ms=number)
    called = span(
        1,
        number + 1,
        parent=number,
        kind=kinds[1],
        duration_ms=2,
        start_ms=60_000,
        **more,
    )
    return batch(of_service(client, calling)), batch(of_service(server, called))


def test_call_metrics_pair_spans_in_any_arrival_order(query_store):
    first, second = _call(10, "web", "shop"), _call(20, "web", "shop", error=True)
    message = _call(30, "shop", "mail", kinds=(SpanKind.PRODUCER, SpanKind.CONSUMER))
    more = batch(of_service("log", span(1, 32, parent=30, kind=SpanKind.CONSUMER)))
    inner = span(1, 40), span(1, 41, parent=40, kind=SpanKind.SERVER)
    unpaired = span(1, 50, kind=SpanKind.CLIENT), span(1, 51, kind=SpanKind.SERVER)
    batches = [
        *first,
        *second[::-1],
        *message,
        more,
        batch(of_service("a", *inner, *unpaired)),
    ]

    async def run_queries(reader):
        return (
            await reader.call_metrics(MetricsQuery()),
            await reader.call_metrics(MetricsQuery(service="mail")),
            await reader.call_metrics(
                MetricsQuery(first_minute=T0_NS // MINUTE_NS + 1, step_minutes=1)
            ),
        )

    (to_log, to_mail, web), [filtered], later = query_store(batches, run_queries)

    assert to_log.key == (0, "shop", "log", Connection.MESSAGING)
    assert filtered == to_mail
    assert web.key == (0, "web", "shop", Connection.REQUEST)
    assert web.failed == 1
    assert web.client_durations == Durations.of([4 * MS_NS] * 2)
    assert web.server_durations == Durations.of([2 * MS_NS] * 2)
    # The client spans started in the previous minute.
    assert later == ()


@pytest.mark.parametrize("extra_attributes", [0, 40])
def test_call_metrics_infer_databases_and_uninstrumented_peers(
    query_store, extra_attributes
):
    # Exceed the number of dedicated attribute columns in a segment.
    others = tuple((f"a{number}", number) for number in range(extra_attributes))

    def client(number, *attributes):
        all_attributes = (*others, *attributes)
        return span(1, number, kind=SpanKind.CLIENT, attributes=all_attributes)

    spans = [
        client(1, ("db.system", "postgresql"), ("db.name", 'or"ders')),
        client(2, ("peer.service", "bank")),
        client(3, ("peer.service", "shop")),
        *(client(number, *others) for number in range(10, 20)),
    ]
    shop = span(1, 5, parent=3, kind=SpanKind.SERVER)
    batches = [batch(of_service("web", *spans)), batch(of_service("shop", shop))]

    edges = query_store(batches, lambda reader: reader.call_metrics(MetricsQuery()))

    assert [(edge.server, edge.connection) for edge in edges] == [
        ("bank", Connection.EXTERNAL),
        ('postgresql/or"ders', Connection.DATABASE),
        ("shop", Connection.REQUEST),
    ]


@pytest.mark.parametrize("extra_attributes", [0, 40])
def test_call_metrics_include_edges_to_and_from_topics(query_store, extra_attributes):
    # Exceed the number of dedicated attribute columns in a segment.
    others = tuple((f"a{number}", number) for number in range(extra_attributes))

    def message(number, kind, key, **more):
        topic = (*others, (key, "orders"))
        return span(number, number, kind=kind, attributes=topic, **more)

    sent = message(
        1, SpanKind.PRODUCER, "messaging.destination.name", duration_ms=3, error=True
    )
    # The consumer starts a new trace, so only the topic connects it to the producer.
    received = message(2, SpanKind.CONSUMER, "messaging.destination", duration_ms=9)
    inner = message(3, SpanKind.INTERNAL, "messaging.destination.name")
    fillers = [span(1, 10 + number, attributes=others) for number in range(10)]
    batches = [
        batch(of_service("shop", sent, *fillers)),
        batch(of_service("mail", received, inner)),
    ]

    async def run_queries(reader):
        return (
            await reader.call_metrics(MetricsQuery()),
            await reader.call_metrics(MetricsQuery(service="mail")),
        )

    (consumed, published), mail_edges = query_store(batches, run_queries)

    assert consumed.key == (0, "orders", "mail", Connection.CONSUME)
    assert consumed.server_durations == Durations.of([9 * MS_NS])
    assert published.key == (0, "shop", "orders", Connection.PUBLISH)
    assert published.client_durations == Durations.of([3 * MS_NS])
    assert (published.failed, consumed.failed) == (1, 0)
    assert mail_edges == (consumed,)


@pytest.mark.parametrize("topic", ["zerostate/guilds/1", "zerostate/guild/1/guild-7"])
def test_call_metrics_connect_peers_without_their_guilds(query_store, topic):
    attributes = (("messaging.destination.name", topic),)
    sent = span(1, 1, kind=SpanKind.PRODUCER, attributes=attributes)
    received = span(1, 2, parent=1, kind=SpanKind.CONSUMER, attributes=attributes)
    batches = [batch(of_service("alice", sent), of_service("bob", received))]

    edges = query_store(batches, lambda reader: reader.call_metrics(MetricsQuery()))

    assert [edge.key for edge in edges] == [(0, "alice", "bob", Connection.MESSAGING)]


def test_call_metrics_pair_spans_with_shared_id(query_store):
    client = span(1, 2, parent=1, kind=SpanKind.CLIENT)
    server = span(1, 2, parent=1, kind=SpanKind.SERVER)
    batches = [batch(of_service("web", client)), batch(of_service("shop", server))]

    [edge] = query_store(batches, lambda reader: reader.call_metrics(MetricsQuery()))

    assert (edge.client, edge.server) == ("web", "shop")


def _random_traces(seed):
    """Return random client and server span pairs, grouped by service."""
    draw = random.Random(seed)
    by_service = {"web": [], "shop": [], "bank": []}
    for number in range(1, 80):
        kind = SpanKind.CLIENT if number % 2 else SpanKind.SERVER
        spans = by_service[draw.choice(list(by_service))]
        spans.append(
            span(
                number // 10 + 1,
                number,
                draw.choice("xy"),
                parent=number - 1 if kind == SpanKind.SERVER else 0,
                kind=kind,
                start_ms=draw.randrange(0, 180_000),
                duration_ms=draw.randrange(1, 1000),
                error=draw.random() < 0.2,
            )
        )
    return by_service


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (2, 3))]
)
def test_metrics_match_exact_values_for_random_traces(query_store, seed):
    by_service = _random_traces(seed)
    operations, calls = defaultdict(list), defaultdict(list)
    ends = {}
    for service, spans in by_service.items():
        for item in spans:
            key = service, item.name, item.kind, item.status.code
            operations[item.start_ns // MINUTE_NS, *key].append(item.duration_ns)
            ends[item.trace_id, item.span_id] = service, item
    for (trace, _), (service, item) in ends.items():
        if (trace, item.parent_span_id) in ends:
            client, caller = ends[trace, item.parent_span_id]
            failed = 2 in (caller.status.code, item.status.code)
            calls[client, service].append((failed, caller.duration_ns))
    batches = [
        batch(of_service(service, item))
        for service, spans in by_service.items()
        for item in spans
    ]

    async def run_queries(reader):
        by_minute = MetricsQuery(step_minutes=1)
        return await reader.operation_metrics(by_minute), await reader.call_metrics(
            MetricsQuery()
        )

    metrics, graph = query_store(batches, run_queries)

    assert [entry.key for entry in metrics] == sorted(operations)
    for entry in metrics:
        _check(entry.durations, operations[entry.key])
    assert [(entry.client, entry.server) for entry in graph] == sorted(calls)
    for entry in graph:
        expected = calls[entry.client, entry.server]
        assert entry.failed == sum(failed for failed, _ in expected)
        _check(entry.client_durations, [length_ns for _, length_ns in expected])


def _check(durations, expected_ns):
    expected_ns = sorted(expected_ns)
    assert durations.span_count == len(expected_ns)
    assert durations.total_ns == sum(expected_ns)
    for ratio in (0.5, 0.95, 0.99):
        exact_ns = expected_ns[math.ceil(ratio * len(expected_ns)) - 1]
        assert durations.quantiles_ns([ratio])[0] == pytest.approx(exact_ns, rel=0.01)
