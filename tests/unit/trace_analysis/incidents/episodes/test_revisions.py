"""Tests of the merging of an episode into the deployment that its reasons blame."""

import pytest

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.episodes.episode import Cause, Episode
from zerostate.trace_analysis.incidents.episodes.revisions import merge_releases
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.thresholds import ONSET_S

_RELEASE_S = 1_000


def _episode(service, start_s, **fields):
    return Episode(
        subsystem=service,
        causes=[Cause(service, "service", "")],
        changes=[service],
        path=[],
        **dict.fromkeys(("start_s", "alarm_s"), start_s),
        **dict.fromkeys(("end_s", "known_s"), 2 * _RELEASE_S),
        **dict.fromkeys(("environment", "subject", "state", "circumstance"), ""),
        **dict.fromkeys(("track", "effect", "example", "chart")),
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
