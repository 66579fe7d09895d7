"""What every store adds up alike: rates, errors and durations of spans."""

import math
import random
from collections import defaultdict

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import Connection, Durations, Exemplar, MetricsQuery
from zerostate.stack.store.span_metrics import MINUTE_NS


def test_spans_are_added_up_by_minute_operation_kind_and_status(ask_store):
    minute = T0_NS // MINUTE_NS
    batches = [
        batch(
            of_service("a", span(1, 1, "x", duration_ms=9, error=True)),
            of_service("a", *(span(n, n, "x", duration_ms=n) for n in range(2, 102))),
            of_service("b", span(1, 300, "x", kind=SpanKind.SERVER)),
        ),
        batch(of_service("a", span(7, 200, "x", start_ms=60_000, duration_ms=0))),
    ]

    async def question(reader):
        return [
            await reader.operation_metrics(MetricsQuery(**query))
            for query in (
                {"service": "a", "step_minutes": 1, "first_minute": minute},
                {"service": "b"},
                {"service": "a", "last_minute": minute},
                {"first_minute": minute + 2},
            )
        ]

    (quick, failed, late), [other], before, after = ask_store(batches, question)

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
    assert [one.durations for one in before] == [quick.durations, failed.durations]
    assert after == ()


def _call(number, client, server, *, kinds=(SpanKind.CLIENT, SpanKind.SERVER), **more):
    """Return the two ends of a call that takes 4 ms, and 2 ms of these at the server."""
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


def test_calls_are_put_together_from_their_ends_in_whatever_order_they_come(ask_store):
    first, second = _call(10, "web", "shop"), _call(20, "web", "shop", error=True)
    message = _call(30, "shop", "mail", kinds=(SpanKind.PRODUCER, SpanKind.CONSUMER))
    more = batch(of_service("log", span(1, 32, parent=30, kind=SpanKind.CONSUMER)))
    inner = span(1, 40), span(1, 41, parent=40, kind=SpanKind.SERVER)
    alone = span(1, 50, kind=SpanKind.CLIENT), span(1, 51, kind=SpanKind.SERVER)
    batches = [
        *first,
        *second[::-1],
        *message,
        more,
        batch(of_service("a", *inner, *alone)),
    ]

    async def question(reader):
        return (
            await reader.call_metrics(MetricsQuery()),
            await reader.call_metrics(MetricsQuery(service="mail")),
            await reader.call_metrics(
                MetricsQuery(first_minute=T0_NS // MINUTE_NS + 1, step_minutes=1)
            ),
        )

    (to_log, to_mail, web), [asked], later = ask_store(batches, question)

    assert to_log.key == (0, "shop", "log", Connection.MESSAGING)
    assert asked == to_mail
    assert web.key == (0, "web", "shop", Connection.REQUEST)
    assert web.failed == 1
    assert web.client_durations == Durations.of([4 * MS_NS] * 2)
    assert web.server_durations == Durations.of([2 * MS_NS] * 2)
    # The clients started a minute before.
    assert later == ()


@pytest.mark.parametrize("crowd", [0, 40])
def test_clients_name_databases_and_others_that_send_no_spans(ask_store, crowd):
    # More attributes than a segment has columns for.
    others = tuple((f"a{number}", number) for number in range(crowd))

    def client(number, *attributes):
        some = (*others, *attributes)
        return span(1, number, kind=SpanKind.CLIENT, attributes=some)

    spans = [
        client(1, ("db.system", "postgresql"), ("db.name", 'or"ders')),
        client(2, ("peer.service", "bank")),
        client(3, ("peer.service", "shop")),
        *(client(number, *others) for number in range(10, 20)),
    ]
    shop = span(1, 5, parent=3, kind=SpanKind.SERVER)
    batches = [batch(of_service("web", *spans)), batch(of_service("shop", shop))]

    found = ask_store(batches, lambda reader: reader.call_metrics(MetricsQuery()))

    assert [(one.server, one.connection) for one in found] == [
        ("bank", Connection.EXTERNAL),
        ('or"ders', Connection.DATABASE),
        ("shop", Connection.REQUEST),
    ]


@pytest.mark.parametrize("crowd", [0, 40])
def test_messages_are_calls_to_a_topic_and_from_it(ask_store, crowd):
    # More attributes than a segment has columns for.
    others = tuple((f"a{number}", number) for number in range(crowd))

    def message(number, kind, key, **more):
        topic = (*others, (key, "orders"))
        return span(number, number, kind=kind, attributes=topic, **more)

    sent = message(
        1, SpanKind.PRODUCER, "messaging.destination.name", duration_ms=3, error=True
    )
    # It began a trace of its own: only the topic tells where it came from.
    got = message(2, SpanKind.CONSUMER, "messaging.destination", duration_ms=9)
    inner = message(3, SpanKind.INTERNAL, "messaging.destination.name")
    fillers = [span(1, 10 + number, attributes=others) for number in range(10)]
    batches = [
        batch(of_service("shop", sent, *fillers)),
        batch(of_service("mail", got, inner)),
    ]

    async def question(reader):
        return (
            await reader.call_metrics(MetricsQuery()),
            await reader.call_metrics(MetricsQuery(service="mail")),
        )

    (consumed, published), of_mail = ask_store(batches, question)

    assert consumed.key == (0, "orders", "mail", Connection.CONSUME)
    assert consumed.server_durations == Durations.of([9 * MS_NS])
    assert published.key == (0, "shop", "orders", Connection.PUBLISH)
    assert published.client_durations == Durations.of([3 * MS_NS])
    assert (published.failed, consumed.failed) == (1, 0)
    assert of_mail == (consumed,)


def test_a_server_span_that_has_its_clients_id_is_called_by_it(ask_store):
    client = span(1, 2, parent=1, kind=SpanKind.CLIENT)
    server = span(1, 2, parent=1, kind=SpanKind.SERVER)
    batches = [batch(of_service("web", client)), batch(of_service("shop", server))]

    [found] = ask_store(batches, lambda reader: reader.call_metrics(MetricsQuery()))

    assert (found.client, found.server) == ("web", "shop")


def _random_traces(seed):
    """Return the spans of some traces, by service: calls one below the other."""
    draw = random.Random(seed)
    of_services = {"web": [], "shop": [], "bank": []}
    for number in range(1, 80):
        kind = SpanKind.CLIENT if number % 2 else SpanKind.SERVER
        spans = of_services[draw.choice(list(of_services))]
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
    return of_services


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_rates_errors_and_percentiles_are_those_of_the_spans(ask_store, seed):
    of_services = _random_traces(seed)
    operations, calls = defaultdict(list), defaultdict(list)
    ends = {}
    for service, spans in of_services.items():
        for one in spans:
            key = service, one.name, one.kind, one.status.code
            operations[one.start_ns // MINUTE_NS, *key].append(one.duration_ns)
            ends[one.trace_id, one.span_id] = service, one
    for (trace, _), (service, one) in ends.items():
        if (trace, one.parent_span_id) in ends:
            client, caller = ends[trace, one.parent_span_id]
            failed = 2 in (caller.status.code, one.status.code)
            calls[client, service].append((failed, caller.duration_ns))
    batches = [
        batch(of_service(service, one))
        for service, spans in of_services.items()
        for one in spans
    ]

    async def question(reader):
        by_minute = MetricsQuery(step_minutes=1)
        return await reader.operation_metrics(by_minute), await reader.call_metrics(
            MetricsQuery()
        )

    found, graph = ask_store(batches, question)

    assert [one.key for one in found] == sorted(operations)
    for one in found:
        _check(one.durations, operations[one.key])
    assert [(one.client, one.server) for one in graph] == sorted(calls)
    for one in graph:
        expected = calls[one.client, one.server]
        assert one.failed == sum(failed for failed, _ in expected)
        _check(one.client_durations, [length_ns for _, length_ns in expected])


def _check(durations, expected_ns):
    expected_ns = sorted(expected_ns)
    assert durations.span_count == len(expected_ns)
    assert durations.total_ns == sum(expected_ns)
    for ratio in (0.5, 0.95, 0.99):
        exact_ns = expected_ns[math.ceil(ratio * len(expected_ns)) - 1]
        assert durations.quantiles_ns([ratio])[0] == pytest.approx(exact_ns, rel=0.01)
