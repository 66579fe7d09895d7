"""Tests of the merging of two diagnoses of the same fault."""

import pytest

from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.episodes.episode import Cause, Episode
from zerostate.trace_analysis.incidents.episodes.revisions import (
    combined,
)
from zerostate.trace_analysis.incidents.grouping.affected import OperationImpact
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal


def _episode(service, start_s, signal=Signal.OWN, **fields):
    series = Series("", service, "", signal, service, service)
    return Episode(
        subsystem=service,
        causes=[Cause(service, "service", "")],
        changes=[service],
        path=[],
        **dict.fromkeys(("start_s", "alarm_s"), start_s),
        **dict.fromkeys(("end_s", "known_s"), 2_000),
        **dict.fromkeys(("environment", "subject", "state", "circumstance"), ""),
        **dict.fromkeys(("track", "effect", "example")),
        chart=Chart(series, None, 0, 0, []),
        **fields,
    )


@pytest.mark.parametrize(("signal", "count"), [(Signal.QUEUE, 60), (Signal.OWN, 100)])
def test_slow_requests_are_not_added_to_the_messages_of_a_backlog(signal, count):
    waiting = OperationImpact(
        "web", "GET", is_entry=True, affected=100, failed=0, total=100
    )
    main = _episode("worker", 0, signal, requests=60)
    other = _episode("worker", 0, requests=100, operations=(waiting,))

    assert combined(main, other).requests == count
