"""The discovery of repeated work outside all spans."""

import asyncio
import contextvars
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from opentelemetry import trace

from zerostate.telemetry.profiling.activities import (
    ROLES,
    current_owner,
    untraced_stacks,
)
from zerostate.telemetry.profiling.known_frames import recognise
from zerostate.telemetry.profiling.repeated_calls import RepeatedCalls


def consume(calls, jobs, sample_s):
    outer = sys._getframe()
    for _ in range(jobs):
        handle(calls, outer, sample_s)
    calls.add([[outer]], sample_s)


def handle(calls, outer, sample_s):
    render(calls, [outer, sys._getframe()], sample_s)


def render(calls, callers, sample_s):
    calls.add([[*callers, sys._getframe()]], sample_s)


def functions(jobs, sample_s):
    consume(calls := RepeatedCalls(), jobs, sample_s)
    return [function.name for function in calls.functions()]


def test_outermost_function_that_returns_and_is_called_again_is_named():
    assert functions(jobs=2, sample_s=0.5) == ["handle"]


def test_single_call_is_not_repeated_work():
    assert functions(jobs=1, sample_s=60) == []


def test_short_calls_are_not_repeated_work():
    assert functions(jobs=3, sample_s=0.25) == []


def test_call_that_is_missing_from_some_samples_is_not_repeated():
    calls, frames = RepeatedCalls(), [sys._getframe()]
    for _ in range(3):
        assert calls.add([frames], 1)
        assert not calls.add([frames], 1)
        assert calls.add([], 1)

    assert calls.functions() == []


def test_calls_during_an_import_are_not_repeated_work():
    importing = eval(
        compile("sys._getframe()", "<frozen importlib._bootstrap>", "eval")
    )
    calls = RepeatedCalls()

    def load():
        calls.add([[importing, sys._getframe()]], 1)

    load(), load(), calls.add([], 1)

    assert calls.functions() == []


def test_stacks_of_threads_and_tasks_in_a_traced_span_are_omitted():
    recognise(*ROLES)
    span, owners = trace.NonRecordingSpan(trace.INVALID_SPAN_CONTEXT), []
    ready, done = threading.Barrier(4), threading.Event()

    def pause():
        ready.wait()
        done.wait()

    def request():
        with trace.use_span(span):
            owners.append(current_owner())
            pause()

    def scheduled():
        pause()

    async def waiting():
        await asyncio.Event().wait()

    async def waiting_request():
        with trace.use_span(span):
            await waiting()

    async def blocking_request():
        tasks = [asyncio.create_task(each()) for each in (waiting, waiting_request)]
        await asyncio.sleep(0)
        with trace.use_span(span):
            pause()
        return tasks

    with ThreadPoolExecutor(3) as pool:
        for job in request, scheduled, lambda: asyncio.run(blocking_request()):
            pool.submit(contextvars.Context().run, job)
        ready.wait()
        stacks = list(untraced_stacks(owners, {span}))
        names = {frame.f_code.co_name for frames in stacks for frame in frames}
        done.set()

    assert {"scheduled", "waiting"} <= names
    assert not {"request", "waiting_request", "blocking_request"} & names
