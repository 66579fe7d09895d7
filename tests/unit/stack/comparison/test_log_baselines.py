"""A cached baseline of log records gives the same comparison as a new one."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from kit.stack.incidents import erase, watched
from kit.stack.reasons import FAULT, logged, slowdown
from kit.stack.spans import T0_NS
from kit.stack.temp_store import async_temporary_store
from zerostate.stack.comparison import evidence
from zerostate.stack.comparison.log_changes import (
    Baselines,
    Periods,
    Scope,
    log_changes,
)


def _period(*times_s):
    return tuple(T0_NS + each * 10**9 for each in times_s)


_PERIODS = Periods(_period(0, 100), _period(100, 200))
_SCOPE = Scope.of_places(["a"])


def _warnings(*times_s):
    return logged("disk is full", times_s, resource={"host.name": "a"})


def test_unchanged_baseline_is_not_read_again():
    async def run():
        async with async_temporary_store() as store:
            await store.logs.write_protobuf(_warnings(10, 50, 110))
            logs, cache = AsyncMock(wraps=store.logs), Baselines(10**6)
            first = await log_changes(store.logs, _SCOPE, _PERIODS, cache)

            assert await log_changes(logs, _SCOPE, _PERIODS, cache) == first
            starts_ns = {each.args[0].start_ns for each in logs.find.call_args_list}
            assert starts_ns == {_PERIODS.during[0]}

    asyncio.run(run())


@pytest.mark.parametrize(
    ("scope", "excluded", "added_s"),
    [
        (_SCOPE, [], 20),
        (_SCOPE, [_period(40, 60)], 300),
        (Scope.of_places(["b"]), [], 300),
    ],
    ids=["late record", "earlier incident", "other host"],
)
def test_different_baseline_is_read_again(scope, excluded, added_s):
    periods, cache = _PERIODS._replace(excluded=excluded), Baselines(10**6)

    async def run():
        async with async_temporary_store() as store:
            await store.logs.write_protobuf(_warnings(10, 50, 110))
            first = await log_changes(store.logs, _SCOPE, _PERIODS, cache)
            await store.logs.write_protobuf(_warnings(added_s))

            second = await log_changes(store.logs, scope, periods, cache)
            assert first != second == await log_changes(store.logs, scope, periods)

    asyncio.run(run())


def test_deletion_empties_the_cache(monkeypatch):
    cache = Baselines(10**6)
    monkeypatch.setattr(evidence, "Baselines", lambda _max_bytes: cache)
    trace_id = b"a" * 16

    async def run():
        async with watched(slowdown().batch()) as stack:
            logs = stack.store.logs
            await logs.write_protobuf(logged("disk is full", FAULT))
            await logs.write_protobuf(logged("secret", [50], traces={50: trace_id}))
            await stack.body(1_000)
            assert "secret" in repr(cache._entries)

            await erase(stack, [trace_id])
            await stack.analyses.scheduler.erase_deleted()
            assert "secret" not in repr(cache._entries)

    asyncio.run(run())
