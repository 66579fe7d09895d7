"""Error groups ask the store only for the failures that the read for incidents has left open."""

from contextlib import closing
from dataclasses import replace

import pytest

from kit.stack.incidents import Clock, analyses_of
from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS, batch, of_service
from zerostate.stack.otlp import SpanKind, Status
from zerostate.stack.selection.window import Window
from zerostate.stack.store import DurableStore
from zerostate.stack.store.capabilities import window_sample
from zerostate.stack.store.queries.span_samples import SqlSamples
from zerostate.trace_analysis.reading.signs import Sign

_SLOT_S = 600 - T0_NS // 10**9 % 600
"""The start of a slot, from which the times of these tests count."""

_OPERATION = {"kind": SpanKind.INTERNAL, "facts": {"graphql.operation.type": "query"}}


def _succeed(spans, at_s):
    spans.add("web GET /", at_s, facts=http(200))


def _mark(spans, at_s):
    spans.add("web GET /", at_s, error="no row")


def _imply(spans, at_s):
    spans.add("web GET /", at_s, facts=http(500))


def _operation(spans, at_s, time_s):
    server = spans.add("web GET /", at_s, 2, facts=http(200))
    spans.add("web query Cart", at_s, time_s, parent=server, **_OPERATION)


def _abandon(spans, at_s):
    _operation(spans, at_s, 5)


def _succeed_slowly(spans, at_s):
    _operation(spans, at_s, 1.9)


_FAILURES = {
    Sign.ERROR_STATUS: _mark,
    Sign.IMPLIED_FAILURE: _imply,
    Sign.LONG_OPERATION: _abandon,
}


class _Stack:
    def __init__(self, store, directory):
        self.store, self.spans = store, Recording()
        self.analyses = analyses_of(store, Clock(_SLOT_S + 590), directory)
        self.analyses.data.is_scheduled = True
        self.searches = []

    async def write(self, add, *times_s):
        for at_s in times_s:
            add(self.spans, _SLOT_S + at_s)
        await self.store.write(self.spans.batch())
        self.spans._groups.clear()

    async def round(self):
        """Return the sign and the first minute of each search in a round."""
        self.searches.clear()
        await self.analyses.scheduler.advance()
        return self.searches.copy()

    async def counts(self, *, waits=False):
        window = await Window.load(self.store.reader, (T0_NS, T0_NS + 3_600 * 10**9))
        body = (await self.analyses.errors.groups(window, waits=waits)).body
        assert body["complete"]
        return sorted(each["count"] for each in body["groups"])


@pytest.fixture
def with_stack(with_store, monkeypatch, tmp_path_factory):
    original = SqlSamples.failed_traces

    async def run(store, scenario):
        stack = _Stack(store, tmp_path_factory.mktemp("derived"))

        def spy(samples, sign, starts_ns, *limits):
            minute = ((starts_ns.start - T0_NS) // 10**9 - _SLOT_S) // 60
            stack.searches.append((sign, minute))
            return original(samples, sign, starts_ns, *limits)

        monkeypatch.setattr(SqlSamples, "failed_traces", spy)
        with closing(stack.analyses.data):
            await scenario(stack)

    return lambda scenario: with_store(lambda store: run(store, scenario))


def test_healthy_rounds_run_no_search(with_stack):
    async def scenario(stack):
        for at_s in (60, 80, 200):
            await stack.write(_succeed, at_s)
            await stack.write(_succeed_slowly, at_s + 1)
            assert await stack.round() == []
        assert await stack.counts() == []

    with_stack(scenario)


@pytest.mark.parametrize("sign", _FAILURES)
def test_failure_is_searched_by_its_sign_from_its_minute(with_stack, sign):
    async def scenario(stack):
        await stack.write(_succeed, 10, 70, 250)
        await stack.write(_FAILURES[sign], 250)
        assert await stack.round() == [(sign, 4)]
        await stack.write(_FAILURES[sign], 75)
        assert await stack.round() == [(sign, 1)]
        assert await stack.counts() == [2]

    with_stack(scenario)


def test_sampled_minute_yields_every_failure(with_stack, monkeypatch):
    monkeypatch.setattr(window_sample, "STEP_SPANS", 50)

    async def scenario(stack):
        await stack.write(_succeed, *(60 + n / 100 for n in range(500)))
        await stack.write(_succeed_slowly, 61, 62)
        for count, add in enumerate(_FAILURES.values(), 7):
            await stack.write(add, *(61 + n / 10 for n in range(count)))
        assert await stack.round() == [(sign, 1) for sign in _FAILURES]
        assert await stack.counts() == [7, 8, 9]

    with_stack(scenario)


def test_healthy_sampled_minute_is_searched_once(with_stack, monkeypatch):
    monkeypatch.setattr(window_sample, "STEP_SPANS", 50)

    async def scenario(stack):
        for minute in (1, 4):
            await stack.write(_succeed, *(60 * minute + n / 100 for n in range(100)))
            assert await stack.round() == [(sign, minute) for sign in _FAILURES]

    with_stack(scenario)


def test_only_a_read_that_waits_searches_ahead_of_the_evaluator(with_stack):
    async def scenario(stack):
        await stack.write(_succeed, 60)
        await stack.round()
        await stack.write(_imply, 61)
        await stack.analyses.errors.history.advance()
        assert stack.searches == []
        assert await stack.counts(waits=True) == [1]

    with_stack(scenario)


async def _write_apart(stack, spans):
    """Write each span to its own segment, with a round after each."""
    for each in spans:
        await stack.store.write(batch(of_service("web", each)))
        if isinstance(stack.store, DurableStore):
            await stack.store._spans.flush()
        await stack.round()


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("has_finished", [False, True])
def test_copy_without_the_error_hides_no_failure(with_stack, has_finished, order):
    failed = Recording().add("web GET /", _SLOT_S + 30, 2, error="no row")
    end_ns = failed.end_ns if has_finished else failed.start_ns
    copy = replace(failed, end_ns=end_ns, status=Status())

    async def scenario(stack):
        await _write_apart(stack, [copy, failed][::order])
        assert await stack.counts() == [1]

    with_stack(scenario)


def test_late_request_of_an_earlier_minute_abandons_its_operation(with_stack):
    spans = Recording()
    server = spans.add("web GET /", _SLOT_S + 59.9, 2, facts=http(200))
    operation = spans.add(
        "web query Cart", _SLOT_S + 60.1, 5, parent=server, **_OPERATION
    )

    async def scenario(stack):
        await _write_apart(stack, [operation, server])
        assert await stack.counts() == [1]

    with_stack(scenario)


def test_round_after_a_rebuild_keeps_the_groups(with_stack):
    async def scenario(stack):
        analyses = stack.analyses
        await stack.write(_mark, 30)
        await stack.round()
        await analyses.data.feed.rebuild(analyses.evaluator._rebuild)
        await analyses.errors.history.advance()
        slots = analyses.errors.history.table.slots().values()
        assert [each.is_expired for each in slots] == [False]
        assert await stack.counts() == [1]

    with_stack(scenario)
