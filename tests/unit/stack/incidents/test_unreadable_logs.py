"""Tests that failing log queries neither stop the evaluation nor go unreported."""

import asyncio
from math import inf

import pytest

from kit.stack.incidents import Clock, by_start, causes, stored, watched
from kit.stack.logs import log_request, text_record
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.errors import QueryDeadlineError, StoreUnavailableError
from zerostate.stack.app.incident_health import health_warnings
from zerostate.stack.derived import optional_logs
from zerostate.stack.store import LogPage, LogQuery
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.context.result_memory import ResultTooLargeError

QUERIES = "find", "volume", "services", "exception_shapes", "traces_with_exceptions"


def _spans():
    spans = Recording()
    for at in range(0, 900, 2):
        spans.add("web GET", at, error="refused" if 400 <= at < 460 else None)
        spans.add("mail GET", at)
    return spans.batch()


def _logs():
    line = '{"level": "error", "msg": "cannot send"}'
    records = (text_record(line, T0_NS + at * 10**9) for at in range(600, 720))
    return log_request(*records, service="mail")


@pytest.mark.parametrize("failing", [QUERIES, ("find",)], ids=["all", "find"])
@pytest.mark.parametrize(
    "error", [StoreUnavailableError, QueryDeadlineError, ResultTooLargeError]
)
def test_incidents_are_found_from_spans_until_logs_are_readable(
    monkeypatch, error, failing
):
    async def fail(*_):
        raise error("out of memory")

    async def run():
        async with watched(_spans()) as stack:
            await stack.store.logs.write_protobuf(_logs())
            with monkeypatch.context() as patch:
                for name in failing:
                    patch.setattr(stack.store.logs, name, fail)
                during = await stack.body(900)
                assert await stack.analyses.errors.history.catch_up(inf)
                warnings = health_warnings(stack.listing.evaluator)
            return during, warnings, await stack.body(1_210)

    during, warnings, later = asyncio.run(run())

    assert [causes(each)[0] for each in by_start(during)] == ["web"]
    assert not during["complete"]
    assert "Log records cannot be read (out of memory)" in during["notice"]
    assert "log records cannot be read" in warnings["incidents"]
    assert [causes(each)[0] for each in by_start(later)][:2] == ["web", "mail"]
    assert later["complete"]


def test_deletion_waits_for_readable_logs_without_stopping_the_evaluation(monkeypatch):
    async def fail(*_):
        raise StoreUnavailableError("out of memory")

    async def run():
        async with watched(_spans()) as stack:
            evaluator, store = stack.listing.evaluator, stack.store
            await store.logs.write_protobuf(_logs())
            await stack.body(900)
            assert b"cannot send" in stored(stack)
            evaluator.data.feed.is_deleting = lambda: True
            matches = await store.eraser.find_logs(LogQuery(), 1_000)
            deletion = Deletion(logs=KeySet(matches.counts))
            await store.eraser.locate(deletion)
            await store.eraser.erase(deletion)
            with monkeypatch.context() as patch:
                patch.setattr(store.logs, "volume", fail)
                assert await evaluator.catch_up(inf)
                with pytest.raises(StoreUnavailableError, match="out of memory"):
                    await evaluator.erase_deleted()
                assert await evaluator.catch_up(inf)
            await evaluator.erase_deleted()
            assert b"cannot send" not in stored(stack)

    asyncio.run(run())


def test_slow_failure_pauses_queries_for_as_long_as_it_took(monkeypatch):
    now_s, starts_s = 0, []
    monkeypatch.setattr(optional_logs, "monotonic", lambda: now_s)

    class Slow:
        async def find(self, _query):
            nonlocal now_s
            starts_s.append(now_s)
            now_s += 30
            raise QueryDeadlineError("query timed out")

    logs = optional_logs.OptionalLogs(Slow(), Clock())
    for at_s in (0, 59, 60):
        now_s = at_s
        assert asyncio.run(logs.find(LogQuery())).is_partial

    assert starts_s == [0, 60]


def test_partial_page_is_reported_as_a_timeout():
    class Partial:
        async def find(self, _query):
            return LogPage((), is_partial=True)

    logs = optional_logs.OptionalLogs(Partial(), Clock())
    asyncio.run(logs.find(LogQuery()))

    assert logs.problem == "a query timed out"
