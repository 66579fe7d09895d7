"""The frames that are added to calls."""

import asyncio
import bdb
import sys

import pytest
from opentelemetry.trace import SpanKind

from zerostate.telemetry import TelemetryConfig, init_tracer
from zerostate.telemetry.profiling import call_sites
from zerostate.telemetry.sanitising import SanitiseConfig


def query():
    return call_sites._application_frames(sys._getframe(1))


def invocation_of(function, frames):
    return next(e.invocation for e in frames if e.function.endswith(function.__name__))


@pytest.fixture
def restored_trace_function():
    previous = sys.gettrace()
    yield
    sys.settrace(previous)


@pytest.mark.usefixtures("restored_trace_function")
def test_invocation_of_a_generator_is_kept_while_lines_are_traced():
    events = []

    def rows():
        yield query()
        yield query()

    def trace(frame, event, _):
        if frame.f_code is rows.__code__:
            events.append(event)
            return trace
        return None

    sys.settrace(trace)
    first, second = ([invocation_of(rows, each) for each in rows()] for _ in range(2))
    sys.settrace(None)

    assert first[0] == first[1] != second[0] == second[1]
    assert events.count("line") == 4


@pytest.mark.usefixtures("restored_trace_function")
def test_debugger_steps_from_a_function_into_its_caller():
    stops = []

    class Debugger(bdb.Bdb):
        def user_line(self, frame):
            stops.append(frame.f_code.co_name)
            if len(stops) > 1:
                self.set_quit()

        def user_return(self, frame, return_value):
            self.set_step()

    def callee():
        # As at a breakpoint, only this frame is traced.
        debugger = Debugger()
        debugger.reset()
        debugger.botframe = sys._getframe(2)
        sys._getframe().f_trace = debugger.trace_dispatch
        sys.settrace(debugger.trace_dispatch)
        return 1

    def caller():
        query()
        callee()
        sys.settrace(None)

    with pytest.raises(bdb.BdbQuit):
        caller()

    assert stops == ["callee", "caller"]


def test_tasks_of_one_run_of_an_event_loop_share_an_invocation():
    async def fetch():
        return query()

    async def view():
        stacks = await asyncio.gather(fetch(), fetch())
        return [invocation_of(fetch, each) for each in stacks]

    first, second = asyncio.run(view()), asyncio.run(view())

    assert first[0] == first[1] != second[0]


def test_frame_that_has_moved_since_a_call_has_its_new_line():
    def view():
        stacks = []
        for _ in range(2):
            stacks.append(query())
            stacks.append(query())
        return [stack[0] for stack in stacks]

    frames = view()

    assert [each.line - view.__code__.co_firstlineno for each in frames] == [3, 4, 3, 4]
    assert len({each.invocation for each in frames}) == 1


@pytest.fixture(autouse=True)
def no_exporter(monkeypatch):
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "none")


def attributes_of(kind, attributes=None, **settings):
    with init_tracer(TelemetryConfig(**settings)) as telemetry:
        tracer = telemetry.get_tracer("tests")
        with tracer.start_span("SELECT", kind=kind, attributes=attributes) as span:
            return dict(span.raw_attributes)


def test_stack_sampling_adds_the_innermost_line_to_a_call():
    attributes = attributes_of(SpanKind.CLIENT, stack_sampling=True)

    assert attributes.pop("code.file.path").endswith("test_call_sites.py")
    assert attributes == {
        "code.line.number": attributes_of.__code__.co_firstlineno + 3,
        "code.function.name": "attributes_of",
    }


def test_cached_line_follows_the_caller_of_library_and_generated_code():
    source = "lambda tracer: tracer.start_span('SELECT', kind=SpanKind.CLIENT)"
    with init_tracer(TelemetryConfig(stack_sampling=True)) as telemetry:
        tracer = telemetry.get_tracer("tests")
        for file in (bdb.__file__, "<generated>"):
            call = eval(compile(source, file, "eval"))  # a constant
            for _ in range(2):
                line = sys._getframe().f_lineno
                first = call(tracer)
                second = call(tracer)

                assert first.raw_attributes["code.line.number"] == line + 1
                assert second.raw_attributes["code.line.number"] == line + 2
                first.end()
                second.end()


def test_line_is_added_only_to_calls_and_only_with_stack_sampling():
    assert attributes_of(SpanKind.SERVER, stack_sampling=True) == {}
    assert attributes_of(SpanKind.CLIENT) == {}


def test_line_is_not_added_if_stack_traces_are_redacted():
    rules = SanitiseConfig(attributes={"exception.stacktrace": "drop"})

    assert attributes_of(SpanKind.CLIENT, stack_sampling=True, sanitising=rules) == {}


@pytest.mark.parametrize("key", ["code.file.path", "code.filepath"])
def test_call_retains_its_own_location(key):
    location = {key: "orders.py"}

    assert attributes_of(SpanKind.CLIENT, location, stack_sampling=True) == location
