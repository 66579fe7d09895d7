import pytest

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.clickhouse.rows import span_columns
from zerostate.stack.store.clickhouse.schema import (
    ATTRIBUTES,
    TRACES,
    create_tables,
    log_statements,
    prepare,
)

DAY_S = 24 * 3600
COLUMNS = dict.fromkeys(span_columns(frozenset()), "String") | {
    "SpanAttributes": ATTRIBUTES
}


class FakeClient:
    """A fake client with one table, which any DDL statement creates."""

    def __init__(self, columns):
        self.columns = columns
        self.statements = []

    def rows(self, _query):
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
