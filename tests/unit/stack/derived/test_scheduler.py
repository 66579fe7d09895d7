"""Tests of when the background task evaluates, with a timer that the test controls."""

import asyncio
from contextlib import asynccontextmanager
from itertools import count
from types import SimpleNamespace

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.incidents import watched
from kit.stack.recording import Recording, gauge
from zerostate.errors import StoreUnavailableError
from zerostate.stack.api.routes import query_routes
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.derived import scheduler, span_reader
from zerostate.stack.derived.scheduler import INTERVAL_S, POLL_INTERVAL_S, Scheduler
from zerostate.stack.incidents import explanations, summariser
from zerostate.stack.selection.window import Window
from zerostate.stack.server import periodic
from zerostate.trace_analysis.incidents.detector import replay


class _Timer:
    """The evaluator's monotonic clock. A sleep lasts until the test calls `wake`."""

    def __init__(self):
        self.now_s = 0
        self.sleeps_s, self._wakes = asyncio.Queue(), asyncio.Queue()

    async def sleep(self, length_s):
        self.sleeps_s.put_nowait(length_s)
        await self._wakes.get()

    async def wake(self, now_s):
        """End the current sleep at a time, and return the length of the next one."""
        self.now_s = now_s
        self._wakes.put_nowait(None)
        return await self.sleeps_s.get()


@pytest.fixture
def timer(monkeypatch):
    timer = _Timer()
    # The store's tasks must keep the real function.
    own = SimpleNamespace(**vars(asyncio) | {"sleep": timer.sleep})
    monkeypatch.setattr(periodic, "asyncio", own)
    monkeypatch.setattr(scheduler, "monotonic", lambda: timer.now_s)
    return timer


def _outage():
    spans = Recording().serve("web GET", range(0, 100, 2))
    return spans.serve("web GET", range(100, 180, 2), error="KeyError")


@asynccontextmanager
async def _running(*batches):
    """Yield a `Watched`, its evaluator, and the task that runs it."""
    async with watched(*batches) as stack:
        stack.clock.now_s = 200
        task = asyncio.create_task(stack.analyses.scheduler.run())
        try:
            yield stack, stack.listing.evaluator, task
        finally:
            task.cancel()
            await asyncio.wait([task])


def test_round_starts_after_new_data_or_the_interval(timer):
    async def run():
        async with _running() as (stack, running, _):
            has_results = running.data.subscribe()
            assert await timer.sleeps_s.get() == POLL_INTERVAL_S
            has_results.clear()
            await timer.wake(1)
            assert (running.health.rounds, has_results.is_set()) == (1, False)
            await stack.store.write(_outage().batch())
            await timer.wake(2)
            assert (len(running.results.incidents), has_results.is_set()) == (1, True)
            await timer.wake(1 + INTERVAL_S)
            assert running.health.rounds == 2
            await timer.wake(2 + INTERVAL_S)
            assert running.health.rounds == 3

    asyncio.run(run())


def test_expensive_rounds_do_not_start_early(timer, monkeypatch):
    async def expensive(_):
        starts_s.append(timer.now_s)
        timer.now_s += 2

    starts_s = []
    monkeypatch.setattr(Scheduler, "advance", expensive)

    async def run():
        async with _running() as (stack, _, _):
            await timer.sleeps_s.get()
            while timer.now_s < 3 * INTERVAL_S:
                stack.store.journal.note_write()
                await timer.wake(timer.now_s + 1)

    asyncio.run(run())

    assert starts_s == [0, 3, 3 + INTERVAL_S, 3 + 2 * INTERVAL_S]


def test_failure_of_error_groups_does_not_hold_up_other_results():
    async def fail():
        raise StoreUnavailableError("the query failed")

    async def run():
        async with watched(_outage().batch()) as stack:
            stack.clock.now_s, evaluator = 400, stack.listing.evaluator
            has_results = evaluator.data.subscribe()
            has_results.clear()
            stack.analyses.errors.history._run_round = fail
            with pytest.raises(StoreUnavailableError):
                await stack.analyses.scheduler.advance()
            assert not stack.analyses.statements.is_behind
            assert has_results.is_set()

    asyncio.run(run())


@pytest.mark.parametrize(("at_s", "is_complete"), [(10, False), (190, True)])
def test_stored_errors_are_incomplete_after_an_import(timer, at_s, is_complete):
    async def run():
        async with _running() as (stack, _, _):
            await timer.sleeps_s.get()
            failed = Recording().serve("web GET", [at_s], error="KeyError")
            await stack.store.write(failed.batch())
            errors = stack.analyses.errors
            window = await Window.load(stack.store.reader, (0, stack.clock.wall_ns()))
            return [
                (await errors.groups(window, waits=waits)).body["complete"]
                for waits in (False, True, False)
            ]

    assert asyncio.run(run()) == [is_complete, True, True]


def test_only_a_request_that_waits_starts_a_round(timer):
    async def run():
        async with _running() as (stack, running, _):
            routes = query_routes(
                stack.store.reader,
                stack.clock,
                analyses=stack.analyses,
            )
            transport = httpx.ASGITransport(Starlette(routes=routes))
            client = httpx.AsyncClient(transport=transport, base_url="http://s/api/zs")

            async def views(**params):
                incidents, errors, state = [
                    (await client.get(name, params=params)).json()
                    for name in ("incidents", "errors", "evaluation")
                ]
                counts = len(incidents["incidents"]), len(errors["groups"])
                return *counts, state["current"], state["ageSeconds"]

            await timer.sleeps_s.get()
            await stack.store.write(_outage().batch())
            stack.clock.now_s += 7
            assert await views(wait="false") == (0, 0, False, 7)
            errors = await client.get("errors", params={"wait": "false"})
            assert errors.json()["lagging"]
            assert running.health.rounds == 1
            assert await views() == await views(wait="false") == (1, 1, True, 0)

    asyncio.run(run())


def test_backlog_is_evaluated_without_a_pause(timer, monkeypatch):
    read = span_reader.SpanReader.read

    async def slow(reader, *arguments):
        elapsed_s.append(3_600)
        return await read(reader, *arguments)

    elapsed_s = []
    monkeypatch.setattr(span_reader.SpanReader, "read", slow)
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 1)
    monkeypatch.setattr(summariser, "monotonic", lambda: sum(elapsed_s))
    monkeypatch.setattr(summariser, "LIVE_S", 0)

    async def run():
        async with _running(_outage().batch()) as (_, running, _):
            sleep_s = await timer.sleeps_s.get()
            while running.health.backlog_spans:
                assert sleep_s == 0
                sleep_s = await timer.wake(0)
            assert running.health.rounds >= 3
            assert len(running.results.incidents) == 1

    asyncio.run(run())


def test_backlog_shrinks_while_new_spans_take_an_entire_slice(monkeypatch):
    read, reads = span_reader.SpanReader.read, []

    async def slow(*arguments):
        reads.append(summariser.SLICE_S)
        return await read(*arguments)

    monkeypatch.setattr(span_reader.SpanReader, "read", slow)
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 1)
    monkeypatch.setattr(summariser, "monotonic", lambda: sum(reads))
    spans = Recording().serve("web GET", range(0, 800, 2))

    async def run():
        async with watched(spans.batch(0, 600)) as stack:
            running = stack.listing.evaluator
            for now_s in range(610, 801, 10):
                await stack.store.write(spans.batch(now_s - 10, now_s))
                stack.clock.now_s = now_s
                await running._current_round()
            assert (running.health.backlog_spans, running.health.problem) == (0, "")

    asyncio.run(run())


def test_backlog_is_not_replayed_once_for_each_slice(monkeypatch):
    read, advance, slices, replayed_s = (
        span_reader.SpanReader.read,
        replay.advance,
        [],
        [],
    )

    async def slow(*arguments):
        slices.append(3_600)
        return await read(*arguments)

    def counted(changes, period):
        if period.step_s == 10:
            replayed_s.append(period.until_s - period.since_s)
        return advance(changes, period)

    monkeypatch.setattr(span_reader.SpanReader, "read", slow)
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 1)
    monkeypatch.setattr(summariser, "monotonic", lambda: sum(slices))
    monkeypatch.setattr(replay, "advance", counted)
    spans = Recording().serve("web GET", range(0, 600, 5))
    spans.serve("web GET", range(600, 3_600, 5), error="KeyError")

    [incident] = spans.incidents(3_600)

    assert (len(slices) >= 60, incident["failedRequests"]) == (True, 600)
    assert sum(replayed_s) < 5 * 3_600


def test_backlog_is_not_taken_for_a_silence(monkeypatch):
    read, counts = span_reader.SpanReader.read, []
    spans = Recording().serve("web GET", range(0, 1_200, 2))

    async def run():
        async with watched(spans.batch(0, 600)) as stack:

            async def slow(*arguments):
                counts.append(len(stack.listing.evaluator.results.incidents))
                return await read(*arguments)

            await stack.body(600)
            await stack.store.write(spans.batch(600, 1_200))
            await stack.store.metrics.write_protobuf(gauge(range(0, 1_200, 10)))
            monkeypatch.setattr(span_reader.SpanReader, "read", slow)
            monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 1)
            monkeypatch.setattr(summariser, "monotonic", lambda: 3_600 * len(counts))
            assert await stack.incidents(1_200) == []

    asyncio.run(run())

    assert len(counts) >= 10
    assert not any(counts)


def test_past_is_explained_in_slices_and_the_present_at_once(monkeypatch):
    window, rounds = span_reader.SpanReader.window, []
    spans = Recording()
    for at in range(0, 7_200, 2):
        spans.add("web GET", at, error="KeyError" if at % 1_800 >= 1_740 else None)

    async def run():
        async with watched(spans.batch(end_s=7_184)) as stack:

            async def slow(reader, first_s, *arguments):
                rounds.append((stack.listing.evaluator.health.rounds, first_s))
                # The present is explained again only if it has gained spans.
                at = 7_182 + 2 * len(rounds)
                await stack.store.write(spans.batch(at, at + 2))
                return await window(reader, first_s, *arguments)

            monkeypatch.setattr(span_reader.SpanReader, "window", slow)
            monkeypatch.setattr(explanations, "monotonic", lambda: 3_600 * len(rounds))
            return await stack.incidents(7_200)

    assert len(asyncio.run(run())) == 4
    present, *past = sorted({first_s for _, first_s in rounds}, reverse=True)
    assert rounds[:6] == [
        each
        for number, first_s in enumerate(past)
        for each in ((number, present), (number, first_s))
    ]


def test_failed_round_is_repeated_after_the_interval(timer, monkeypatch):
    async def fail(*_):
        raise StoreUnavailableError("the disk is gone")

    async def run():
        with monkeypatch.context() as patch:
            patch.setattr(span_reader.SpanReader, "read", fail)
            async with _running(_outage().batch()) as (_, running, _):
                assert await timer.sleeps_s.get() == INTERVAL_S
                assert running.health.problem == "the disk is gone"
                assert running.health.failures == 1
                patch.undo()
                await timer.wake(INTERVAL_S)
                assert running.health.problem == ""
                assert len(running.results.incidents) == 1

    asyncio.run(run())


def test_cancellation_stops_the_round_in_progress(monkeypatch):
    rounds = asyncio.Queue()

    async def held(*_):
        rounds.put_nowait(asyncio.current_task())
        await asyncio.Event().wait()

    monkeypatch.setattr(span_reader.SpanReader, "read", held)

    async def run():
        async with _running(_outage().batch()) as (_, _, task):
            current = await rounds.get()
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled()
            assert current.cancelling()

    asyncio.run(run())


def test_evidence_that_keeps_timing_out_does_not_hold_up_older_incidents(monkeypatch):
    reads = []
    spans = Recording()
    for at in range(0, 3_600, 2):
        spans.add("web GET", at, error="KeyError" if at >= 300 else None)
        spans.add("shop GET", at, error="KeyError" if 2_400 <= at < 2_460 else None)

    async def time_out(*_):
        reads.append(None)
        raise StoreUnavailableError("timed out")

    async def run():
        async with watched(spans.batch()) as stack:
            stack.clock.now_s = 3_600
            running = stack.listing.evaluator
            for _ in range(3):
                await running._current_round()
            return len(running.results.incidents), running.health.backlog_spans

    monkeypatch.setattr(EvidenceReader, "reasons", time_out)
    monkeypatch.setattr(explanations, "monotonic", lambda: 3_600 * len(reads))

    assert asyncio.run(run()) == (2, 0)


def test_incident_stays_listed_while_its_new_explanation_waits(monkeypatch):
    spans, faults_s = Recording(), (600, 2_400)
    for at in range(0, 3_600, 2):
        spans.add("web GET", at, error="KeyError" if 600 <= at % 1_800 < 660 else None)
    on_time = spans.batch()
    spans.serve("web GET", [at - 99 for at in faults_s])

    async def run():
        async with watched(on_time) as stack:
            await stack.body(3_600)
            await stack.store.write(spans.batch())
            monkeypatch.setattr(explanations, "monotonic", count(step=3_600).__next__)
            running = stack.listing.evaluator
            await running._current_round()
            return len(running.results.incidents), running.health.backlog_spans > 0

    assert asyncio.run(run()) == (len(faults_s), True)


def test_a_round_summarises_one_slice_of_a_backlog(monkeypatch):
    read, reads = span_reader.SpanReader.read, []

    async def slow(*arguments):
        reads.append(summariser.SLICE_S)
        return await read(*arguments)

    monkeypatch.setattr(span_reader.SpanReader, "read", slow)
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 1)
    monkeypatch.setattr(summariser, "monotonic", lambda: sum(reads))

    async def run():
        async with watched(
            Recording().serve("web GET", range(0, 600, 2)).batch()
        ) as stack:
            stack.clock.now_s = 1_000
            await stack.listing.evaluator._current_round()
            assert len(reads) == 1

    asyncio.run(run())


@pytest.mark.parametrize(("at_s", "is_complete"), [(10, False), (190, True)])
def test_incidents_are_incomplete_until_an_import_is_evaluated(
    timer, monkeypatch, at_s, is_complete
):
    refresh = summariser.Summariser.refresh
    results = []

    async def run():
        async with _running() as (stack, evaluator, _):

            async def query():
                times = 0, stack.clock.wall_ns()
                body = await stack.listing.incidents(times, waits=False)
                results.append(body["complete"])

            async def query_during_round(*arguments):
                await query()
                return await refresh(*arguments)

            await timer.sleeps_s.get()
            await stack.store.write(Recording().serve("web GET", [at_s]).batch())
            await query()
            monkeypatch.setattr(summariser.Summariser, "refresh", query_during_round)
            await evaluator.advance()
            await query()

    asyncio.run(run())

    assert results == [is_complete, is_complete, True]


def test_views_are_published_after_a_round_and_never_delay_the_next(timer):
    async def run():
        async with _running() as (stack, evaluator, _):
            await timer.sleeps_s.get()
            rounds, published = evaluator.health.rounds, asyncio.Queue()

            async def hang(round_s):
                published.put_nowait(round_s)
                await asyncio.Event().wait()

            stack.analyses.scheduler.publish_next = hang
            await timer.wake(INTERVAL_S)
            assert await published.get() == stack.analyses.data.now_s()
            await timer.wake(2 * INTERVAL_S)
            assert evaluator.health.rounds == rounds + 2
            assert published.empty()

    asyncio.run(run())
