"""Spans and log events for the phases and lines that a program writes to standard error.

A phase's price is the difference between the task's metered price at its end and at its
start, so the base price belongs to no phase. Open phases end with the run and share its
error; after a trap or a timeout, their fuel is unknown. A name that is empty or starts
like the network's own, such as ``execution.``, is prefixed with ``program``.
"""

from time import time_ns
from typing import Final, NamedTuple, final

from zerostate.execution.manifest import Manifest
from zerostate.execution.stderr_marks import MAX_MARKS, Mark, decode_marks
from zerostate.execution.tracing import (
    ExecutionSpan,
    ExecutionTracer,
)
from zerostate.semconv import attributes as attr


class _Phase(NamedTuple):
    span: ExecutionSpan
    start_fuel: int


@final
class ProgramSpans:
    """The descendants of one ``execution.wasm.execute`` span. Call `close` at the end."""

    def __init__(
        self, tracer: ExecutionTracer, parent: ExecutionSpan, manifest: Manifest
    ) -> None:
        self._tracer: Final = tracer
        self._parent: Final = parent
        self._manifest: Final = manifest
        self._started_ns: Final = time_ns()
        self._open: Final[list[_Phase]] = []
        self._count = 0
        self._last_ns = self._started_ns

    def add(self, data: bytes) -> None:
        """Record the marks in the body of a worker's frame."""
        marks = decode_marks(data)[: MAX_MARKS - self._count]
        self._count += len(marks)
        now_ns = time_ns()
        for mark in marks:
            at_ns = min(self._started_ns + mark.elapsed_ns, now_ns)
            self._last_ns = max(self._last_ns, at_ns)
            self._record(mark, self._last_ns)

    def _record(self, mark: Mark, at_ns: int) -> None:
        current = self._open[-1].span if self._open else self._parent
        fuel = min(max(0, mark.fuel), self._manifest.limits.fuel)
        if mark.kind == "start":
            span = self._tracer.start_program_phase(mark.text, current, at_ns)
            self._open.append(_Phase(span, fuel))
        elif mark.kind == "line":
            current.add_event(attr.EVENT_PROGRAM_LOG, {attr.STDERR: mark.text}, at_ns)
        elif mark.kind == "stop":
            self._parent.set_attribute(attr.PROGRAM_TRUNCATED, True)
            while self._open:
                self._open[-1].span.set_attribute(attr.PROGRAM_TRUNCATED, True)
                self._end(at_ns, fuel)
        elif self._open:
            self._end(at_ns, fuel)

    def close(
        self, *, fuel_used: int | None, omitted: int, failure: Exception | None
    ) -> None:
        """End the open phases with the run. `fuel_used` is None if it is unknown."""
        while self._open:
            self._end(max(self._last_ns, time_ns()), fuel_used, failure)
        if omitted:
            self._parent.set_attribute(attr.PROGRAM_OMITTED, omitted)

    def _end(
        self, at_ns: int, end_fuel: int | None, failure: Exception | None = None
    ) -> None:
        span, start_fuel = self._open.pop()
        if end_fuel is not None and end_fuel >= start_fuel:
            span.set_attribute(attr.PROGRAM_FUEL, end_fuel - start_fuel)
            # As a difference of totals, prices add up despite the rounding and the cap.
            price = self._manifest.price.price
            span.set_attribute(attr.PROGRAM_PRICE, price(end_fuel) - price(start_fuel))
        if failure is not None:
            self._tracer.fail_program_phase(span, failure)
        span.end(at_ns)
