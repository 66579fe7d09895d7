"""Error groups keep the failures that the read for incidents has not shown."""

from contextlib import closing

import pytest

from kit.stack.incidents import Clock, analyses_of
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from kit.stack.stores import with_store
from zerostate.errors import StoreUnavailableError
from zerostate.stack.derived import span_reader
from zerostate.stack.selection.window import Window

_SLOT_S = 600 - T0_NS // 10**9 % 600
"""The start of a slot, from which the times of these tests count."""


class _Stack:
    def __init__(self, store):
        self.store, self.spans = store, Recording()
        self.analyses = analyses_of(store, Clock(_SLOT_S + 590))
        self.analyses.data.is_scheduled = True

    async def fail(self, *times_s):
        for at_s in times_s:
            self.spans.add("web GET /", _SLOT_S + at_s, error="no row")
        await self.store.write(self.spans.batch())
        self.spans._groups.clear()

    async def counts(self):
        window = await Window.load(self.store.reader, (T0_NS, T0_NS + 3_600 * 10**9))
        body = (await self.analyses.errors.groups(window, waits=False)).body
        return [each["count"] for each in body["groups"]]


@pytest.fixture
def with_stack(tmp_path):
    async def run(store, scenario):
        stack = _Stack(store)
        with closing(stack.analyses.data):
            await scenario(stack)

    return lambda scenario: with_store(tmp_path, lambda store: run(store, scenario))


def test_later_round_keeps_the_failures_of_every_earlier_minute(with_stack):
    async def scenario(stack):
        await stack.fail(70, 250)
        await stack.analyses.scheduler.advance()
        await stack.fail(490)
        await stack.analyses.scheduler.advance()
        assert await stack.counts() == [3]

    with_stack(scenario)


def test_minute_that_cannot_be_counted_is_searched(with_stack, monkeypatch):
    async def count_window(*_):
        raise ValueError("a bug")

    monkeypatch.setattr(span_reader, "count_window", count_window)

    async def scenario(stack):
        await stack.fail(70)
        await stack.analyses.scheduler.advance()
        assert await stack.counts() == [1]

    with_stack(scenario)


def test_rounds_find_new_failures_while_the_evaluator_fails(with_stack, monkeypatch):
    async def evaluate(_now_s):
        raise StoreUnavailableError("no incidents")

    async def scenario(stack):
        await stack.fail(70)
        await stack.analyses.scheduler.advance()
        monkeypatch.setattr(stack.analyses.evaluator, "_evaluate", evaluate)
        await stack.fail(250)
        with pytest.raises(StoreUnavailableError, match="no incidents"):
            await stack.analyses.scheduler.advance()
        await stack.analyses.errors.history.advance()
        assert await stack.counts() == [2]

    with_stack(scenario)
