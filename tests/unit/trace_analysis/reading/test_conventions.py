"""The effect of each spelling and each pattern in the table of conventions."""

import re

import pytest

from zerostate.trace_analysis.labels.span_summary import summary_of, token_usage
from zerostate.trace_analysis.reading.calls import Call, CallKind, call_of
from zerostate.trace_analysis.reading.statements.reader import statement_of
from zerostate.trace_analysis.reading.tables import conventions


def statement(system, text, **more):
    return statement_of("query", {"db.system": system, "db.statement": text, **more})


def test_first_of_keeps_zero_and_skips_other_types():
    attributes = {"empty": "", "flag": True, "ratio": 0.5, "zero": 0, "text": "a"}

    assert conventions.first_of(attributes, ("none", *attributes)) == "0"


@pytest.mark.parametrize(
    "key", ["db.query.text", "db.statement", "sql.query", "jdbc.query[0]"]
)
def test_statement_is_read_from_each_spelling(key):
    assert statement_of("query", {key: "SELECT a FROM t"}).tables == ("t",)


@pytest.mark.parametrize(
    "key",
    [
        "db.collection.name",
        "db.sql.table",
        "db.mongodb.collection",
        "db.cassandra.table",
        "aws.dynamodb.table_names",
    ],
)
def test_collection_is_read_from_each_spelling(key):
    read = statement_of("query", {"db.operation.name": "find", key: "carts"})

    assert "carts" in read.template
    assert read.is_read


@pytest.mark.parametrize("key", ["db.query.parameter.0", "db.statement.parameters"])
def test_parameters_distinguish_executions(key):
    first, second = (
        statement("postgresql", "SELECT a FROM t WHERE id = $1", **{key: value})
        for value in "12"
    )

    assert first.identity != second.identity


@pytest.mark.parametrize(
    "system",
    [
        *("postgresql", "postgres", "cockroachdb", "mysql", "mariadb", "tidb"),
        *("microsoft.sql_server", "mssql", "sqlserver", "sqlite", "sqlite3"),
        *("oracle.db", "oracle"),
    ],
)
def test_statement_of_an_sql_system_is_never_a_key_lookup(system):
    assert statement(system, "GET DIAGNOSTICS n = 1").verb == "GET"


@pytest.mark.parametrize("system", ["redis", "valkey", "memcached"])
def test_statement_of_a_key_value_system_is_never_sql(system):
    assert statement(system, "DELETE cart").verb == ""


@pytest.mark.parametrize(
    "system", ["mongodb", "mongoose", "elasticsearch", "opensearch"]
)
def test_statement_of_a_document_system_is_never_sql(system):
    assert statement(system, "SELECT a FROM t").tables == ()


@pytest.mark.parametrize("command", ["GET", "HGETALL", "ZCARD", "LLEN", "GETITEM"])
def test_lookup_is_a_read(command):
    assert statement("redis", f"{command} cart").is_read


@pytest.mark.parametrize("command", ["BLPOP", "XREAD", "SUBSCRIBE", "POLL", "WATCH"])
def test_rpc_method_that_waits_by_design_is_blocking(command):
    assert call_of("work", {"rpc.method": command}, is_client=True).is_blocking


@pytest.mark.parametrize(
    "key",
    ["gen_ai.request.model", "gen_ai.response.model", "llm.model_name", "ai.model.id"],
)
def test_model_is_read_from_each_spelling(key):
    assert call_of("chat", {key: "m"}, is_client=False) == Call(CallKind.MODEL, "m")


@pytest.mark.parametrize(
    ("name_key", "arguments_key"),
    [
        ("gen_ai.tool.name", "gen_ai.tool.call.arguments"),
        ("gen_ai.tool.name", "tool_arguments"),
        ("ai.toolCall.name", "ai.toolCall.args"),
        ("tool.name", "input.value"),
    ],
)
def test_tool_call_is_read_from_each_spelling(name_key, arguments_key):
    call = call_of("run", {name_key: "stock", arguments_key: "7"}, is_client=False)

    assert call.identity == "stock 7"


@pytest.mark.parametrize(
    ("field", "key"),
    [
        ("input_tokens", "gen_ai.usage.prompt_tokens"),
        ("input_tokens", "llm.token_count.prompt"),
        ("output_tokens", "gen_ai.usage.completion_tokens"),
        ("output_tokens", "llm.token_count.completion"),
        ("cache_read_tokens", "gen_ai.usage.cache_read_input_tokens"),
        ("cache_read_tokens", "gen_ai.usage.input_tokens.cached"),
        ("cache_read_tokens", "gen_ai.usage.details.cache_read_tokens"),
        ("cache_read_tokens", "llm.token_count.prompt_details.cache_read"),
        ("cache_write_tokens", "gen_ai.usage.cache_write.input_tokens"),
        ("cache_write_tokens", "gen_ai.usage.cache_creation_input_tokens"),
        ("cache_write_tokens", "gen_ai.usage.details.cache_write_tokens"),
        ("cache_write_tokens", "llm.token_count.prompt_details.cache_write"),
        ("reasoning_tokens", "gen_ai.usage.output_tokens.reasoning"),
        ("reasoning_tokens", "gen_ai.usage.details.reasoning_tokens"),
        ("reasoning_tokens", "llm.token_count.completion_details.reasoning"),
    ],
)
def test_tokens_are_read_from_each_spelling(field, key):
    usage = token_usage([(1, 0, {"llm.token_count.prompt": 1} | {key: 7})])

    assert getattr(usage, field) == 7


def test_logfire_message_is_the_summary():
    assert summary_of("log", {"logfire.msg": "cart 7 saved"}) == "cart 7 saved"


@pytest.mark.parametrize(
    "key",
    [
        *("service.instance.id", "container.id", "k8s.pod.uid", "faas.instance"),
        *("process.pid", "process.parent_pid", "thread.id", "thread.name"),
        *("client.port", "source.port", "network.local.port", "net.peer.port"),
        *("status", "error.type", "exception.type", "otel.status_description"),
        *("http.status_code", "http.status_text", "grpc.statusMessage", "celery.state"),
        *("http.route", "db.waitTime", "retries", "queue_ms"),
    ],
)
def test_ephemeral_attribute_outcome_or_timing_is_not_descriptive(key):
    assert not conventions.is_descriptive(key)


@pytest.mark.parametrize("key", ["server.port", "runtime", "timezone", "flag", "items"])
def test_other_attribute_is_descriptive(key):
    assert conventions.is_descriptive(key)


EXAMPLES = {
    "NAME_RESOLUTION_ERRORS": (
        ["NameResolutionError", "UnknownHostException", "no such host", "DNS resolution failed",
         "Could not resolve host", "lookup db on 10.0.0.1:53"],
        ["connection refused"],
    ),
    "RESPONSE_EXCEPTIONS": (["BadGateway", "HTTPException"], ["HTTPExceptionGroup"]),
    "CONFIDENTIAL_WORDS": (["passwd", "signature", "api_key", "connection.string"], ["tokens"]),
    "SDK_LOGGERS": (
        ["io.opentelemetry.exporter", "zerostate.telemetry"],
        ["opentelemetry.sdk._logs", "opentelemetry.instrumentation.logging"],
    ),
    "INVALID_CALL_ERRORS": (
        ["column a does not exist", "Unknown column", "Invalid object name", "HTTP 422",
         "INVALID_ARGUMENT", "UNIMPLEMENTED"],
        ["HTTP 429", "HTTP 401"],
    ),
    "DATABASE_STATE_ERRORS": (
        ["password authentication failed", "too many clients already",
         "remaining connection slots are reserved", "in a read-only transaction",
         "the database system is starting up", "Access denied for user 'a'",
         "running with the --read-only option", "invalid username-password pair",
         "max number of clients reached", "when used memory > 'maxmemory'",
         "against a read only replica", "attempt to write a readonly database",
         "database or disk is full"],
        ["deadlock detected"],
    ),
    "CONNECTION_ERRORS": (
        ["Connection refused", "Too many connections", "Authentication required",
         "server closed the connection"],
        ["connection pool"],
    ),
    "RESULTS": (["http.response.size", "exitCode", "cache.hit"], ["browse", "arrows"]),
    "IDENTIFIERS": (
        ["cart.id", "isbn", "postcode", "build", "shard2", "year", "customerid"],
        ["paid", "items.per.order"],
    ),
    "QUANTITIES": (["batchSize", "height", "body.bytes"], ["country", "resize"]),
}  # fmt: skip


@pytest.mark.parametrize("name", EXAMPLES)
def test_pattern_finds_its_examples_and_no_similar_text(name):
    pattern = re.compile(getattr(conventions, name))
    examples, similar = EXAMPLES[name]

    assert [text for text in examples + similar if pattern.search(text)] == examples
