"""The frames that a recorded run adds to its calls."""

import asyncio
import bdb
import sys

import pytest

from zerostate.telemetry.profiling import call_sites


def query():
    return call_sites._application_frames()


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
