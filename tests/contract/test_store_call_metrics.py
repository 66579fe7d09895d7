"""Contract tests for the callee of a call: services, databases and hosts."""

import random
from dataclasses import replace

import pytest

from kit.stack.call_trees import call_trees
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import Durations, MetricsQuery
from zerostate.stack.store.aggregates.call_metrics import (
    MAX_EXTERNAL_PEERS,
    OTHER_PEERS,
)
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS

PAYMENTS = {"server.address": "10.0.0.7", "server.port": 8080}

PEER_NAMES = {
    "taxes": {"service.peer.name": "taxes", "peer.service": "old", **PAYMENTS},
    "mailer": {"peer.service": "mailer"},
    "bank.test": {"server.address": "Bank.test", "server.port": 443},
    "bank.test:81": {"net.peer.name": "bank.test", "net.peer.port": "81"},
    "bank.test:82": {"net.peer.name": "bank.test", "http.url": "http://bank.test:82/"},
    "bank.test:83": {"url.full": 'https://user:secret@bank.test:83/a@b?q="x"'},
    "[::1]:84": {"network.peer.address": "::1", "network.peer.port": 84},
    "12D3KooWPeer": {"peer.id": "12D3KooWPeer"},
    "postgresql://a:5432/shop": {
        "db.system.name": "postgresql",
        "db.namespace": "shop",
        "server.address": "a",
        "server.port": 5432,
    },
    "postgresql://b/shop": {
        "db.system": "postgresql",
        "db.name": "shop",
        "net.peer.name": "b",
    },
    "redis://b/0": {
        "db.system": "redis",
        "db.redis.database_index": 0,
        "net.peer.name": "b",
    },
    "sqlite": {"db.system": "sqlite"},
}


def client(trace, number, attributes, **fields):
    attributes = tuple(attributes.items())
    return span(trace, number, kind=SpanKind.CLIENT, attributes=attributes, **fields)


def server(trace, number, parent, **fields):
    return span(trace, number, parent=parent, kind=SpanKind.SERVER, **fields)


@pytest.fixture
def edges_of(query_store):
    """Return a function that stores resources separately and returns their edges."""
    return lambda *groups, **query: query_store(
        [batch(group) for group in groups],
        lambda reader: reader.call_metrics(MetricsQuery(**query)),
    )


def counts(edges):
    return [
        (e.client, e.server, e.connection.name, e.client_durations.weight, e.failed)
        for e in edges
    ]


@pytest.mark.parametrize("extra_attributes", [0, 40])
def test_peer_is_named_by_service_database_or_host(edges_of, extra_attributes):
    # Exceed the number of dedicated attribute columns in a segment.
    others = {f"a{number}": number for number in range(extra_attributes)}
    spans = [
        client(1, number, others | attributes)
        for number, attributes in enumerate([*PEER_NAMES.values(), {}, {}], 1)
    ]

    edges = edges_of(of_service("web", *spans))

    assert [edge.server for edge in edges] == sorted(PEER_NAMES)


@pytest.mark.parametrize(("minutes_before", "calls"), [(0, 3), (30, 2)])
def test_failed_calls_count_for_service_seen_at_address(
    edges_of, minutes_before, calls
):
    start_ms = minutes_before * 60_000
    failed = [client(n, 1, PAYMENTS, start_ms=start_ms, error=True) for n in (2, 3)]

    edges = edges_of(
        of_service("orders", client(1, 1, PAYMENTS), *failed),
        of_service("payments", server(1, 2, 1)),
        first_minute=T0_NS // MINUTE_NS + minutes_before,
        service="payments",
    )

    assert counts(edges) == [("orders", "payments", "REQUEST", calls, 2)]
    assert edges[0].server_durations.weight == calls - 2
    assert edges[0].peers == ("10.0.0.7:8080",)


def test_query_of_orm_and_driver_counts_once_and_connection_only_if_it_fails(
    query_store,
):
    database = {"db.system": "postgresql", "net.peer.name": "pg"}

    def queries(first, *times, attributes=database, **fields):
        return [
            client(1, n, attributes, parent=1, start_ms=at, duration_ms=ms, **fields)
            for n, (at, ms) in enumerate(times, first)
        ]

    groups = [
        # The second query runs during the first, and the third ends with its driver's span.
        of_service("web", *queries(10, (0, 50), (10, 10), (60, 10)), scope="orm"),
        of_service(
            "web", *queries(20, (1, 48), (11, 8), (61, 9), (80, 5)), scope="driver"
        ),
        of_service("web", *queries(30, (2, 1), attributes={"db.system": "redis"})),
        of_service("web", *queries(40, (90, 1), name="connect"), scope="orm"),
        of_service("web", *queries(50, (95, 1), name="pg-pool.connect", error=True)),
    ]

    edges = query_store([batch(*groups)], lambda r: r.call_metrics(MetricsQuery()))

    assert counts(edges) == [
        ("web", "postgresql://pg", "DATABASE", 5, 1),
        ("web", "redis", "DATABASE", 1, 0),
    ]
    assert edges[0].client_durations.total_ns == 76 * MS_NS


def test_client_span_under_the_name_of_its_peer_is_no_self_call(edges_of):
    edges = edges_of(
        of_service("web", span(1, 1)),
        of_service("db", client(1, 2, {"peer.service": "db"}, parent=1)),
    )

    assert counts(edges) == [("web", "db", "REQUEST", 1, 0)]


def test_address_of_several_services_stays_external(edges_of):
    edges = edges_of(
        of_service("web", *(client(n, 1, PAYMENTS, error=n == 3) for n in (1, 2, 3))),
        of_service("a", server(1, 2, 1)),
        of_service("b", server(2, 2, 1)),
    )

    assert counts(edges)[0] == ("web", "10.0.0.7:8080", "EXTERNAL", 1, 1)


def test_child_in_another_service_is_a_call_whatever_the_kinds(edges_of):
    edges = edges_of(
        of_service("proxy", server(1, 1, 0, duration_ms=9, error=True)),
        of_service("app", server(1, 2, 1, duration_ms=2), span(1, 3, parent=2)),
        of_service("job", span(1, 4, parent=3), span(1, 5, parent=4)),
        of_service("mail", span(1, 6, parent=3, kind=SpanKind.CONSUMER)),
    )

    assert counts(edges) == [
        ("app", "job", "REQUEST", 1, 0),
        ("app", "mail", "MESSAGING", 1, 0),
        ("proxy", "app", "REQUEST", 1, 0),
    ]
    assert edges[-1].client_durations == Durations.of([2 * MS_NS])


def test_nested_client_spans_count_as_one_call(edges_of):
    sdk, search = {"server.address": "sdk"}, {"db.system": "elasticsearch"}
    spans = [
        *(client(1, 1, sdk), client(1, 2, PAYMENTS, parent=1)),
        *(client(2, 1, sdk), span(2, 2, parent=1)),
        *(client(3, 1, search), client(3, 2, sdk, parent=1)),
        *(client(4, 1, search), client(4, 2, search, parent=1)),
        *(client(5, 1, {"server.address": "bank"}), span(5, 2, "connect", parent=1)),
    ]

    edges = edges_of(
        of_service("web", *spans), of_service("pay", server(1, 3, 2), server(2, 3, 2))
    )

    assert counts(edges) == [
        ("web", "bank", "EXTERNAL", 1, 0),
        ("web", "elasticsearch", "DATABASE", 2, 0),
        ("web", "pay", "REQUEST", 2, 0),
    ]


def test_children_of_shared_id_belong_to_server_span(edges_of):
    edges = edges_of(
        of_service("web", server(1, 1, 0), client(1, 2, PAYMENTS, parent=1)),
        of_service("pay", server(1, 2, 1), span(1, 3, parent=2), span(1, 4, parent=2)),
    )

    assert counts(edges) == [("web", "pay", "REQUEST", 1, 0)]


def test_sequential_ids_pair_exactly(edges_of):
    calls = [(trace, n) for trace in range(1, 31) for n in range(1, 21)]

    edges = edges_of(
        *(
            of_service(
                f"web{odd}", *(client(t, n, {}) for t, n in calls if n % 2 == odd)
            )
            for odd in (0, 1)
        ),
        of_service("pay", *(server(t, 100 + n, n) for t, n in calls)),
    )

    assert counts(edges) == [(f"web{n}", "pay", "REQUEST", 300, 0) for n in (0, 1)]


def test_calls_are_weighted_by_sampling_threshold(edges_of):
    def quarter(item):
        return replace(item, trace_state="ot=th:c")

    database = quarter(client(1, 3, {"db.system": "redis"}, error=True))
    # Of four named calls, the server kept one.
    named = [client(n, 1, PAYMENTS) for n in (2, 3, 4, 5)]

    edges = edges_of(
        of_service("web", client(1, 1, {}), database, *named),
        of_service("a", quarter(server(1, 2, 1))),
        of_service("b", quarter(server(2, 2, 1))),
    )

    assert counts(edges) == [
        ("web", "a", "REQUEST", 4, 0),
        ("web", "b", "REQUEST", 4, 0),
        ("web", "redis", "DATABASE", 4, 4),
    ]
    assert [edge.client_durations.is_estimate for edge in edges] == [True, False, True]


def test_edges_separate_namespaces_and_filter_environments(edges_of):
    def api(namespace, environment, *spans):
        resource = (
            ("service.namespace", namespace),
            ("deployment.environment.name", environment),
        )
        return of_service("api", *spans, resource=resource)

    edges = edges_of(
        api("shop", "prod", span(1, 1), client(1, 3, {"db.system": "redis"})),
        api("ads", "prod", span(1, 2, parent=1)),
        api("shop", "test", client(2, 1, {"db.system": "redis"})),
        environment="prod",
        service="shop/api",
    )

    assert counts(edges) == [
        ("api", "api", "REQUEST", 1, 0),
        ("api", "redis", "DATABASE", 1, 0),
    ]
    assert (edges[0].client_namespace, edges[0].server_namespace) == ("shop", "ads")


def test_external_peers_above_limit_are_merged(edges_of):
    numbers = range(1, MAX_EXTERNAL_PEERS + 6)
    spans = [client(1, n, {"server.address": f"host{n}"}) for n in numbers]

    edges = edges_of(of_service("crawler", *spans))

    assert len(edges) == MAX_EXTERNAL_PEERS + 1
    assert counts(edges)[0] == ("crawler", OTHER_PEERS, "EXTERNAL", 5, 0)


def test_edges_match_reference_for_random_traces(query_store):
    spans = batch(*call_trees(random.Random(1), traces=150))
    query = MetricsQuery(step_minutes=1)

    async def run_queries(reader):
        reference = MemoryStore()
        await reference.write(spans)
        return [await r.call_metrics(query) for r in (reader, reference.reader)]

    edges, expected = query_store([spans], run_queries)

    assert edges == expected
