"""Tests of how the work of a round grows with its input, measured in executed lines."""

import asyncio
import sys
import threading
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from kit.stack.incidents import mechanism, watched
from kit.stack.jobs import Jobs
from zerostate.trace_analysis import incidents

_PACKAGE = str(Path(incidents.__file__).parent)


class _LineCounter:
    """A trace function that counts the lines of the incident stages while it is enabled."""

    def __init__(self):
        self.is_enabled = False
        self.lines = count()

    def __call__(self, frame, event, _argument):
        if event == "line":
            next(self.lines)
        is_counted = self.is_enabled and frame.f_code.co_filename.startswith(_PACKAGE)
        return self if is_counted else None


@contextmanager
def _traced(function):
    """Trace this thread and those that start meanwhile."""
    previous = sys.gettrace(), threading.gettrace()
    sys.settrace(function)
    threading.settrace(function)
    try:
        yield function
    finally:
        sys.settrace(previous[0])
        threading.settrace(previous[1])


def _lines_of_round(queues):
    """Return the lines that one round executes while the worker of some queues is stopped."""
    spans = Jobs()
    for number in range(queues):
        queue = "".join(chr(ord("g") + int(digit)) for digit in f"{number:02}")
        for at_s in range(0, 420, 5):
            message = spans.send(at_s, queue)
            if at_s < 280:
                spans.run(message, at_s + 0.03)

    async def run():
        async with watched(spans.batch(end_s=400)) as stack:
            await stack.body(400)
            await stack.store.write(spans.batch(400))
            counter.is_enabled = True
            return await stack.incidents(420)

    with _traced(_LineCounter()) as counter:
        found = asyncio.run(run())
    assert [mechanism(each) for each in found] == ["stopped"]
    return next(counter.lines)


def test_round_grows_linearly_with_the_queues_of_a_stopped_worker():
    few, more, most = map(_lines_of_round, (10, 25, 40))

    # A single line for each pair of queues would add 450.
    assert (most - more) - (more - few) < 300
