import pytest

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.clickhouse.rows import span_columns
from zerostate.stack.store.clickhouse.schema import (
    ATTRIBUTES,
    TRACES,
    make_logs_table,
    prepare,
)

DAY_S = 24 * 3600
COLUMNS = dict.fromkeys(span_columns(frozenset()), "String") | {
    "SpanAttributes": ATTRIBUTES
}


class Server:
    """Has a table with some columns, or makes it when told to."""

    def __init__(self, columns):
        self.columns = columns
        self.statements = []

    def rows(self, _query):
        return [(TRACES, name, kind) for name, kind in self.columns.items()]

    def run(self, statement):
        self.statements.append(statement)
        self.columns = COLUMNS


def test_a_table_that_is_there_is_left_as_it_is():
    server = Server(COLUMNS)

    schema = prepare(server, "traces", 7 * DAY_S)

    assert schema.columns == frozenset(COLUMNS)
    assert not schema.has_times
    assert server.statements == []


@pytest.mark.parametrize(
    ("keep_s", "ttl"),
    [(7 * DAY_S, "+ toIntervalSecond(604800) SETTINGS"), (50 * 365 * DAY_S, None)],
)
def test_tables_are_made_that_keep_spans_as_long_as_asked(keep_s, ttl):
    server = Server({})

    prepare(server, "traces", keep_s)

    make_logs_table(server, "traces", keep_s)

    _database, *tables, _view, logs = server.statements
    tables.append(logs)
    assert len(tables) == 3
    assert all((ttl in one) if ttl else ("TTL" not in one) for one in tables)


@pytest.mark.parametrize(
    ("columns", "told"),
    [
        (
            {name: kind for name, kind in COLUMNS.items() if name != "Duration"},
            "has no column Duration",
        ),
        (COLUMNS | {"SpanAttributes": "JSON"}, "'json'"),
    ],
)
def test_a_table_of_another_kind_is_refused(columns, told):
    with pytest.raises(StoreUnavailableError, match=told):
        prepare(Server(columns), "traces", DAY_S)
