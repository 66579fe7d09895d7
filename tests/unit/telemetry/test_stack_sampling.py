import _thread
import asyncio
import contextvars
import logging
import queue
import sys
import threading
from contextlib import contextmanager
from functools import partial
from operator import call

import pytest
import trio

from zerostate import TelemetryConfig, init_tracer
from zerostate.telemetry.export import SpanLedger
from zerostate.telemetry.profiling import StackSampler, sampler, stacks
from zerostate.telemetry.profiling.skid import GilWait
from zerostate.telemetry.profiling.stacks import capture
from zerostate.telemetry.program import cursors
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.recorder.open_span_copy import copy_open_span
from zerostate.telemetry.sampling import AlwaysOn
from zerostate.telemetry.sanitising import SanitiseConfig
from zerostate.testing.clocks import FakeClock
from zerostate.trace_analysis.timing.profiles import decode_profile

SECOND_NS = 10**9


class Process:
    """A provider whose stacks are sampled only when the test advances the clock."""

    def __init__(self):
        self.clock = FakeClock()
        self.provider = RecorderProvider(
            resource={},
            sampler=AlwaysOn(),
            sink=None,
            ledger=SpanLedger(),
            limits=SpanLimits(),
        )
        self.tracer = self.provider.get_tracer("tests")
        self.sampler = StackSampler(logging.getLogger("test.stacks"), self.clock)
        self.sampler.watch(self.provider.open_spans, starts_thread=False)
        self.spans = {}

    @contextmanager
    def span(self, name):
        now_ns = self.clock.wall_ns()
        with self.tracer.start_as_current_span(name, start_time=now_ns) as span:
            self.spans[name] = span
            yield span

    def sample(self, seconds=1, wait=GilWait.NONE):
        self.clock.advance(seconds)
        ready, done = queue.SimpleQueue(), queue.SimpleQueue()

        def sample_when_ready():
            ready.get()
            try:
                self.sampler.sample(wait=wait)
            finally:
                done.put(None)

        thread = threading.Thread(target=sample_when_ready)
        thread.start()
        # One instruction makes both calls, so every sample sees the same stack.
        list(map(call, (partial(ready.put, None), done.get)))
        thread.join()

    def profile(self, name):
        span = self.spans[name]
        if span.end_time is None:
            span = copy_open_span(span, self.clock.wall_ns())
            self.sampler.annotate_copy(span, is_running=True)
        else:
            self.sampler.annotate_ended([span])
        events = span.detail.events if span.detail else []
        return decode_profile(events[0].attributes) if events else None

    def functions(self, name):
        """Return the time of each function of this file that a span's samples contain."""
        times = {}
        for stack, (wall_ns, _) in self.profile(name).stacks.items():
            own = [f.function for f in stack if "<locals>" in f.function]
            function = own[-1].rpartition(".")[2]
            times[function] = times.get(function, 0) + wall_ns / SECOND_NS
        return times


@pytest.fixture
def process(caplog):
    yield Process()
    assert not caplog.get_records("call")


def test_span_below_the_threshold_has_no_profile(process):
    with process.span("short"):
        process.sample(0.04)
    assert process.profile("short") is None


def test_samples_count_for_the_current_span_and_its_ancestors(process):
    def first():
        process.sample(1)

    def second():
        process.sample(2)

    with process.span("parent"):
        first()
        with process.span("child"):
            second()
    assert process.functions("parent") == pytest.approx({"first": 0.95, "second": 2})
    assert process.functions("child") == pytest.approx({"second": 1.95})


def test_span_handed_to_other_code_is_not_charged_for_its_starting_thread(process):
    now_ns = process.clock.wall_ns()
    process.spans["detached"] = process.tracer.start_span("detached", start_time=now_ns)
    process.sample()
    assert process.profile("detached") is None


def test_running_span_reports_its_line_and_no_local_variable(process):
    password = "".join(reversed("2retnuh"))
    with process.span("work"):
        process.sample()
        profile = process.profile("work")
    assert profile.position()[1].source == "process.sample()"
    assert password not in repr(profile)
    assert process.profile("work").current == ()


def test_threads_are_sampled_separately(process):
    ready, done = queue.SimpleQueue(), queue.SimpleQueue()

    def worker():
        with process.span("worker"):
            ready.put(None)
            done.get()

    def main():
        with process.span("main"):
            ready.get()
            process.sample()

    thread = threading.Thread(target=worker)
    thread.start()
    main()
    done.put(None)
    thread.join()
    assert set(process.functions("worker")) == {"worker"}
    assert set(process.functions("main")) == {"main"}


@pytest.mark.parametrize("library", [asyncio, trio])
def test_running_and_suspended_tasks_are_sampled_separately(process, library):
    async def rows(event):
        yield await event.wait()

    async def waiting(event):
        with process.span("waiting"):
            async for _ in rows(event):
                pass

    async def running(event):
        while "waiting" not in process.spans:
            await library.sleep(0)
        with process.span("running"):
            process.sample()
        event.set()

    async def main():
        event = library.Event()
        if library is asyncio:
            await asyncio.gather(waiting(event), running(event))
            return
        async with trio.open_nursery() as nursery:
            nursery.start_soon(waiting, event)
            nursery.start_soon(running, event)

    library.run(main() if library is asyncio else main)
    assert set(process.functions("running")) == {"running"}
    assert process.profile("waiting").hot_lines()[0].frame.function.endswith(".rows")


def test_tasks_that_inherit_a_span_share_its_time(process):
    async def left(future):
        await future

    async def right(future):
        await future

    async def outside(future):
        await asyncio.sleep(0)
        process.sample()
        future.set_result(None)

    async def main():
        loop = asyncio.get_running_loop()
        future = loop.create_future()
        sampling = loop.create_task(outside(future), context=contextvars.Context())
        await asyncio.gather(left(future), right(future), sampling)

    with process.span("root"):
        asyncio.run(main())
    assert process.functions("root") == pytest.approx({"left": 0.475, "right": 0.475})


def test_callback_of_an_event_loop_replaces_a_launched_package_that_waits(
    process, monkeypatch
):
    worker = {}
    source = "async def poll(future): await future"
    exec(compile(source, "/site-packages/worker/main.py", "exec"), worker)
    monkeypatch.setattr(stacks, "LAUNCHED", ["/site-packages/worker/"])

    def on_message(future):
        process.sample()
        future.set_result(None)

    with process.span("root"), asyncio.Runner() as runner:
        loop = runner.get_loop()
        future = loop.create_future()
        loop.call_soon(loop.call_soon, on_message, future)
        runner.run(worker["poll"](future))
    assert process.functions("root") == pytest.approx({"on_message": 0.95})


@pytest.mark.parametrize(
    ("is_other_busy", "expected"),
    [(False, {"waits": 0.95, "computes": 2}), (True, {"waits": 1.95, "computes": 1})],
)
def test_wait_counts_as_computation_only_if_no_other_thread_held_the_gil(
    process, monkeypatch, is_other_busy, expected
):
    started, finished = threading.Event(), threading.Event()
    cpu_ns = {}
    monkeypatch.setattr(sampler, "_thread_cpu_ns", cpu_ns.copy)

    def other():
        # This span never becomes slow, so only the first one collects samples.
        start_ns = process.clock.wall_ns() + 60 * SECOND_NS
        with process.tracer.start_as_current_span("other", start_time=start_ns):
            started.set()
            finished.wait()

    def waits(wait):
        process.sample(1, wait)

    def computes(wait):
        process.sample(1, wait)

    thread = threading.Thread(target=other)
    thread.start()
    started.wait()
    cpu_ns.update({threading.get_ident(): 0, thread.ident: 0})
    steps = [
        (waits, GilWait.RELEASED, None),
        (computes, GilWait.FORCED, threading.get_ident()),
        (waits, GilWait.FORCED, thread.ident if is_other_busy else None),
    ]
    try:
        with process.span("loop"):
            for function, wait, busy_thread in steps:
                if busy_thread:
                    cpu_ns[busy_thread] += SECOND_NS
                function(wait)
    finally:
        finished.set()
        thread.join()

    assert process.functions("loop") == pytest.approx(expected)


def _in_executor(job):
    loop = asyncio.get_running_loop()
    return loop.run_in_executor(None, contextvars.copy_context().run, job)


def _in_anyio(job):
    return sys.modules["anyio"].to_thread.run_sync(job)


@pytest.mark.parametrize(
    ("project", "loop", "run_job"),
    [
        ("asyncio", "asyncio", asyncio.to_thread),
        ("asyncio", "asyncio", _in_executor),
        ("anyio", "asyncio", _in_anyio),
        ("anyio", "trio", _in_anyio),
        ("trio", "trio", trio.to_thread.run_sync),
    ],
)
def test_job_in_a_thread_replaces_the_task_that_awaits_it(
    process, project, loop, run_job
):
    library = pytest.importorskip(project)
    has_started, is_suspended = threading.Event(), threading.Event()

    def job():
        has_started.set()
        is_suspended.wait()
        process.clock.advance(1)
        done = queue.SimpleQueue()
        _thread.start_new_thread(lambda: done.put(process.sampler.sample()), ())
        done.get()

    def release_job():
        if has_started.is_set():
            is_suspended.set()
        else:
            call_soon(release_job)

    def call_soon(callback):
        if loop == "trio":
            trio.lowlevel.current_trio_token().run_sync_soon(callback)
        else:
            asyncio.get_running_loop().call_soon(callback)

    async def main():
        with process.span("request"):
            call_soon(release_job)
            await run_job(job)

    if loop == "trio":
        trio.run(main)
    else:
        asyncio.run(main())
    assert set(process.functions("request")) == {"job"}, (
        f"{library.__name__} has changed how it runs a job in a thread"
    )


def test_many_distinct_stacks_keep_the_total_time_and_the_hottest_line():
    def site(number):
        namespace = {}
        source = "\n" * number + "import sys; frame = sys._getframe()"
        exec(compile(source, "/app/code.py", "exec"), namespace)
        return stacks.capture([namespace["frame"]])

    samples = stacks.Samples()
    for number in range(2 * stacks.MAX_LIVE_STACKS):
        samples.add(site(number), 1000, 0)
    samples.add(site(5000), 9000, 0)
    profile = samples.profile(has_cpu=True, with_current=False)
    assert len(samples.stacks) <= stacks.MAX_LIVE_STACKS
    assert profile.total.wall_ns == 2000 * stacks.MAX_LIVE_STACKS + 9000
    assert profile.hot_lines()[0].frame.line == 5001


@pytest.mark.parametrize("cost_s", [0.0005, 0.05])
def test_cpu_budget_stretches_the_interval(cost_s):
    budget = sampler.CpuBudget()
    delays_s = [budget.delay_s(cost_s, sampler.INTERVAL_S) for _ in range(1000)]
    assert delays_s[0] == min(cost_s, 0.002) / sampler.IDLE_CPU_BUDGET_RATIO
    assert (1000 * cost_s - sampler.BURST_S) / sum(delays_s) == pytest.approx(
        sampler.CPU_BUDGET_RATIO, rel=0.02
    )


def test_idle_program_is_sampled_more_densely():
    budget = sampler.CpuBudget()
    delays_s = [budget.delay_s(0.001, 0.01, is_idle=True) for _ in range(200)]
    assert delays_s[-1] == pytest.approx(0.001 / sampler.IDLE_CPU_BUDGET_RATIO)


@pytest.mark.parametrize(
    ("options", "is_sampled"),
    [
        ({}, False),
        ({"stack_sampling": True}, True),
        (
            {"stack_sampling": True, "sanitising": SanitiseConfig(audience="public")},
            False,
        ),
    ],
)
def test_sampling_is_opt_in_and_follows_the_redaction_of_stack_traces(
    options, is_sampled
):
    with init_tracer(TelemetryConfig(exports=False, **options)) as telemetry:
        owner = telemetry.provider.open_spans.current_owner
    assert (owner is not None) == is_sampled


def test_sampler_rests_longer_the_longer_the_program_only_waits(process):
    def rest_after(seconds, *, is_idle=True):
        process.clock.advance(seconds)
        return process.sampler.rest_s(is_idle=is_idle)

    with process.span("poll"):
        assert rest_after(1) == 0
        assert rest_after(9) == pytest.approx(0.09)
        assert rest_after(3600) == 1
        assert rest_after(1, is_idle=False) == 0
    assert rest_after(1) is None


def test_stack_without_the_application_omits_the_frames_of_the_tracer():
    library = "/env/site-packages/orm.py"
    frames = [
        eval(compile("sys._getframe()", file, "eval"), {"sys": sys})
        for file in (library, cursors.__file__)
    ]

    assert [site.code.co_filename for site in capture(frames)] == [library]
