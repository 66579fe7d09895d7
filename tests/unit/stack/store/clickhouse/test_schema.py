import pytest

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.clickhouse.cluster import cluster_statements
from zerostate.stack.store.clickhouse.rows import span_columns
from zerostate.stack.store.clickhouse.schema import (
    ATTRIBUTES,
    TRACES,
    create_tables,
    log_statements,
    prepare,
)
from zerostate.stack.store.clickhouse.views import Views

DAY_S = 24 * 3600
COLUMNS = dict.fromkeys(span_columns(frozenset()), "String") | {
    "SpanAttributes": ATTRIBUTES
}


class FakeClient:
    """A fake client with one table, which any DDL statement creates."""

    def __init__(self, columns, engine="MergeTree", database_engine="Atomic"):
        self.engines = {"system.tables": engine, "system.databases": database_engine}
        self.columns = columns
        self.statements = []

    def rows(self, query):
        for source, engine in self.engines.items():
            if source in query:
                return [(engine,)]
        return [(TRACES, name, kind) for name, kind in self.columns.items()]

    def run(self, statement):
        self.statements.append(statement)
        self.columns = COLUMNS


def test_existing_table_is_not_altered():
    client = FakeClient(COLUMNS)

    schema = prepare(client, "traces", 7 * DAY_S)

    assert schema.columns == frozenset(COLUMNS)
    assert not schema.has_times
    assert client.statements == []


@pytest.mark.parametrize(
    ("keep_s", "ttl"),
    [(7 * DAY_S, "+ toIntervalSecond(604800) SETTINGS"), (50 * 365 * DAY_S, None)],
)
def test_new_tables_use_retention_as_ttl(keep_s, ttl):
    client = FakeClient({})

    schema = prepare(client, "traces", keep_s)

    create_tables(client, schema, log_statements, keep_s)

    _database, *tables, _view, logs = client.statements
    tables.append(logs)
    assert len(tables) == 3
    assert all(
        (ttl in statement) if ttl else ("TTL" not in statement) for statement in tables
    )


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        (
            {name: kind for name, kind in COLUMNS.items() if name != "Duration"},
            "missing columns Duration",
        ),
        (COLUMNS | {"SpanAttributes": "JSON"}, "'json'"),
    ],
)
def test_incompatible_table_is_rejected(columns, message):
    with pytest.raises(StoreUnavailableError, match=message):
        prepare(FakeClient(columns), "traces", DAY_S)


@pytest.mark.parametrize(
    ("engine", "database_engine", "created"),
    [
        ("SharedMergeTree('/path', '{replica}')", "Shared", "MergeTree()"),
        (
            "ReplicatedMergeTree('/path', '{replica}')",
            "Replicated",
            "ReplicatedMergeTree()",
        ),
    ],
)
def test_tables_and_views_are_created_where_ddl_replicates(
    engine, database_engine, created, monkeypatch
):
    client = FakeClient(COLUMNS, engine, database_engine)
    schema = prepare(client, "traces", DAY_S)
    monkeypatch.setattr(Views, "inspect", lambda _: None)

    create_tables(client, schema, log_statements, DAY_S)
    Views(client, schema).create()

    assert f"ENGINE = {created}" in client.statements[0]
    assert "MATERIALIZED VIEW" in client.statements[-1]
    assert not any("ON CLUSTER" in statement for statement in client.statements)


def test_span_table_is_replicated_in_a_replicated_database():
    client = FakeClient({}, database_engine="Replicated")

    prepare(client, "traces", DAY_S)

    assert "ENGINE = ReplicatedMergeTree()" in client.statements[1]


def test_nothing_is_created_on_only_one_replica():
    client = FakeClient(COLUMNS, "ReplicatedMergeTree('/path', '{replica}')")
    schema = prepare(client, "traces", DAY_S)

    Views(client, schema).create()
    with pytest.raises(StoreUnavailableError, match="--no-shards"):
        create_tables(client, schema, log_statements, DAY_S)

    assert client.statements == []


def test_ddl_without_shards_replicates_every_table_under_its_plain_name():
    statements = list(cluster_statements("main", "traces", DAY_S, is_unsharded=True))

    assert all('ON CLUSTER "main"' in statement for statement in statements)
    assert not any("_local" in text or "Distributed" in text for text in statements)
    tables = [text for text in statements if text.startswith("CREATE TABLE")]
    assert all("ENGINE = Replicated" in text and "{replica}" in text for text in tables)
