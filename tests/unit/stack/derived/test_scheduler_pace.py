"""A slow consumer does not delay incidents, and a slow round counts as an overload."""

import asyncio
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from zerostate.stack.derived import scheduler
from zerostate.stack.derived.consumer import Health
from zerostate.stack.derived.scheduler import INTERVAL_S, Scheduler


def _consumer(advance=None):
    return Mock(
        advance=AsyncMock(side_effect=advance),
        health=Health(success_s=0),
        backlog=0,
        cursor=0,
        owes_upkeep=False,
    )


def _data(*, is_busy=True, version=1):
    return Mock(
        is_busy=lambda: is_busy,
        feed=AsyncMock(version=version),
        listeners=[asyncio.Event()],
        reporting_damage=nullcontext,
    )


@pytest.mark.parametrize("is_urgent", [True, False])
@pytest.mark.parametrize("is_due", [True, False])
def test_first_consumer_advances_during_a_slow_one_when_due(
    monkeypatch, is_urgent, is_due
):
    async def take_many_turns():
        for _ in range(30):
            await asyncio.sleep(0)

    monkeypatch.setattr(scheduler, "INTERVAL_S", 0 if is_due else 3_600)
    first, slow = _consumer(), _consumer(take_many_turns)
    urgent, deferred = ([first, slow], []) if is_urgent else ([first], [slow])

    asyncio.run(Scheduler(_data(), urgent=urgent, deferred=deferred).advance())

    assert (first.advance.await_count > 1, slow.advance.await_count) == (is_due, 1)


@pytest.mark.parametrize("is_busy", [True, False])
def test_notifications_wait_for_all_urgent_consumers_unless_busy(is_busy):
    data, woken = _data(is_busy=is_busy), []
    later = _consumer(lambda: woken.append(data.listeners[0].is_set()))

    pace = Scheduler(data, urgent=[_consumer(), later], deferred=[later])
    asyncio.run(pace.advance())

    assert woken == [is_busy, True]


@pytest.mark.parametrize(
    ("round_s", "version", "is_lagging"),
    [(INTERVAL_S, 1, False), (2 * INTERVAL_S, 1, True), (2 * INTERVAL_S, None, False)],
    ids=["on time", "overdue", "shared database"],
)
def test_overdue_round_is_lagging(monkeypatch, round_s, version, is_lagging):
    def take_time():
        monotonic.return_value += round_s
        results.append(pace.is_lagging())

    monotonic, results = Mock(return_value=0), []
    monkeypatch.setattr(scheduler, "monotonic", monotonic)
    pace = Scheduler(_data(version=version), urgent=[_consumer(take_time)], deferred=[])

    asyncio.run(pace._run_due())

    assert results == [is_lagging]
