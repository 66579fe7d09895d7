"""The incidents of the simulated day in ``benchmarks/accuracy/healthy_day.py``."""

import pytest

from benchmarks.accuracy import healthy_day


@pytest.mark.slow
def test_healthy_day_has_at_most_one_incident_and_control_is_reported():
    healthy, control = healthy_day.measure(seed=0)

    assert len(healthy) <= 1, [report.summary for report in healthy]
    assert [report.cause for report in control] == ["postgresql://db1"]
