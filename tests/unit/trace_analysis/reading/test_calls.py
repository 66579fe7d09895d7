"""Tests for the reading of single client spans."""

import pytest

from zerostate.trace_analysis.reading.calls import (
    Call,
    CallKind,
    StatementText,
    TimedCall,
    call_of,
    duplicate_calls,
    is_driver_step,
    statement_text,
)
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.span_kind import Kind


@pytest.mark.parametrize(
    ("url", "template"),
    [
        ("http://ann:se@cret@bank/rates", "GET bank/rates"),
        ("http://bank?owner=ann@example.com", "GET bank?owner=?"),
    ],
)
def test_template_has_the_host_and_no_credentials(url, template):
    attributes = {"http.method": "GET", "http.url": url}

    assert call_of("GET", attributes, is_client=True).template == template


@pytest.mark.parametrize(
    ("name", "is_blocking"),
    [("orders receive", True), ("PollJobs", True), ("GetWatchList", False)],
)
def test_unknown_call_blocks_by_its_first_or_last_word(name, is_blocking):
    assert call_of(name, {}, is_client=True).is_blocking == is_blocking


def test_pool_check_is_a_call_but_no_statement_or_wait_for_a_connection():
    attributes = {"db.system": "postgresql", "db.name": "app", "db.statement": ""}

    shape = Shape.of("app", Kind.CLIENT, attributes, scope="io.opentelemetry.jdbc")

    assert shape.peer
    assert shape.may_poll
    assert not shape.is_query
    assert not shape.is_connection


def client_call(attributes, name="work", scope=""):
    return call_of(name, attributes, is_client=True, scope=scope)


def request(url, method="GET", **more):
    return client_call({"http.request.method": method, "url.full": url, **more})


@pytest.mark.parametrize(
    ("attributes", "call"),
    [
        ({"messaging.destination.name": "jobs"}, Call(CallKind.MESSAGING, "jobs")),
        ({"messaging.destination": "jobs", "messaging.operation": "receive"},
         Call(CallKind.MESSAGING, "jobs", is_blocking=True)),
        ({"http.method": "GET"}, Call(CallKind.HTTP, "work")),
        ({"http.method": "GET", "url.template": "/a"}, Call(CallKind.HTTP, "GET /a", is_read=True)),
        ({"http.method": "PUT", "url.template": "/a"}, Call(CallKind.HTTP, "PUT /a")),
        ({"http.method": "POST", "rpc.method": "Pay"}, Call(CallKind.RPC, "work")),
        ({"rpc.method": "a.Shop/GetCart"}, Call(CallKind.RPC, "work", is_read=True)),
        ({"rpc.method": "a/Shop/Watch"}, Call(CallKind.RPC, "work", is_blocking=True)),
        ({"messaging.operation.type": "receive"}, Call(CallKind.UNKNOWN, "work", is_blocking=True)),
        ({"tool.name": "stock", "input.value": "7"}, Call(CallKind.TOOL, "stock", "stock 7")),
        ({"tool.name": "stock", "input.value": "REDACTED"}, Call(CallKind.TOOL, "stock")),
        ({"tool.name": "stock"}, Call(CallKind.TOOL, "stock")),
        ({"llm.model_name": "m", "gen_ai.operation.name": "chat"}, Call(CallKind.MODEL, "m")),
    ],
)  # fmt: skip
def test_call_is_recognised_by_its_attributes(attributes, call):
    assert client_call(attributes) == call


@pytest.mark.parametrize("name", ["invoke_agent", "create_agent", "invoke_workflow"])
def test_agent_that_names_its_model_is_no_call(name):
    attributes = {"gen_ai.request.model": "m", "gen_ai.operation.name": name}

    assert call_of("agent", attributes, is_client=False) is None


@pytest.mark.parametrize(
    ("name", "flags"),
    [
        ("getUser", {"is_read": True}),
        ("RETRIEVE_user", {"is_read": True}),
        ("getOrCreate", {"is_read": True}),
        ("sendBatch", {"is_write": True, "is_batched": True}),
        ("commit stream", {"is_write": True, "is_batched": True}),
        ("target", {}),
        ("jobs poll once", {}),
        ("all new jobs poll", {"is_blocking": True}),
    ],
)
def test_unknown_call_is_classified_by_the_words_of_its_name(name, flags):
    assert client_call({}, name) == Call(CallKind.UNKNOWN, name, **flags)


def test_request_has_its_ids_and_parameter_values_as_arguments():
    assert request("https://shop/v2/items/x7?size=m&colour=a=b#top") == Call(
        CallKind.HTTP,
        "GET shop/v2/items/??colour=?&size=?",
        "GET shop/v2/items/x7?size=m&colour=a=b",
        is_read=True,
        arguments=frozenset({"x7", "m", "a=b"}),
    )


def test_request_is_batched_if_it_fetches_a_page_or_a_range():
    assert request("http://shop/a?Page=2").is_batched
    assert request("http://shop/a?since=2").is_batched
    assert request("http://shop/a", **{"http.status_code": 206}).is_batched
    assert not request("http://shop/page", **{"http.status_code": 200}).is_batched


def test_redacted_or_truncated_request_has_no_identity():
    assert request("http://shop/a?key=[redacted]").identity is None
    assert request("http://shop/".ljust(4000, "a")).identity is not None
    assert request("http://shop/".ljust(4001, "a")).identity is None


def test_only_get_with_polling_transport_is_a_long_poll():
    url = "http://shop/io?EIO=4&transport=polling"

    assert request(url).is_blocking
    assert not request(url, "POST").is_blocking
    assert not request(url + "2").is_blocking


def test_query_has_the_properties_of_its_statement():
    def query(text, system="postgresql"):
        return client_call({"db.system": system, "db.statement": text})

    one, constant = query("SELECT a FROM t WHERE id = 7"), query("SELECT a FROM t")

    assert (one.kind, one.is_read, one.is_batched) == (CallKind.QUERY, True, False)
    assert one.template == "SELECT a FROM t WHERE id = ?"
    assert one.identity != query("SELECT a FROM t WHERE id = 8").identity
    assert one.fingerprint == one.statement.fingerprint
    assert (one.arguments, constant.arguments) == (None, frozenset())
    assert query("SELECT a FROM t WHERE id IN (1, 2)").is_batched
    assert query("BRPOP jobs 5", "redis").is_blocking


@pytest.mark.parametrize(
    "name",
    [
        "pg.connect",
        "pg-pool.connect",
        "sql.connector.connect",
        "sql.conn.reset_session",
        "redis-connect",
        "redis.dial",
        "pool.acquire",
        "HikariDataSource.getConnection",
        "prisma:engine:connection",
        "PDO::__construct",
        "HTTP wait_for_connection shop:443",
    ],
)
def test_connection_is_recognised_by_its_name_on_any_span(name):
    assert call_of(name, {}, is_client=False) == Call(CallKind.CONNECTION, name)
    assert is_driver_step(name)


@pytest.mark.parametrize("name", ["connect", "CONNECT shop"])
def test_connect_is_a_connection_only_on_a_client_or_database_span(name):
    connection = Call(CallKind.CONNECTION, name)

    assert call_of(name, {}, is_client=False) is None
    assert call_of(name, {"db.system": "mysql"}, is_client=False) == connection
    assert client_call({}, name) == connection


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("sql.rows", CallKind.ROWS),
        ("result-set", CallKind.ROWS),
        ("connection", CallKind.CONNECTION),
    ],
)
def test_driver_step_is_a_call_only_on_a_client_span(name, kind):
    assert client_call({}, name) == Call(kind, name)
    assert call_of(name, {}, is_client=False) is None
    assert is_driver_step(name)
    assert not is_driver_step(f"{name} query")


@pytest.mark.parametrize("key", ["db.statement", "db.operation", "db.query.summary"])
def test_span_named_after_its_database_is_a_check_only_without_a_statement(key):
    database, scope = {"db.system": "mysql", "db.name": "app"}, "io.opentelemetry.jdbc"

    assert client_call(database, "app", scope) == Call(CallKind.CHECK, "app")
    assert client_call(database | {key: "PING"}, "app", scope).kind is CallKind.QUERY
    assert client_call(database, "other", scope).kind is CallKind.QUERY
    assert client_call(database, "app").kind is CallKind.QUERY


@pytest.mark.parametrize(
    ("name", "attributes", "expected"),
    [
        ("query", {}, StatementText.NO_QUERY),
        ("query", {"db.system": "mysql"}, StatementText.MISSING),
        ("query", {"db.statement": "SELECT 1"}, StatementText.RECORDED),
        ("PDO::Prepare", {"db.statement": "SELECT 1"}, StatementText.PREPARED),
    ],
)
def test_statement_text_distinguishes_preparations(name, attributes, expected):
    assert statement_text(client_call(attributes, name), name, attributes) is expected


@pytest.mark.parametrize(
    ("calls", "duplicates"),
    [
        ([(1, 8, "driver", 0), (0, 9, "orm", 0)], {0: 1}),
        ([(0, 8, "driver", 0), (0, 9, "orm", 0)], {0: 1}),
        ([(0, 9, "orm", 0), (1, 9, "driver", 0)], {1: 0}),
        ([(0, 9, "orm", 0), (1, 8, "orm", 0)], {}),
        ([(0, 9, "orm", 0), (1, 8, "driver", 1)], {}),
        ([(0, 2, "orm", 0), (3, 9, "orm", 0), (4, 8, "driver", 0)], {2: 1}),
    ],
)
def test_call_inside_a_sibling_of_another_instrumentation_is_a_duplicate(
    calls, duplicates
):
    timed = [TimedCall(*call, key=index) for index, call in enumerate(calls)]

    assert duplicate_calls(timed) == duplicates
