"""Only successful calls to another address show that an instance was replaced."""

from math import inf
from types import SimpleNamespace

import numpy as np
import pytest

from zerostate.trace_analysis.incidents.detector.replacements import replacement_s
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import CELL, Flag

_FAILED = Series("", "web", "GET", Signal.CALL, "api-1", "api-1")
_TRACED = Series("", "web", "GET", Signal.TRANSIT, "api", "api", address="api-1")


@pytest.mark.parametrize(("flags", "expected_s"), [(0, 110), (Flag.FAILED, inf)])
def test_failed_calls_to_another_address_are_no_replacement(flags, expected_s):
    cells = np.zeros(1, CELL)
    cells["start_s"], cells["count"], cells["flags"] = 100, 50, flags
    summary = SimpleNamespace(series=[_TRACED._replace(address="api-2")], cells=cells)
    period = SimpleNamespace(summary=summary, since_s=0, until_s=200)
    change = SimpleNamespace(
        track=SimpleNamespace(series=_FAILED),
        progress=SimpleNamespace(at_s=0),
        traced_calls=(_TRACED,),
        step_s=10,
    )

    assert replacement_s(change, period) == expected_s
