"""Tests of the holds that an incident takes from its changes."""

import math

import pytest

from kit.stack.recording import Recording
from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds import rules
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.facts import fact


@pytest.mark.parametrize("free", ["GET /cart", "GET /item", "", None])
def test_incident_is_held_only_if_all_its_changes_are(monkeypatch, free):
    def judge(situation):
        change = situation.change
        if change.track.series.operation == free:
            return None
        until_s = math.ceil(change.start_s) + 3_600
        return BoundedHold(Hold("test", fact("no_requests"), until_s, is_listed=True))

    monkeypatch.setattr(rules, "RULES", [(judge, [Effect.FAILING])])
    spans = Recording()
    for at in range(400):
        for route in ("cart", "item"):
            spans.query(f"web GET /{route}", at, error="refused" if at >= 300 else None)

    [incident] = spans.incidents(400)

    assert ("hold" in incident) == (free is None)
