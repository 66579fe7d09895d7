"""Each detector, with the legitimate patterns that resemble its problem."""

import pytest

from zerostate.trace_analysis.findings.detectors import find_problems
from zerostate.trace_analysis.reading.requests import AnalysedSpan
from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.span_tree import SpanTree

MS = 1_000_000


def _span(number, parent, start_ms, end_ms, attributes=None, **fields):
    timed = TimedSpan(
        number, parent, start_ms * MS, end_ms * MS, "", is_client=bool(attributes)
    )
    fields = {"service": "shop", "name": f"span {number}"} | fields
    return AnalysedSpan(timed, attributes=attributes or {}, **fields)


def _db(system, text=None, **attributes):
    named = {f"db.{key.replace('_', '.')}": value for key, value in attributes.items()}
    return {"db.system": system, "db.statement": text, **named}


def _tool(arguments, result=None):
    return {
        "gen_ai.tool.name": "search",
        "gen_ai.tool.call.arguments": arguments,
        "gen_ai.tool.call.result": result,
    }


def _sql(text):
    return {"db.system.name": "postgresql", "db.query.text": text}


def _get(path, status=200, method="GET"):
    return {
        "http.method": method,
        "http.url": f"http://u:secret@api{path}",
        "http.status_code": status,
    }


def _findings(calls, each_ms=20, gap_ms=1, **fields):
    """Return the findings of a request that makes `calls` at regular intervals."""
    period_ms = each_ms + gap_ms
    spans = [
        _span(n + 2, 1, n * period_ms, n * period_ms + each_ms, call, **fields)
        for n, call in enumerate(calls)
    ]
    root = _span(1, None, 0, len(calls) * period_ms + each_ms, is_server=True)
    return find_problems(SpanTree([root, *spans]))


_ITEM = _sql("SELECT * FROM items WHERE id = %s")
_UNKNOWN = {"key": "value"}
_MODEL = {"gen_ai.request.model": "large"}
_THREE = [_get("/user/7"), _get("/user/7/cart"), _get("/offers")]


@pytest.mark.parametrize(
    ("calls", "options", "kind", "subject", "critical_ms"),
    [
        ([_ITEM] * 5, {}, "n_plus_one_query", "SELECT * FROM items WHERE id = ?", 80),
        ([_ITEM] * 10, {"each_ms": 1}, "n_plus_one_query", "SELECT * FROM items WHERE id = ?", 9),
        ([_sql(f"SELECT a FROM t2 WHERE b = 'x{n}'") for n in range(5)], {}, "n_plus_one_query", "SELECT a FROM t2 WHERE b = ?", 80),
        ([_get(f"/v1/items/{n}") for n in range(5)], {}, "n_plus_one_call", "GET api/v1/items/?", 80),
        ([_get("/config")] * 3, {}, "repeated_call", "GET api/config", 40),
        ([_sql("SELECT a FROM t WHERE b = 1")] * 10, {}, "repeated_call", "SELECT a FROM t WHERE b = ?", 180),
        (_THREE, {"each_ms": 60}, "sequential_calls", "GET api/user/?; GET api/user/?/cart; GET api/offers", 120),
        ([_ITEM], {"each_ms": 500}, "slow_query", "SELECT * FROM items WHERE id = ?", 500),
        ([_get("/pay", 503, "POST")] * 5, {"gap_ms": 100, "is_failed": True}, "retry_storm", "POST api/pay", 480),
        ([_sql("SELECT a FROM t WHERE b = $1 LIMIT $2 OFFSET $3")] * 5, {}, "n_plus_one_query", "SELECT a FROM t WHERE b = ? LIMIT ? OFFSET ?", 80),
        ([_sql("SELECT a FROM t WHERE b = ? AND state IN (?, ?)")] * 5, {}, "n_plus_one_query", "SELECT a FROM t WHERE b = ? AND state IN (?)", 80),
        ([_db("redis", f"GET user:{name}") for name in "abcde"], {}, "n_plus_one_query", "GET user:?", 80),
        ([_db("mongodb", f'{{"find": "users", "filter": {{"name": "{n}"}}}}') for n in "abcde"], {}, "n_plus_one_query", 'find users {"find": ?, "filter": {"name": ?}}', 80),
        ([_db("mongodb", '{"_id":"?"}', operation="findOne", mongodb_collection="users")] * 5, {}, "n_plus_one_query", 'findOne users {"_id":?}', 80),
        ([_db("mongodb", "find", mongodb_collection="users")] * 5, {}, "n_plus_one_query", "find users", 80),
        ([_db("mssql", operation="SELECT", sql_table="users")] * 5, {"name": "SELECT"}, "n_plus_one_query", "SELECT users", 80),
        ([_UNKNOWN] * 5, {"name": "LoadProfile"}, "n_plus_one_call", "LoadProfile", 80),
        ([_UNKNOWN] * 10, {"name": "price"}, "n_plus_one_call", "price", 180),
        ([_db("mysql")], {"name": "connect", "each_ms": 900}, "connection_wait", "mysql", 900),
        ([_tool("a", "same")] * 3, {}, "repeated_tool_call", "search", 40),
        ([_tool("a")] * 3, {}, "repeated_tool_call", "search", 40),
        ([_MODEL] * 2, {"gap_ms": 100, "is_failed": True}, "retried_model_call", "large", 120),
    ],
)  # fmt: skip
def test_problem_is_reported_once(calls, options, kind, subject, critical_ms):
    [finding] = _findings(calls, **options)

    assert (finding.kind, finding.subject) == (kind, subject)
    assert finding.critical_ns == critical_ms * MS
    assert len(finding.spans) == len(calls)


@pytest.mark.parametrize("values", ["1", "1, 2, 3, 4, 5, 6"])
def test_subject_of_long_query_has_its_table_and_condition(values):
    query = _sql(f"SELECT {'a.name, ' * 900}a.id FROM a WHERE a.id IN ({values})")

    [finding] = _findings([query], each_ms=900)

    assert finding.subject == "SELECT … FROM a WHERE id IN (?)"


_HEALTHY = {
    "few queries": ([_ITEM] * 4, {}),
    "few fast queries": ([_ITEM] * 9, {"each_ms": 1}),
    "writes": ([_sql("INSERT INTO t VALUES (%s)")] * 20, {}),
    "pool pings": ([_sql("SELECT 1")] * 20, {}),
    "offset paging": ([_sql("SELECT a FROM t LIMIT %s OFFSET %s")] * 20, {}),
    "keyset paging": ([_sql("SELECT a FROM t WHERE id > $1 LIMIT 100")] * 20, {}),
    "batches": ([_sql("SELECT a FROM t WHERE id IN (%s, %s)")] * 20, {}),
    "filtered paging": ([_sql("SELECT a FROM t WHERE b = ? ORDER BY a LIMIT ? OFFSET ?")] * 20, {}),
    "unordered paging": ([_sql(f"SELECT a FROM t WHERE b = 1 LIMIT 9 OFFSET {n}") for n in range(20)], {}),
    "filtered batches": ([_sql("SELECT a FROM t WHERE b = ? AND user_id IN (?, ?)")] * 20, {}),
    "pipelines": ([_db("redis", "GET ?\nGET ?")] * 20, {}),
    "document batches": ([_db("mongodb", '{"_id":{"$in":"?"}}', operation="find")] * 20, {}),
    "queries of unknown tables": ([_db("mssql", operation="SELECT")] * 20, {"name": "SELECT"}),
    "blocking read without text": ([_db("redis", operation="XREAD")], {"each_ms": 5000}),
    "unknown writes": ([_UNKNOWN] * 20, {"name": "SendMail"}),
    "unknown concurrent calls": ([_UNKNOWN] * 20, {"name": "price", "gap_ms": -15}),
    "few unknown calls": ([_UNKNOWN] * 9, {"name": "price"}),
    "different tool calls": ([_tool(f"topic {n}") for n in range(9)], {}),
    "tool with changing results": ([_tool("job", f"{n} %") for n in range(9)], {}),
    "alternating tools": ([_tool(text) for n in range(5) for text in ("test", f"edit {n}")], {}),
    "model turns": ([_MODEL] * 20, {}),
    "http paging": ([_get(f"/items?page={n}") for n in range(20)], {}),
    "range requests": ([_get("/blob", 206)] * 20, {}),
    "polling": ([_get("/status")] * 20, {"gap_ms": 500}),
    "agent loop": ([_get("/v1/chat", method="POST")] * 20, {}),
    "read after write": ([_get("/cart"), _get("/cart", method="PUT")] * 5, {}),
    "long poll": ([_sql("BRPOP ? ?")], {"each_ms": 5000}),
    "ordinary retries": ([_get("/pay", 503)] * 4, {"is_failed": True}),
    "client errors": ([_get("/pay", 404)] * 9, {"is_failed": True}),
    "concurrent failures": ([_get("/pay", 503)] * 9, {"gap_ms": -19, "is_failed": True}),
    "dependent calls": ([_get("/user/7"), _get("/cart/8"), _get("/item/9")], {"each_ms": 90}),
    "concurrent calls": (_THREE, {"each_ms": 90, "gap_ms": -80}),
    "unknown parameters": ([_sql(f"SELECT a FROM {t} WHERE b = ?") for t in "xyz"], {"each_ms": 90}),
}  # fmt: skip


@pytest.mark.parametrize("name", _HEALTHY)
def test_legitimate_pattern_has_no_findings(name):
    calls, options = _HEALTHY[name]

    assert _findings(calls, **options) == []


def test_query_recorded_by_orm_and_driver_counts_once():
    spans = [
        _span(1, None, 0, 900),
        _span(2, 1, 0, 800, _ITEM),
        _span(3, 2, 0, 700, _ITEM),
    ]

    [finding] = find_problems(SpanTree(spans))

    assert (finding.spans, finding.critical_ns) == ((1,), 800 * MS)


def test_query_recorded_by_overlapping_siblings_counts_once():
    spans = [_span(1, None, 0, 900)]
    for n in range(10):
        spans += [
            _span(10 + n, 1, n, n + 50, _ITEM, scope="orm"),
            _span(30 + n, 1, n + 1, n + 49, _ITEM, scope="driver"),
        ]

    [finding] = find_problems(SpanTree(spans))

    assert finding.spans == tuple(range(1, 21, 2))


def test_wait_for_a_connection_inside_a_query_is_not_a_slow_query():
    spans = [
        _span(1, None, 0, 900, _ITEM),
        _span(2, 1, 0, 880, _db("postgresql"), name="pg-pool.connect"),
        _span(3, 2, 0, 870, _db("postgresql"), name="pg.connect"),
    ]

    [finding] = find_problems(SpanTree(spans))

    assert (finding.kind, finding.spans) == ("connection_wait", (1,))


def test_loop_recorded_under_the_name_of_its_peer_belongs_to_the_caller():
    calls = [
        _span(n, 1, n * 10, n * 10 + 9, _UNKNOWN, name="GetItem", service="cache")
        for n in range(2, 12)
    ]

    [finding] = find_problems(SpanTree([_span(1, None, 0, 200), *calls]))

    assert (finding.service, finding.operation) == ("shop", "span ?")


def test_requests_that_an_sdk_retries_are_one_retried_model_call():
    attempts = [
        _span(n, 1, n * 100, n * 100 + 9, _get("/chat", 429, "POST"), is_failed=n < 7)
        for n in range(2, 8)
    ]

    [finding] = find_problems(SpanTree([_span(1, None, 0, 900, _MODEL), *attempts]))

    assert finding.evidence == "5 of 6 attempts failed, the first with HTTP 429."


def test_query_off_the_critical_path_adds_no_time():
    spans = [_span(1, None, 0, 900), _span(2, 1, 0, 900), _span(3, 1, 100, 700, _ITEM)]

    assert [each.critical_ns for each in find_problems(SpanTree(spans))] == [0]


def test_missing_parent_is_reported_only_below_a_settled_root():
    root, orphan = _span(1, None, 0, 100), _span(3, 2, 10, 20)

    def kinds(*spans, **options):
        return [each.kind for each in find_problems(SpanTree(spans), **options)]

    assert kinds(root, orphan) == ["incomplete_trace"]
    assert kinds(root, orphan, is_settled=False) == kinds(orphan) == []
    assert kinds(root, _span(3, 2, 10, 20, is_server=True)) == []
    assert kinds(root, _span(3, 2, 10, 20, {"peer.shares_spans": False})) == []
