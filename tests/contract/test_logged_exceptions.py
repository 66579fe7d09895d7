"""Exceptions in log records reach error groups and TraceQL on every backend."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.logs import exception_record, log_request, text_record
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.errors import QueryDeadlineError
from zerostate.stack.api.routes import query_routes
from zerostate.stack.error_groups import search as error_search
from zerostate.stack.error_groups.logged_errors import LoggedErrors
from zerostate.stack.otlp import Event
from zerostate.stack.selection.window import Window
from zerostate.stack.store import LogQuery, SeriesQuery, TraceQuery
from zerostate.stack.store.logged_exceptions import (
    MAX_RECORDS,
    MAX_TEXT_RECORDS,
    with_logged_exceptions,
)
from zerostate.stack.traceql import parse

END_NS = T0_NS + 60_000 * MS_NS


def logged(kind, function, at_ms, trace=0, message="", **fields):
    if trace:
        fields |= {"trace_id": trace_id(trace), "span_id": span_id(trace)}
    stack = f'Traceback (most recent call last):\n  File "shop/a.py", line 9, in {function}\n'
    message = message or f'item "{at_ms}"'
    return exception_record(kind, message, T0_NS + at_ms * MS_NS, stack, **fields)


async def write_shop(store):
    """Of 20 failed requests, 17 log a timeout and 2 a KeyError, and one has an event."""
    event = Event(T0_NS, "exception", (("exception.type", "KeyError"),))
    spans = [span(n, n, "POST /pay", start_ms=n, error=True) for n in range(1, 20)]
    spans.append(span(20, 20, "POST /pay", start_ms=20, error=True, events=(event,)))
    spans.append(span(21, 21, "GET /ok", start_ms=21))
    await store.write(batch(of_service("shop", *spans)))
    records = [
        logged("KeyError", "refund", n, n)
        if n in (7, 13)
        else logged("TimeoutError", "charge", n, n)
        for n in range(1, 20)
    ]
    records += [
        logged("KeyError", "refund", 20, 20),
        # Two layers log the exception of a request that succeeds.
        *(logged("CacheError", "read", at_ms, 21) for at_ms in (21, 22)),
        # Without spans: before the first one, and in one millisecond.
        *(logged("OSError", "export", at_ms) for at_ms in (-5, 30, 31)),
        logged("ValueError", "load", 31),
        logged("RetryError", "poll", 32, severity_number=5),
        text_record("no exception", T0_NS, severity_number=17),
    ]
    await store.log_writer.write_protobuf(log_request(*records))


def test_error_groups_count_logged_exceptions(with_store, monkeypatch):
    monkeypatch.setattr(error_search, "MAX_EXACT_TRACES", 0)
    monkeypatch.setattr(error_search, "SHAPE_SAMPLES", 1)

    async def scenario(store):
        await write_shop(store)
        app = Starlette(routes=query_routes(store.reader, logs=store.logs))
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:

            async def groups(**params):
                params |= {"start": T0_NS - 1000 * MS_NS, "end": END_NS}
                response = await http.get("http://s/api/zs/errors", params=params)
                return response.raise_for_status().json()["groups"]

            listed = await groups()
            assert [(g["title"], g["count"], g["impact"]) for g in listed[:4]] == [
                ("TimeoutError in shop", 17, "request"),
                ("KeyError in shop", 2, "request"),
                ("KeyError in shop", 1, "request"),
                ("OSError in shop", 3, "logged"),
            ]
            assert sorted(
                (g["title"], g["count"], len(g["samples"])) for g in listed[4:]
            ) == [
                ("CacheError in shop", 1, 1),
                ("ValueError in shop", 1, 0),
            ]
            assert listed[3]["precision"] == "exact"
            for group, function in ((listed[1], "refund"), (listed[3], "export")):
                (one,) = await groups(group=group["id"][:8])
                assert f"in {function}" in one["stackTrace"]
            assert await groups(environment="staging") == []
        reader = with_logged_exceptions(store.reader, store.logs)
        found = await reader.find_traces(
            TraceQuery(traceql=parse(listed[1]["traceql"]).root)
        )
        assert {trace.trace_id for trace in found} == set(map(trace_id, (7, 13, 20)))

    with_store(scenario)


@pytest.mark.parametrize("with_store", ["clickhouse"], indirect=True)
def test_error_groups_read_only_the_logs_of_traces_with_exceptions(
    with_store, monkeypatch
):
    async def scenario(store):
        spans = [span(n, n, "POST /pay", start_ms=n, error=True) for n in range(1, 9)]
        await store.write(batch(of_service("shop", *spans)))
        records = (
            logged("KeyError", "refund", 3, 3),
            text_record("no exception", T0_NS, trace_id=trace_id(4)),
        )
        await store.log_writer.write_protobuf(log_request(*records))
        find = AsyncMock(wraps=store.logs.find)
        monkeypatch.setattr(store.logs, "find", find)

        window = await Window.load(store.reader, (T0_NS, END_NS))
        failures = await error_search.FailureSearch(store.reader, store.logs).search(
            window
        )

        assert len(failures.rows) == 8
        # Failures without a message share the queries for error records.
        ids = [call.args[0].trace_id for call in find.mock_calls]
        assert list(filter(None, ids)) == [trace_id(3)]
        assert len(ids) <= 3

    with_store(scenario)


@pytest.mark.parametrize("with_store", ["clickhouse"], indirect=True)
def test_timed_out_lookup_of_exceptions_rules_out_no_trace(with_store, monkeypatch):
    async def scenario(store):
        logged_errors, ids = LoggedErrors(store.logs), [trace_id(1)]
        assert await logged_errors.unlogged(ids) == set(ids)

        lookup = AsyncMock(side_effect=QueryDeadlineError("the query timed out"))
        monkeypatch.setattr(store.logs, "traces_with_exceptions", lookup)

        assert await logged_errors.unlogged(ids) == set()

    with_store(scenario)


async def counts(reader, text):
    query = SeriesQuery(
        metrics=parse(text).root, start_ns=T0_NS, end_ns=END_NS, step_ns=END_NS - T0_NS
    )
    series = (await reader.series(query)).series
    return {
        dict(each.labels).get("event.exception.type"): each.values[0] for each in series
    }


def test_traceql_matches_logged_exceptions(with_store):
    async def scenario(store):
        await write_shop(store)
        reader = with_logged_exceptions(store.reader, store.logs)
        for text, expected in {
            '{ event.exception.type = "KeyError" }': {7, 13, 20},
            '{ event.exception.type = "KeyError" && event.exception.message =~ ".*13.*" }': {
                13
            },
            '{ event.exception.type != "TimeoutError" && status = error }': {7, 13, 20},
            '{ !(event.exception.type = "TimeoutError") }': {7, 13, 20, 21},
            '{ event:name = "exception" && name = "GET /ok" }': {21},
            '{ event.exception.type = "OSError" }': set(),
        }.items():
            page = await reader.find_spans(TraceQuery(traceql=parse(text).root))
            assert {int.from_bytes(r.span.span_id) for r in page.spans} == expected, (
                text
            )
        for condition, count in {
            'event.exception.type = "KeyError"': 3,
            'event.exception.type = "OSError"': 2,
            'event.exception.type = "OSError" && resource.service.name = "bank"': 0,
        }.items():
            found = await counts(reader, f"{{ {condition} }} | count_over_time()")
            assert sum(found.values()) == count, condition
        by_type = " | count_over_time() by (event.exception.type)"
        assert await counts(reader, "{ status = error }" + by_type) == {
            "KeyError": 3,
            "TimeoutError": 17,
        }
        assert (await counts(reader, '{ event:name = "exception" }' + by_type))[
            "OSError"
        ] == 2

    with_store(scenario)


@pytest.mark.slow
def test_traceql_matches_the_maximum_number_of_records(with_store):
    async def scenario(store):
        numbers = range(1, MAX_RECORDS + 1)
        await store.write(batch(of_service("shop", *(span(n, n) for n in numbers))))
        records = (logged("KeyError", "refund", 0, n) for n in numbers)
        await store.log_writer.write_protobuf(log_request(*records))
        reader = with_logged_exceptions(store.reader, store.logs)
        text = '{ event.exception.type = "KeyError" }'
        assert (
            sum((await counts(reader, f"{text} | count_over_time()")).values())
            == MAX_RECORDS
        )
        assert (
            len(await reader.find_traces(TraceQuery(traceql=parse(text).root, limit=5)))
            == 5
        )

    with_store(scenario)


def test_text_search_finds_logged_exceptions(with_store):
    async def scenario(store):
        await write_shop(store)
        reader = with_logged_exceptions(store.reader, store.logs)

        async def find(text):
            traces = await reader.find_traces(TraceQuery(traceql=parse(text).root))
            return {trace.trace_id for trace in traces}

        assert await find('{ contains("keyerr") }') == set(map(trace_id, (7, 13, 20)))
        assert await find('{ contains(`"13"`) && contains("/pay") }') == {trace_id(13)}
        assert await find('{ contains("OSError") }') == set()

    with_store(scenario)


def test_text_searches_share_the_limits_of_one_log_query(with_store):
    queries = []

    async def scenario(store):
        async def find(query):
            queries.append(query)
            return await store.logs.find(query)

        reader = with_logged_exceptions(store.reader, SimpleNamespace(find=find))
        root = parse('{ contains("a") && contains("b") }').root
        await reader.find_traces(TraceQuery(traceql=root))

    with_store(scenario)

    assert sum(query.limit for query in queries) == MAX_TEXT_RECORDS
    assert sum(query.timeout_s for query in queries) == LogQuery().timeout_s
