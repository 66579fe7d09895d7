"""SQL queries over in-memory Arrow tables of spans."""

from threading import Lock
from typing import Any, Final

import duckdb
import pyarrow as pa
from sqlglot import exp

from zerostate.stack.store.queries.backend import SPANS

_database: Final = duckdb.connect(config={"threads": 1})
_database.execute("SET enable_external_access=false")
_lock: Final = Lock()


def table_rows(spans: pa.Table, statement: exp.Query) -> list[tuple[Any, ...]]:
    """Run `statement` with `SPANS` bound to the table `spans`."""
    if not len(spans) and statement.args.get("group"):
        return []
    with _lock:
        _database.register(SPANS, spans)
        try:
            return _database.execute(statement.sql("duckdb")).fetchall()
        finally:
            _database.unregister(SPANS)
