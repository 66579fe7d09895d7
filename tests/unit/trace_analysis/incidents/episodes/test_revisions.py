"""Tests of the merging of episodes, such as one into the deployment that its reasons blame."""

import pytest

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.episodes.episode import Cause, Episode
from zerostate.trace_analysis.incidents.episodes.revisions import (
    combined,
    merge_releases,
)
from zerostate.trace_analysis.incidents.grouping.affected import OperationImpact
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.thresholds import ONSET_S

_RELEASE_S = 1_000


def _episode(service, start_s, signal=Signal.OWN, **fields):
    series = Series("", service, "", signal, service, service)
    return Episode(
        subsystem=service,
        causes=[Cause(service, "service", "")],
        changes=[service],
        path=[],
        **dict.fromkeys(("start_s", "alarm_s"), start_s),
        **dict.fromkeys(("end_s", "known_s"), 2 * _RELEASE_S),
        **dict.fromkeys(("environment", "subject", "state", "circumstance"), ""),
        **dict.fromkeys(("track", "effect", "example")),
        chart=Chart(series, None, 0, 0, []),
        **fields,
    )


def _merged_changes(delay_s):
    release = _episode("web", _RELEASE_S, mechanism=Mechanism.DEPLOYMENT)
    reason = Reason("version", "", "", EvidenceQuery("traces", "{}"), cause="web")
    callee = _episode("api", _RELEASE_S + delay_s, reasons=(reason,))
    return [each.changes for each in merge_releases([release, callee])]


@pytest.mark.parametrize("delay_s", [-ONSET_S, 0, ONSET_S])
def test_merge_releases_joins_an_episode_that_starts_with_the_release(delay_s):
    assert _merged_changes(delay_s) == [["api", "web"]]


@pytest.mark.parametrize("delay_s", [-ONSET_S - 1, ONSET_S + 1])
def test_merge_releases_keeps_an_episode_that_starts_at_another_time(delay_s):
    assert _merged_changes(delay_s) == [["web"], ["api"]]


@pytest.mark.parametrize(("signal", "count"), [(Signal.QUEUE, 60), (Signal.OWN, 100)])
def test_slow_requests_are_not_added_to_the_messages_of_a_backlog(signal, count):
    waiting = OperationImpact(
        "web", "GET", is_entry=True, affected=100, failed=0, total=100
    )
    main = _episode("worker", 0, signal, requests=60)
    other = _episode("worker", 0, requests=100, operations=(waiting,))

    assert combined(main, other).requests == count
