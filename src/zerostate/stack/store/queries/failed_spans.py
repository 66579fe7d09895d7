"""The `failure_shapes` of traces in SQL, for DuckDB and ClickHouse."""

import re
from collections.abc import Callable
from functools import cache
from typing import Final

from sqlglot import exp, select

from zerostate.semconv.attributes import PEER_NAME, STDERR
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.aggregates.exception_shapes import (
    MAX_TEXT_CHARS,
    TEXT_IGNORED,
)
from zerostate.stack.store.aggregates.failure_shapes import (
    CALLEE_KEYS,
    CODE_KEYS,
    HASH_RANGE,
    LEVELS,
    MAX_USER_CHARS,
    TARGET_KEYS,
    URL_ORIGIN,
    VERSION_KEY,
)
from zerostate.stack.store.model.sampling_weight import DUCKDB_WEIGHT
from zerostate.stack.store.queries.backend import NO_COLUMNS, SPANS, Columns, Dialect
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.traceql.syntax import Attribute, Field, Intrinsic, Scope, Type
from zerostate.trace_analysis.error_groups.fingerprint import (
    BLANK_LINES,
    ERROR_CLASS,
    FRAME_LINE,
    SCHEMA_OBJECT,
    VARIABLE,
)
from zerostate.trace_analysis.error_groups.stack_traces import MAX_LINE_CHARS
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
)
from zerostate.trace_analysis.reading.tables.conventions import (
    MIN_WAIT_NS,
    RETRY_REASON,
    STACK_ATTRIBUTES,
    URL,
    USER_ID,
)

_FUNCTIONS: Final = {
    "duckdb": ("hash", "regexp_extract_all", "regexp_replace({}, 'g')"),
    "clickhouse": ("cityHash64", "extractAll", "replaceRegexpAll({})"),
}
"""The functions that hash values, list matches and replace matches."""

_SHARED: Final = {
    "namespace": (Scope.RESOURCE, NAMESPACE_KEY),
    "version": (Scope.RESOURCE, VERSION_KEY),
    "environment": (Scope.RESOURCE, ENVIRONMENT_KEYS[0]),
    "older_environment": (Scope.RESOURCE, ENVIRONMENT_KEYS[1]),
    "thrown_type": (Scope.EVENT, "exception.type"),
    "thrown_message": (Scope.EVENT, "exception.message"),
    "stacktrace": (Scope.EVENT, "exception.stacktrace"),
}
"""The columns whose long sources many spans have in common."""

_STORED: Final = (
    *(
        "trace_id",
        "parent_id",
        "start_ns",
        "duration_ns",
        "service",
        "operation",
        "kind",
    ),
    *("status_message", "resource", "trace_state", "events", "attributes"),
    *(
        f"{key}:{suffix}"
        for key in (
            *CALLEE_KEYS,
            *URL,
            *TARGET_KEYS,
            *CODE_KEYS,
            *USER_ID,
            *STACK_ATTRIBUTES,
            *RETRY_REASON,
            "error.type",
            PEER_NAME,
            STDERR,
        )
        for suffix in "si"
    ),
)
"""The segment columns that `_duckdb_spans` uses."""


@cache
def failed_traces_query(
    dialect: Dialect, limit: int, *, grouped: bool, only_errors: bool
) -> tuple[exp.Query, Columns]:
    """Return a statement that yields the newest `limit` rows of `failure_shapes.SCHEMA`.

    With `grouped`, DuckDB processes equal resources and exceptions once. That is many times
    faster, but holds 2,048 distinct ones in memory, however long they are. `only_errors` means
    that all selected spans have an error status.
    """
    spans, columns = (
        _duckdb_spans(grouped=grouped) if dialect == "duckdb" else _clickhouse_spans()
    )
    sums = (
        f"CAST(sum(DISTINCT hash{number} % {HASH_RANGE}) AS BIGINT) AS {name}"
        for number, name in enumerate(LEVELS)
    )
    starts = "min(start_ns) AS first_ns", "max(start_ns) AS last_ns"
    # Cutting a long id could split a character, so it counts as unknown.
    user = (
        f"max(CASE WHEN length(user_id) <= {MAX_USER_CHARS} THEN user_id ELSE '' END)"
    )
    totals = (
        "trace_id",
        *starts,
        "max(span_weight) AS weight",
        *sums,
        f"{user} AS end_user",
    )
    # Verbatim, because parsing it and generating it again takes longer than running it.
    statement = select(*totals).from_(exp.Var(this=f"({spans})"))
    statement = statement.group_by("trace_id").order_by("last_ns DESC").limit(limit)
    if dialect == "duckdb":
        # The engine reads the columns that the tree names. Unlike the selection's condition
        # on the status, this one is pushed into the scan.
        stored = [exp.column(name, quoted=True) for name in _STORED]
        failed = select(*stored).from_(SPANS)
        if only_errors:
            failed = failed.where(f"status = {int(StatusCode.ERROR)}")
        statement = statement.with_("failed", as_=failed)
    return statement, columns


def _clickhouse_spans() -> tuple[str, Columns]:
    columns = {
        "span_weight": Column(Field(Intrinsic.WEIGHT), Type.NUMBER),
        "status_text": Column(Field(Intrinsic.STATUS_MESSAGE), Type.STRING),
    }

    def first(scope: Scope, *keys: str) -> str:
        names = [f"of_{key.replace('.', '_')}" for key in keys]
        for name, key in zip(names, keys, strict=True):
            columns[name] = Column(Attribute(scope, key), Type.STRING, is_label=True)
        return f"coalesce({', '.join(names)}, '')"

    own = _own_fields("clickhouse", lambda *keys: first(Scope.SPAN, *keys))
    shared = ", ".join(f"{first(*field)} AS {name}" for name, field in _SHARED.items())
    fields = f"trace_id, start_ns, span_weight, status_text, {own}, {shared}"
    fields += f", {first(Scope.SPAN, *USER_ID)} AS user_id"
    hashes = _hashes("clickhouse")
    return f"SELECT *, {hashes} FROM (SELECT {fields} FROM {SPANS})", columns  # noqa: S608  # our own names


def json_member(source: str, key: str) -> str:
    """Return DuckDB's SQL for a member of a JSON object, without unescaping it.

    It is extracted with a pattern, because DuckDB's parser retains 13 times the size of
    its documents. An empty one is NULL without `nullif`, which would compile the pattern twice.
    """
    pattern = rf'"{re.escape(key)}":(?:"(?:[^"\\]|\\.)+"|[0-9]+)'
    return f"trim(regexp_extract_all({source}, '{pattern}')[1][{len(key) + 4}:], '\"')"


def json_text(source: str, key: str) -> str:
    """Like `json_member`, but restore quotes, line breaks and tabs."""
    text = json_member(source, key)
    for escape, char in (('\\"', '"'), ("\\n", "\n"), ("\\t", "\t")):
        text = f"replace({text}, '{escape}', '{char}')"
    return text


def _duckdb_spans(*, grouped: bool) -> tuple[str, Columns]:
    """Select from the stored columns, because compiled ones take longer to plan than to run."""

    def first(*keys: str) -> str:
        values = (
            f'"{key}:s", CAST("{key}:i" AS TEXT), {json_member("attributes", key)}'
            for key in keys
        )
        return f"coalesce({', '.join(values)}, '')"

    def shared(name: str, scope: Scope, key: str) -> str:
        text = json_text("resource" if scope is Scope.RESOURCE else "thrown", key)
        return f"coalesce({text}, '') AS {name}"

    members = ", ".join(shared(name, *field) for name, field in _SHARED.items())
    hashes = _hashes("duckdb")
    listed, grouping = ("list", "GROUP BY ALL") if grouped else ("list_value", "")
    # The comprehension copies the events, so it runs only where it must.
    text = f"""
        SELECT unnest(ids) AS trace_id, unnest(starts) AS start_ns,
            unnest(weights) AS span_weight, unnest(users) AS user_id, hash0, hash1, hash2
        FROM (SELECT ids, starts, weights, users, {hashes} FROM (SELECT *, {members} FROM (
            SELECT {_own_fields("duckdb", first)}, coalesce(status_message, '') AS status_text, resource,
                CASE WHEN events[-1]['name'] = 'exception' THEN events[-1]['attributes']
                    WHEN len(events) > 1 THEN list_last(
                        [one['attributes'] FOR one IN events IF one['name'] = 'exception'])
                END AS thrown,
                {listed}(trace_id) AS ids, {listed}(start_ns) AS starts,
                {listed}({DUCKDB_WEIGHT}) AS weights, {listed}({first(*USER_ID)}) AS users
            FROM failed {grouping})))"""  # noqa: S608  # our own names
    return text, NO_COLUMNS


def _own_fields(dialect: Dialect, first: Callable[..., str]) -> str:
    """Return the fields of a span; `first` yields the first of some attributes as text."""
    is_call = f"kind = {int(SpanKind.CLIENT)}"
    callee = f"CASE WHEN {is_call} THEN {first(*CALLEE_KEYS)} ELSE '' END"
    url = f"CASE WHEN {is_call} THEN {first(*URL)} ELSE {first(*TARGET_KEYS)} END"
    return f"""
        service, operation, kind, parent_id IS NULL AS is_root, {callee} AS callee,
        duration_ns >= {MIN_WAIT_NS} AS has_waited, {first(PEER_NAME)} AS peer,
        {url} AS url, {first(*CODE_KEYS)} AS code, {first("error.type")} AS error_type,
        {first(*STACK_ATTRIBUTES)} AS own_stack, {first(*RETRY_REASON)} AS reason,
        {_matches(dialect, first(STDERR), ERROR_CLASS)} AS classes"""


def _hashes(dialect: Dialect) -> str:
    hash_of = _FUNCTIONS[dialect][0]
    url = _normalised(dialect, "url", r"\?")
    message = "coalesce(nullif(thrown_message, ''), nullif(status_text, ''), reason)"
    stack_trace = "coalesce(nullif(stacktrace, ''), own_stack)"
    return f"""
        {hash_of}(service, namespace, {_normalised(dialect, "operation")}, kind, is_root,
            callee, peer, code, {_matches(dialect, "url", URL_ORIGIN)},
            coalesce(nullif(thrown_type, ''), error_type)) AS hash0,
        {hash_of}(hash0, has_waited, version, environment, older_environment, classes,
            {_matches(dialect, stack_trace, FRAME_LINE)}) AS hash1,
        {hash_of}(hash1, {_normalised(dialect, message)}, {url},
            {_matches(dialect, message, SCHEMA_OBJECT)}) AS hash2"""


def exception_columns(
    dialect: Dialect, origin: str, attribute: Callable[[str], str]
) -> str:
    """Return the SQL of the levels and the text in `exception_shapes.SCHEMA`.

    `origin` lists the values that identify the logger, and `attribute` yields one as text.
    """
    kind, message, stacktrace = (
        attribute(f"exception.{name}") for name in ("type", "message", "stacktrace")
    )
    parts = (
        f"{origin}, {kind}",
        f"by_operation, {_matches(dialect, stacktrace, FRAME_LINE)}",
        f"by_frames, {_normalised(dialect, message)}",
    )
    hashes = ", ".join(
        f"CAST({_FUNCTIONS[dialect][0]}({part}) % {HASH_RANGE} AS BIGINT) AS {name}"
        for part, name in zip(parts, LEVELS, strict=True)
    )
    letters = _FUNCTIONS[dialect][2].format(
        f"concat({kind}, {message}), {_literal(dialect, TEXT_IGNORED)}, ''"
    )
    return f"{hashes}, substring({letters}, 1, {MAX_TEXT_CHARS})"


def _literal(dialect: Dialect, pattern: str) -> str:
    # The flag turns off ClickHouse's prefilter, which misreads some patterns.
    return exp.convert(f"(?-i){pattern}").sql(dialect)


def _matches(dialect: Dialect, text: str, pattern: str) -> str:
    return f"{_FUNCTIONS[dialect][1]}({text}, {_literal(dialect, pattern)})"


def _normalised(dialect: Dialect, text: str, end: str = r"\n") -> str:
    pattern = f"{end}(?s:.*)|{VARIABLE}".replace("[^ /]", f"[^ /{end}]")
    replaced = _FUNCTIONS[dialect][2].format
    blank = _literal(dialect, f"^{BLANK_LINES}")
    start = replaced(f"substring({text}, 1, {MAX_LINE_CHARS}), {blank}, ''")
    return replaced(f"{start}, {_literal(dialect, pattern)}, '*'")
