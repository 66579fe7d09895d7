"""The SQL equivalent of `failure_shapes.failed_traces_of`, for DuckDB and ClickHouse."""

from functools import cache
from typing import Final

from sqlglot import exp, parse_one

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.failure_shapes import (
    CALLEE_KEYS,
    HASH_RANGE,
    LEVELS,
    STATUS_KEYS,
    URL_KEYS,
    URL_ORIGIN,
    VERSION_KEY,
)
from zerostate.stack.store.queries.backend import SPANS, Columns, Dialect
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.service_identity import NAMESPACE_KEY
from zerostate.stack.traceql.syntax import Attribute, Field, Intrinsic, Scope, Type
from zerostate.trace_analysis.error_fingerprint import (
    FRAME_LINE,
    MAX_LINE_CHARS,
    VARIABLE,
)

_EXCEPTION_FIELDS: Final = ("type", "message", "stacktrace")


def _name(key: str) -> str:
    return "of_" + key.replace(".", "_")


def _texts(scope: Scope, *keys: str) -> dict[str, Column]:
    return {_name(key): Column(Attribute(scope, key), Type.STRING) for key in keys}


_COLUMNS: Final = {
    "of_weight": Column(Field(Intrinsic.WEIGHT), Type.NUMBER),
    "of_status": Column(Field(Intrinsic.STATUS_MESSAGE), Type.STRING),
    **_texts(Scope.RESOURCE, NAMESPACE_KEY, VERSION_KEY),
    **_texts(Scope.SPAN, "error.type", *CALLEE_KEYS, *URL_KEYS),
    **{
        _name(key): Column(Attribute(Scope.SPAN, key), Type.NUMBER)
        for key in STATUS_KEYS
    },
}


def _of_call(keys: tuple[str, ...]) -> str:
    first = f"coalesce({', '.join(map(_name, keys))}, '')"
    return f"CASE WHEN kind = {int(SpanKind.CLIENT)} THEN {first} ELSE '' END"


_FIELDS: Final = f"""
    service, coalesce({_name(NAMESPACE_KEY)}, '') AS namespace, operation, kind,
    parent_id IS NULL AS is_root, {_of_call(CALLEE_KEYS)} AS callee,
    {_of_call(URL_KEYS)} AS url, coalesce({", ".join(map(_name, STATUS_KEYS))}, 0) AS code,
    coalesce(of_error_type, '') AS error_type, coalesce(of_status, '') AS status_text,
    coalesce({_name(VERSION_KEY)}, '') AS version"""


@cache
def failed_traces_query(dialect: Dialect, limit: int) -> tuple[exp.Query, Columns]:
    """Return a statement that yields the newest `limit` rows of `failure_shapes.SCHEMA`."""
    is_duckdb = dialect == "duckdb"

    def literal(pattern: str) -> str:
        # The flag turns off ClickHouse's prefilter, which misreads some patterns.
        return exp.convert(f"(?-i){pattern}").sql(dialect)

    def matches(text: str, pattern: str) -> str:
        function = "regexp_extract_all" if is_duckdb else "extractAll"
        return f"{function}({text}, {literal(pattern)})"

    def normalised(text: str, end: str = r"\n") -> str:
        start = f"substring({text}, 1, {MAX_LINE_CHARS})"
        pattern = literal(f"{end}(?s:.*)|{VARIABLE}".replace("[^ /]", f"[^ /{end}]"))
        if is_duckdb:
            return f"regexp_replace({start}, {pattern}, '*', 'g')"
        return f"replaceRegexpAll({start}, {pattern}, '*')"

    def hashed(*values: str) -> str:
        return f"{'hash' if is_duckdb else 'cityHash64'}({', '.join(values)})"

    by_operation = hashed(
        f"service, namespace, {normalised('operation')}, kind, is_root, callee, code",
        matches("url", URL_ORIGIN),
        "coalesce(nullif(of_exception_type, ''), error_type)",
    )
    stacktrace = "coalesce(of_exception_stacktrace, '')"
    by_frames = hashed("hash0, version", matches(stacktrace, FRAME_LINE))
    by_message = hashed(
        "hash1",
        normalised("coalesce(nullif(of_exception_message, ''), status_text)"),
        normalised("url", r"\?"),
    )
    hashes = f"{by_operation} AS hash0, {by_frames} AS hash1, {by_message} AS hash2"
    keys = [f"exception.{field}" for field in _EXCEPTION_FIELDS]
    if is_duckdb:
        failed, columns = _duckdb_spans(hashes, keys), _COLUMNS
    else:
        columns = _COLUMNS | _texts(Scope.EVENT, *keys)
        fields = ", ".join(["trace_id, start_ns, of_weight", *map(_name, keys)])
        failed = f"SELECT *, {hashes} FROM (SELECT {fields}, {_FIELDS} FROM {SPANS})"  # noqa: S608  # our own names
    sums = ", ".join(
        f"CAST(sum(DISTINCT hash{number} % {HASH_RANGE}) AS BIGINT) AS {name}"
        for number, name in enumerate(LEVELS)
    )
    text = f"""
        SELECT trace_id, max(start_ns) AS last_ns, max(of_weight) AS weight, {sums}
        FROM ({failed}) GROUP BY trace_id ORDER BY last_ns DESC LIMIT {limit}"""  # noqa: S608  # our own names
    return parse_one(text, dialect=dialect, into=exp.Select), columns


def _duckdb_spans(hashes: str, keys: list[str]) -> str:
    """Return the hashes of each span. Equal exceptions, which are JSON, are parsed once.

    Unlike the selection's condition on the status, this one can be pushed into the scan.
    """
    members = ", ".join(
        f"json_extract_string(thrown, '/{key}') AS {_name(key)}" for key in keys
    )
    return f"""
        SELECT unnest(ids) AS trace_id, unnest(starts) AS start_ns,
            unnest(weights) AS of_weight, hash0, hash1, hash2
        FROM (SELECT ids, starts, weights, {hashes} FROM (SELECT *, {members} FROM (
            SELECT {_FIELDS},
                list_last([one['attributes'] FOR one IN events IF one['name'] = 'exception'])
                    AS thrown,
                list(trace_id) AS ids, list(start_ns) AS starts, list(of_weight) AS weights
            FROM {SPANS} WHERE status = {int(StatusCode.ERROR)} GROUP BY ALL)))"""  # noqa: S608  # our own names
