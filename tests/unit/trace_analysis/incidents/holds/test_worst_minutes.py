"""Tests that the worst minutes of a change limit its hold."""

from types import SimpleNamespace

import numpy as np
import pytest

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, limited
from zerostate.trace_analysis.incidents.measure.summaries import CELL
from zerostate.trace_analysis.incidents.measure.tracks import Effect


@pytest.mark.parametrize(("latest_s", "is_held"), [(12, True), (60, False)])
def test_earlier_excused_waits_do_not_dilute_longer_ones(latest_s, is_held):
    cells = np.zeros(30, CELL)
    cells["start_s"] = 60 * np.arange(30)
    cells["count"] = cells["weight"] = 10
    cells["time_s"] = [10] * 25 + [latest_s] * 5
    change = SimpleNamespace(track=SimpleNamespace(effect=Effect.SLOW))
    situation = SimpleNamespace(change=change, abnormal=cells, step_s=60)
    hold = Hold("long_poll", "Requests often wait.", 3_600)

    result = limited(situation, BoundedHold(hold, time_s=15))

    assert result == (hold if is_held else None)
