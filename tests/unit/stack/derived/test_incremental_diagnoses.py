"""Repeated requests for errors and findings reuse earlier work, and are never stale."""

import asyncio
import shutil
from contextlib import asynccontextmanager
from unittest.mock import ANY, Mock

import httpx
from starlette.applications import Starlette

from kit.stack.logs import log_request, text_record
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from kit.stack.temp_store import async_temporary_store
from zerostate.stack.api.partial_results import PartialResults
from zerostate.stack.api.routes import query_routes
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.error_groups import search as error_search
from zerostate.stack.error_groups.origin import ErrorDiagnoser
from zerostate.stack.findings import latency_findings
from zerostate.stack.otlp import SpanKind, TraceBatch
from zerostate.stack.store import DurableStore, LogQuery
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.queries import analysis
from zerostate.stack.store.queries.analysis import SqlAnalysis
from zerostate.stack.store.queries.reader import SqlReader
from zerostate.stack.store.segments.read import rollup_cache
from zerostate.testing.clocks import FakeClock


def _app(store, clock):
    return Starlette(routes=query_routes(store.reader, clock, logs=store.logs))


async def _get(app, path, start_ms=0, **params):
    times = {"start": T0_NS + start_ms * MS_NS, "end": T0_NS + 600_000 * MS_NS}
    transport = httpx.ASGITransport(app)
    async with httpx.AsyncClient(transport=transport, base_url="http://s") as client:
        response = await client.get(f"/api/zs/{path}", params=times | params)
    return response.raise_for_status().json()


@asynccontextmanager
async def _stack(path, clock, **bounds):
    store = DurableStore.open(path, StoreBounds(**bounds))
    try:
        yield store, _app(store, clock)
    finally:
        await store.aclose()


async def _erase(store, deletion):
    await store.eraser.locate(deletion)
    await store.eraser.erase(deletion)


def _counts(body):
    return [(group["service"], group["count"]) for group in body["groups"]]


def _callers(numbers):
    spans = (span(n, 1, "order", start_ms=n * 10_000, error=True) for n in numbers)
    return batch(of_service("web", *spans))


def _callees(numbers):
    spans = (
        span(
            n, 2, "pay", parent=1, start_ms=n * 10_000, error=True, kind=SpanKind.SERVER
        )
        for n in numbers
    )
    return batch(of_service("bank", *spans))


def test_errors_follow_late_spans_the_range_compaction_and_retention(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(error_search, "MAX_EXACT_TRACES", 0)
    monkeypatch.setattr(error_search, "SHAPE_SAMPLES", 1)
    monkeypatch.setattr(rollup_cache, "_MIN_MERGED_SEGMENTS", 1)

    async def run():
        clock = FakeClock()
        async with _stack(tmp_path, clock, generation_spans=20, max_spans=40) as (
            store,
            app,
        ):

            async def counts(start_ms=0):
                rows = (await _get(app, "operations", start_ms))["operations"]
                errors = _counts(await _get(app, "errors", start_ms))
                return errors, sum(row["errors"] for row in rows)

            async def seal(spans):
                await store.write(spans)
                await store._spans.flush()

            await seal(_callers(range(1, 11)))
            await seal(_callers(range(11, 21)))
            assert await counts() == ([("web", 20)], 20)
            await store.tidy()
            assert await counts() == ([("web", 20)], 20)
            # These traces then span segments, and count once.
            await store.write(_callees(range(6, 21)))
            assert await counts() == ([("bank", 15), ("web", 5)], 35)
            assert await counts(start_ms=120_001) == ([("bank", 8)], ANY)
            await seal(_callers(range(21, 31)))
            await store.tidy()
            # Retention has deleted the compacted segment.
            assert await counts() == ([("bank", 15), ("web", 10)], 25)
            assert await _get(app, "errors") == await _get(_app(store, clock), "errors")

    asyncio.run(run())


def test_traces_are_loaded_again_only_after_a_change_or_deletion(tmp_path, monkeypatch):
    loaded, load = [], SqlAnalysis.traces

    def record(analysis, trace_ids):
        loaded.extend(map(int.from_bytes, trace_ids))
        return load(analysis, trace_ids)

    monkeypatch.setattr(SqlAnalysis, "traces", record)

    async def run():
        async with _stack(tmp_path, FakeClock()) as (store, app):

            async def loads():
                loaded.clear()
                await _get(app, "errors")
                await _get(app, "findings")
                return sorted(loaded)

            await store.write(_callers([1, 2]))
            assert await loads() == [1, 1, 2, 2]
            assert await loads() == []
            await store.write(_callees([2]))
            assert await loads() == [2, 2]
            store.reader.invalidate()
            await _erase(store, Deletion(KeySet([trace_id(1)])))
            assert await loads() == [2, 2]

    asyncio.run(run())


def test_cached_trace_becomes_incomplete_when_it_has_settled(tmp_path):
    spans = span(1, 1, "GET /", duration_ms=9), span(1, 3, "query", parent=2)

    async def run():
        clock = FakeClock(T0_NS + 1_000 * MS_NS)
        async with _stack(tmp_path, clock) as (store, app):
            await store.write(batch(of_service("web", *spans)))
            assert (await _get(app, "findings"))["findings"] == []
            clock.advance(30)
            [finding] = (await _get(app, "findings"))["findings"]
            assert finding["kind"] == "incomplete_trace"

    asyncio.run(run())


def test_reused_regression_has_current_counts(tmp_path):
    def requests(version, numbers, duration_ms):
        spans = (
            span(
                n,
                1,
                "GET /",
                start_ms=n * 1000,
                duration_ms=duration_ms,
                kind=SpanKind.SERVER,
            )
            for n in numbers
        )
        return of_service("web", *spans, resource=(("service.version", version),))

    async def run():
        async with _stack(tmp_path, FakeClock()) as (store, app):

            async def counts(start_ms=0):
                [finding] = (await _get(app, "findings", start_ms))["findings"]
                return finding["affected"], finding["analysed"]

            await store.write(
                batch(
                    requests("1", range(1, 21), 10), requests("2", range(21, 41), 200)
                )
            )
            assert await counts() == (20, 40)
            await store.write(batch(requests("2", [41], 200)))
            assert await counts(start_ms=2_500) == (21, 39)

    asyncio.run(run())


def _requests(numbers, duration_ms, **attributes):
    fields = {"kind": SpanKind.SERVER, "attributes": tuple(attributes.items())}
    spans = (
        span(n, 1, "GET /", start_ms=n * 500, duration_ms=duration_ms, **fields)
        for n in numbers
    )
    return batch(of_service("web", *spans))


def _responses(path, *steps):
    """Seal each batch of `steps` and request each (start, end), in seconds, in order."""

    async def run():
        bodies = []
        async with async_temporary_store() as store:
            app = _app(store, FakeClock())
            for step in steps:
                if isinstance(step, TraceBatch):
                    await store.write(step)
                    await store._spans.flush()
                else:
                    end_ns = T0_NS + step[1] * 1000 * MS_NS
                    bodies.append(await _get(app, path, step[0] * 1000, end=end_ns))
        return bodies

    return asyncio.run(run())


def test_trace_counts_in_each_range_that_has_one_of_its_failed_spans():
    attempts = (span(1, n, "pay", start_ms=n * 10_000, error=True) for n in (1, 2, 4))
    ranges = (5, 15), (15, 25), (25, 35), (35, 45)

    bodies = _responses("errors", batch(of_service("web", *attempts)), *ranges)

    assert list(map(_counts, bodies)) == [[("web", 1)], [("web", 1)], [], [("web", 1)]]


def test_complete_result_of_a_large_range_includes_the_newest_span():
    many = (span(n, 1, "order", start_ms=n, error=True) for n in range(2, 202))

    bodies = _responses(
        "errors", batch(of_service("web", *many)), (0, 60), _callers([1]), (0, 60)
    )

    assert list(map(_counts, bodies)) == [[("web", 200)], [("web", 201)]]


def test_range_without_slow_requests_does_not_hide_those_of_the_next():
    _, body = _responses(
        "findings",
        _requests([*range(1, 40), *range(41, 80, 2)], 10, tenant="a"),
        _requests(range(40, 80, 2), 200, tenant="b"),
        (0, 20),
        (20, 40),
    )

    assert [finding["subject"] for finding in body["findings"]] == ["tenant = b"]


def test_operation_is_sampled_again_only_if_its_distribution_changes(monkeypatch):
    compared = Mock(wraps=latency_findings.has_suspects)
    monkeypatch.setattr(latency_findings, "has_suspects", compared)

    def requests(first, **slow):
        fast = _requests(range(first, first + 40), 10)
        return fast, _requests(range(first + 40, first + 60), 200, **slow), (0, 600)

    tenant = _requests(range(200, 400), 200, tenant="b")
    bodies = _responses("findings", *requests(1), *requests(61), tenant, (0, 600))

    assert [len(body["findings"]) for body in bodies] == [0, 0, 1]
    assert compared.call_count == 2


def test_long_tail_is_not_sampled_as_a_slow_mode(monkeypatch):
    monkeypatch.delattr(latency_findings, "has_suspects")
    tail = _requests(range(71, 97), 50), _requests(range(97, 101), 120)

    [body] = _responses("findings", _requests(range(1, 71), 10), *tail, (0, 60))

    assert body["findings"] == []


def test_requests_without_the_attribute_are_the_others():
    fast, slow = _requests(range(1, 21), 10), _requests(range(21, 31), 200, tenant="b")

    [body] = _responses("findings", fast, slow, (0, 60))

    assert [(f["affected"], f["analysed"]) for f in body["findings"]] == [(10, 30)]


def test_timeout_is_reported_and_not_cached_as_no_finding(tmp_path, monkeypatch):

    async def run():
        async with _stack(tmp_path, FakeClock()) as (store, app):
            await store.write(_requests(range(1, 21), 10, tenant="a"))
            await store.write(_requests(range(21, 41), 200, tenant="b"))
            with monkeypatch.context() as patch:
                patch.setattr(analysis, "DEFAULT_TIMEOUT_S", -1)
                body = await _get(PartialResults(app, dict), "findings")
            assert len((await _get(app, "findings"))["findings"]) == 1
            assert (body["findings"], body["partial"]) == ([], True)

    asyncio.run(run())


def test_address_that_was_unknown_at_startup_is_resolved_later():
    def call(number, **fields):
        url = (("url.full", "http://10.0.0.1:80/pay"),)
        fields |= {"kind": SpanKind.CLIENT, "attributes": url}
        return of_service(
            "web", span(number, 1, "GET", start_ms=number * 1000, **fields)
        )

    served = span(50, 2, "GET /pay", parent=1, start_ms=50_000, kind=SpanKind.SERVER)
    recovery_and_crash = call(50), of_service("bank", served), call(99, error=True)

    _, body = _responses(
        "errors",
        batch(call(1, error=True)),
        (0, 100),
        batch(*recovery_and_crash),
        (0, 100),
    )

    assert ("bank", ANY) in _counts(body)


def test_address_is_resolved_from_an_earlier_diagnosed_trace_without_a_query(
    monkeypatch,
):
    monkeypatch.delattr(SqlReader, "find_spans")
    url = (("url.full", "http://10.0.0.1:80/pay"),)
    fields = {"kind": SpanKind.CLIENT, "attributes": url, "error": True}
    calls = [span(n, 1, "GET", start_ms=n * 15_000, **fields) for n in (1, 2, 3)]
    served = {"parent": 1, "kind": SpanKind.SERVER, "error": True}
    spans = batch(
        of_service("web", *calls),
        of_service("bank", span(1, 2, "pay", start_ms=15_000, **served)),
        # It took over the address after the unanswered call.
        of_service("shop", span(3, 2, "pay", start_ms=45_000, **served)),
    )

    [body] = _responses("errors", spans, (0, 60))

    assert "No response from bank to web" in [g["title"] for g in body["groups"]]


def test_late_logged_exception_changes_a_cached_diagnosis_at_once(tmp_path):
    exception = [{"key": "exception.message", "value": {"string_value": "no stock"}}]
    ids = {"trace_id": trace_id(1), "span_id": span_id(1)}
    record = text_record("failed", T0_NS, attributes=exception, **ids)

    async def run():
        async with _stack(tmp_path, FakeClock()) as (store, app):
            await store.write(_callers([1]))
            await _get(app, "errors")
            await store.logs.write_protobuf(log_request(record, service="web"))
            [group] = (await _get(app, "errors"))["groups"]
            assert group["message"] == "no stock"

    asyncio.run(run())


def test_diagnosis_that_races_with_a_deletion_is_not_reused(tmp_path, monkeypatch):
    diagnose = ErrorDiagnoser.diagnose_loaded
    exception = [{"key": "exception.message", "value": {"string_value": "alice"}}]
    ids = {"trace_id": trace_id(1), "span_id": span_id(1)}
    record = text_record("failed", T0_NS, attributes=exception, **ids)

    async def run():
        async with _stack(tmp_path, FakeClock()) as (store, app):

            async def diagnose_then_delete(diagnoser, trace, **options):
                cause = await diagnose(diagnoser, trace, **options)
                keys = (await store.eraser.find_logs(LogQuery(), 9)).counts
                await _erase(store, Deletion(logs=KeySet(keys)))
                store.reader.invalidate()
                return cause

            await store.write(_callers([1]))
            await store.logs.write_protobuf(log_request(record, service="web"))
            with monkeypatch.context() as patch:
                patch.setattr(ErrorDiagnoser, "diagnose_loaded", diagnose_then_delete)
                assert "alice" in str(await _get(app, "errors"))
            assert "alice" not in str(await _get(app, "errors"))

    asyncio.run(run())


def test_count_is_not_exact_if_its_shape_has_undiagnosed_traces(monkeypatch):
    monkeypatch.setattr(error_search, "MAX_EXACT_TRACES", 0)
    # The failed spans are alike, but the calls reached different services.
    fields = {"kind": SpanKind.CLIENT, "attributes": (("http.status_code", 404),)}
    calls = [span(n, 1, "GET", start_ms=n, error=True, **fields) for n in range(1, 7)]
    served = [span(n, 2, "GET /", parent=1, start_ms=n) for n in range(1, 7)]
    spans = batch(
        of_service("web", *calls),
        of_service("bank", *served[:2]),
        of_service("shop", *served[2:]),
    )

    [body] = _responses("errors", spans, (0, 60))

    assert {(g["service"], g["precision"]) for g in body["groups"]} == {
        ("bank", "estimated"),
        ("shop", "estimated"),
    }


def test_warm_store_agrees_with_a_newly_opened_copy(tmp_path):
    async def run():
        clock = FakeClock()
        async with _stack(tmp_path / "warm", clock) as (store, app):

            async def compare(name):
                copy = shutil.copytree(tmp_path / "warm", tmp_path / name)
                async with _stack(copy, clock) as (_, cold):
                    for path in ("errors", "findings"):
                        assert await _get(app, path) == await _get(cold, path)

            for spans in (
                _callers(range(41, 51)),
                _requests(range(1, 21), 10, tenant="a"),
                _requests(range(21, 41), 200, tenant="b"),
            ):
                await store.write(spans)
                await store._spans.flush()
            await _get(app, "errors")
            await _get(app, "findings")
            await store.write(_callees(range(45, 51)))
            await compare("late")
            await store.tidy()
            await _erase(store, Deletion(KeySet(map(trace_id, (40, 50)))))
            await compare("erased")

    asyncio.run(run())


def test_preview_of_a_small_range_defers_the_investigation(tmp_path):
    async def run():
        async with _stack(tmp_path, FakeClock()) as (store, app):
            await store.write(_requests(range(1, 21), 10, tenant="a"))
            await store.write(_requests(range(21, 41), 200, tenant="b"))
            return [
                await _get(app, "findings", preview="true", wait=wait)
                for wait in ("false", "true", "false")
            ]

    results = [(body["preview"], len(body["findings"])) for body in asyncio.run(run())]

    assert results == [(True, 0), (False, 1), (False, 1)]
