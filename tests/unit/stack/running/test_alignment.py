import asyncio

import pytest

from kit.stack.memory_store import MemoryStore
from kit.stack.running import heartbeat, logs_request
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, trace_id
from zerostate.stack.running import RunningIntake, RunningSpans
from zerostate.stack.running.readers import LiveReader
from zerostate.testing import FakeClock
from zerostate.trace_analysis.timing.critical_path import critical_path, time_on_path


async def unprocessed(body):
    return [body]


def outlines(reports, *, finished=(), after_s=0):
    clock, store = FakeClock(), MemoryStore()
    running = RunningSpans(clock)
    intake = RunningIntake(running, store, unprocessed)

    async def read():
        await intake.take_heartbeats(logs_request(*map(heartbeat, reports)))
        for spans in finished:
            await intake.write_protobuf(batch(spans).payload)
        clock.advance(after_s)
        return await LiveReader(store.reader, running).outlines(trace_id(1))

    return asyncio.run(read())


def ends_ms(spans):
    return {s.name: (s.start_ns + s.duration_ns - T0_NS) // MS_NS for s in spans}


def test_critical_path_of_a_running_task_is_its_execution():
    requester = of_service(
        "requester",
        span(1, 1, "task.run", duration_ms=9000),
        span(1, 2, "task.result", parent=1, start_ms=200, duration_ms=8800),
    )
    request = span(1, 3, "guild.send_message", parent=1, start_ms=100, duration_ms=100)
    # These heartbeats took 40 ms longer to arrive.
    executor = of_service(
        "executor",
        span(1, 4, "guild.receive_message", parent=3, start_ms=110, duration_ms=8850),
        span(1, 5, "execution.task", parent=4, start_ms=210, duration_ms=8750),
    )

    spans = outlines([requester, executor], finished=[of_service("requester", request)])

    on_path = time_on_path(critical_path([outline.timed for outline in spans]))
    assert spans[on_path.most_common(1)[0][0]].name == "execution.task"


def test_clock_skew_does_not_extend_a_running_span():
    caller = of_service("caller", span(1, 1, "call", duration_ms=3000))
    ahead = span(1, 2, "serve", parent=1, start_ms=5000, duration_ms=3000)

    spans = outlines([caller, of_service("server", ahead)])

    assert ends_ms(spans) == {"call": 3000, "serve": 8000}


@pytest.mark.parametrize(("service", "end_ms"), [("shop", 4000), ("other", 3000)])
def test_abandoned_span_lasts_as_long_as_its_descendants_in_the_same_process(
    service, end_ms
):
    ancestors = of_service(
        "shop",
        span(1, 1, "root", duration_ms=3000),
        span(1, 2, "parent", parent=1, duration_ms=3000),
    )
    child = span(1, 3, "child", parent=2, start_ms=2000, duration_ms=2000)

    spans = outlines([ancestors, of_service(service, child)], after_s=60)

    assert ends_ms(spans) == {"root": end_ms, "parent": end_ms, "child": 4000}
