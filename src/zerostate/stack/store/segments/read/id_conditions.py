"""SQL conditions for trace ids and span ids."""

from collections.abc import Collection, Iterable

from sqlglot import exp, select


def trace_id_in(trace_ids: Iterable[bytes]) -> exp.Expr:
    return id_in("trace_id", tuple(trace_ids))


def id_in(column: str, ids: Collection[bytes]) -> exp.Expr:
    if len(ids) == 1:
        return exp.column(column).eq(id_literal(next(iter(ids))))
    # With a join, DuckDB reads the other columns only for matching rows; with a value
    # list, for all rows.
    listed = exp.convert(",".join(value.hex() for value in ids))
    strings = exp.func("string_split", listed, exp.convert(","))
    each = exp.func("unhex", exp.func("unnest", strings), dialect="duckdb")
    return exp.column(column).isin(query=select(each))


def id_literal(value: bytes) -> exp.Expr:
    return exp.func("unhex", exp.convert(value.hex()), dialect="duckdb")
