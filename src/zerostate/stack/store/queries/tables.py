"""Questions about spans that an engine has already handed over."""

from threading import Lock
from typing import Any, Final

import duckdb
import pyarrow as pa
from sqlglot import exp

from zerostate.stack.store.queries.backend import SPANS

_database: Final = duckdb.connect(config={"threads": 1})
_database.execute("SET enable_external_access=false")
_turn: Final = Lock()


def table_rows(spans: pa.Table, question: exp.Query) -> list[tuple[Any, ...]]:
    """Return the answer to a question about `SPANS`, with the rows of a table in it."""
    if not len(spans) and question.args.get("group"):
        return []
    with _turn:
        _database.register(SPANS, spans)
        try:
            return _database.execute(question.sql("duckdb")).fetchall()
        finally:
            _database.unregister(SPANS)
