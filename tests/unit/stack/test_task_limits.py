"""The resource usage on a task's page."""

import pytest

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.task_network.tasks.timeline import timeline_of
from zerostate.verification.traces import Trace, TraceSpan


@pytest.mark.parametrize(
    ("outcome", "fuel", "memory", "shown"),
    [
        ("deadline", 900, 64, [None, None]),
        ("deadline", 900, 10, [None, "10"]),
        ("trap", 500, 64, ["500", "64"]),
        ("out_of_fuel", 900, 64, ["900", "64"]),
    ],
)
def test_upper_bounds_are_not_shown_as_usage(outcome, fuel, memory, shown):
    attributes = {
        spans.TASK_RUN.name: {},
        spans.EXECUTION_INSTANTIATE.name: {attr.MEMORY_LIMIT: 64},
        spans.EXECUTION_EXECUTE.name: {attr.FUEL_LIMIT: 900},
        spans.EXECUTION_MEASURE.name: {attr.FUEL_USED: fuel, attr.MEMORY_PEAK: memory},
        spans.EXECUTION_RECEIPT.name: {attr.OUTCOME: outcome},
    }
    own = [
        TraceSpan(span_id=name, name=name, attributes=values)
        for name, values in attributes.items()
    ]

    limits = timeline_of(Trace("ab" * 16, tuple(own)))["limits"]

    assert [each["used"] for each in limits] == shown
