"""Every backend's `Analysis` groups and measures spans in the same way."""

from collections import defaultdict
from dataclasses import replace

import pytest

from kit.stack import request_outcomes
from kit.stack.plain_analysis import sample_rank
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store.aggregates.failure_shapes import LEVELS
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.traceql.parser import condition_of
from zerostate.trace_analysis.reading.signs import Sign

_END_NS = T0_NS + 3600 * 10**9
_STACKS = (
    'Traceback\n  File "/app/a.py", line 3, in {0}\n    x()\nKeyError: {1}',
    "java.lang.Error: {1}\n\tat shop.Cart.{0}(Cart.java:3)",
    "/app/a.rb:3:in '{0}': {1} (KeyError)",
    "goroutine {1}:\nmain.f({1})\n\t/app/{0}.go:3 +0x1d",
)


def _failed(number, message, stack=""):
    exception = {
        "exception.type": "KeyError",
        "exception.message": message,
        "exception.stacktrace": stack,
    }
    events = (Event(T0_NS, "exception", tuple(exception.items())),)
    return span(number, 1, "pay", start_ms=number, error=True, events=events)


def _call(number, url, status):
    attributes = {"url.full": url, "http.response.status_code": status}
    return span(
        number,
        1,
        "GET",
        start_ms=number,
        error=True,
        kind=SpanKind.CLIENT,
        attributes=tuple(attributes.items()),
    )


def _marked(reader, limit=100):
    starts_ns = range(T0_NS, _END_NS)
    return reader.samples.failed_traces(Sign.ERROR_STATUS, starts_ns, limit, 30)


def _partition(table, level):
    groups = defaultdict(list)
    for row in table.to_pylist():
        groups[row[level]].append(int.from_bytes(row["trace_id"]))
    return sorted(map(sorted, groups.values()))


def test_shapes_distinguish_the_error_classes_of_programs(query_store):
    texts = ("a\nKeyError: 1", "b\nKeyError: 2", "a\nTypeError: 1")
    spans = [
        span(number, 1, error=True, attributes=(("wasm.stderr", text),))
        for number, text in enumerate(texts, 1)
    ]

    table, _ = query_store(
        [batch(of_service("alice", *spans))],
        _marked,
    )

    assert _partition(table, "by_frames") == [[1, 2], [3]]


def test_failed_traces_have_users_and_distinguish_constraints(query_store):
    spans = [
        *(
            _failed(n, f'violates constraint "{name}"')
            for n, name in enumerate("aab", 1)
        ),
        span(4, 1, error=True, attributes=(("user.id", 7),)),
        span(5, 1, error=True, attributes=(("enduser.id", "zoë"),)),
    ]

    table, _ = query_store(
        [batch(of_service("shop", *spans))],
        _marked,
    )

    assert _partition(table, "by_message") == [[1, 2], [3], [4, 5]]
    assert table.sort_by("trace_id")["end_user"].to_pylist() == ["", "", "", "7", "zoë"]


def test_shapes_skip_leading_blank_lines(query_store):
    texts = ("\nno user 1\na", " \n\nno user 2\nb", "\nno stock")
    spans = [_failed(number, text) for number, text in enumerate(texts, 1)]

    table, _ = query_store(
        [batch(of_service("shop", *spans))],
        _marked,
    )

    assert _partition(table, "by_message") == [[1, 2], [3]]


def test_shapes_ignore_only_the_variable_parts_of_failures(query_store):
    spans = [
        _failed(1, "order 17 is late\nfirst"),
        _failed(2, "order a3f is late\nsecond"),
        _failed(3, "no stock"),
        _call(4, "http://a:1/orders/1?q=x", 404),
        _call(5, "http://a:1/orders/2?r=y", 404),
        _call(6, "http://a:1/users/2", 404),
        _call(7, "http://a:2/orders/2", 404),
        _call(8, "http://a:1/orders/2", 500),
        span(9, 1, "pay"),
    ]
    for at, stack in zip(range(10, 50, 10), _STACKS, strict=True):
        spans += (
            _failed(at + n, "late", stack.format(function, n))
            for n, function in enumerate(("pay", "pay", "ship"))
        )

    async def query(reader):
        return [await _marked(reader, limit) for limit in (100, 2)]

    (table, is_truncated), newest = query_store(
        [batch(of_service("shop", *spans))], query
    )

    stacks = [ids for at in range(10, 50, 10) for ids in ([at, at + 1], [at + 2])]
    thrown = [1, 2, 3, *(number for ids in stacks for number in ids)]
    assert [_partition(table, level) for level in LEVELS] == [
        [thrown, [4, 5, 6], [7], [8]],
        [[1, 2, 3], [4, 5, 6], [7], [8], *stacks],
        [[1, 2], [3], [4, 5], [6], [7], [8], *stacks],
    ]
    assert (is_truncated, newest) == (False, (table[:2], True))
    assert table["last_ns"][0].as_py() == T0_NS + 42 * 10**6


@pytest.mark.parametrize("backend", ["clickhouse"], indirect=True)
@pytest.mark.parametrize(("max_spans", "statements"), [(3, 1), (2, 3)])
def test_only_a_range_with_many_spans_is_read_in_windows(
    query_store, monkeypatch, max_spans, statements
):
    from zerostate.stack.store.clickhouse import table
    from zerostate.stack.store.clickhouse.client import Client

    minutes = 1, 100, 120
    spans = [span(n, 1, start_ms=n * 60_000, error=True) for n in minutes]
    day_ns = range(T0_NS, T0_NS + 86_400 * 10**9)
    queries, run = [], Client.table

    def record(client, query, deadline_s):
        queries.append(query)
        return run(client, query, deadline_s)

    monkeypatch.setattr(table, "_MAX_UNDIVIDED_SPANS", max_spans)
    monkeypatch.setattr(Client, "table", record)

    found, is_truncated = query_store(
        [batch(of_service("shop", *spans))],
        lambda reader: reader.samples.failed_traces(Sign.ERROR_STATUS, day_ns, 100, 30),
    )

    assert found["trace_id"].to_pylist() == [trace_id(n) for n in reversed(minutes)]
    assert (is_truncated, len(queries)) == (False, statements)


def test_split_weighs_sampled_spans_and_counts_copies_once(query_store):
    slow = [
        replace(
            span(n, 1, "a", start_ms=3_000_000, duration_ms=n), trace_state="ot=th:8"
        )
        for n in (200, 300, 900)
    ]
    fast = [span(n, 1, "b", duration_ms=n) for n in (1, 2, 3)]
    spans = SpanRange(None, T0_NS, _END_NS)

    async def query(reader):
        analysis = reader.analysis
        ids = await analysis.newest_traces(spans, 3)
        return (
            await analysis.split(spans, condition_of('name = "a"')),
            await analysis.sizes([*ids, b"x" * 16]),
        )

    (late, early), sizes = query_store(
        [batch(of_service("shop", *slow, *fast, fast[0]))], query
    )

    assert late[:2] == pytest.approx((6, 300 * 10**6))
    assert early[:2] == pytest.approx((3, 2 * 10**6))
    assert early.mean_start_ns < late.mean_start_ns
    assert sizes == {each.trace_id: (1, each.duration_ns) for each in slow}


def test_sample_has_the_traces_of_lowest_rank_in_the_range(query_store):
    spans = [span(n, 1, start_ms=n) for n in range(1, 301)]
    cases = [(1, 300, 10), (101, 120, 10), (101, 120, 20)]

    async def samples(reader):
        return [
            await reader.analysis.sampled_traces(
                SpanRange(None, T0_NS + first * 10**6, T0_NS + last * 10**6), limit
            )
            for first, last, limit in cases
        ]

    found = query_store([batch(of_service("web", *spans))], samples)

    assert found == [
        (
            sorted(map(trace_id, range(first, last + 1)), key=sample_rank)[:limit],
            (last + 1 - first) / limit,
        )
        for first, last, limit in cases
    ]


def test_sample_of_spans_follows_the_sample_of_traces(query_store):
    spans = [span(n, number, start_ms=n) for n in range(1, 31) for number in (3, 1, 2)]
    selected = SpanRange(None, T0_NS, _END_NS)

    async def samples(reader):
        return (
            await reader.analysis.sampled_traces(selected, 4),
            await reader.analysis.sampled_spans(selected, 10),
        )

    traces, ids = query_store([batch(of_service("web", *spans))], samples)

    numbers = [number.to_bytes(8) for number in (1, 2, 3)]
    assert ids == [(key, each) for key in traces.trace_ids for each in numbers][:10]


def test_titles_have_route_of_backend_and_status_of_root(query_store):
    def proxy(trace, status):
        values = {"http.method": "GET", "url.path": "/b/7", "http.status_code": status}
        return span(
            trace, 1, "GET", kind=SpanKind.SERVER, attributes=tuple(values.items())
        )

    handler = {"parent": 1, "kind": SpanKind.SERVER, "error": True}
    route = (("http.route", "/b/{id}"),)
    spans = batch(
        of_service("proxy", proxy(1, 200), proxy(2, "502")),
        of_service(
            "api", *(span(n, 2, "b", attributes=route, **handler) for n in (1, 3))
        ),
        of_service("worker", span(4, 2, "mail", parent=1, kind=SpanKind.CONSUMER)),
    )
    ids = list(map(trace_id, (1, 2, 3, 4)))
    assert query_store([spans], lambda reader: reader.analysis.titles(ids)) == {
        ids[0]: ("GET /b/{id}", "api", "200", False, "request"),
        ids[1]: ("GET /b/7", "", "502", True, "request"),
        ids[2]: ("b", "api", "", True, "request"),
        ids[3]: ("mail", "worker", "", False, "request"),
    }


@pytest.mark.parametrize("other_spans", [0, 2_000])
def test_titles_have_operation_and_outcome_of_request(query_store, other_spans):
    # Among many other spans, the attributes of operations are too rare for a column.
    others = of_service("web", *(span(1, n + 1) for n in range(other_spans)))
    expected = {trace_id(n): title for n, title in request_outcomes.TITLES.items()}

    titles = query_store(
        [batch(others, *request_outcomes.traces())],
        lambda reader: reader.analysis.titles(list(expected)),
    )

    assert {key: (each.name, each.failed) for key, each in titles.items()} == expected
