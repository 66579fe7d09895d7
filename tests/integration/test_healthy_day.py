"""The incidents of the simulated day in ``benchmarks/healthy_day.py``."""

import importlib
from pathlib import Path

import pytest


@pytest.mark.slow
def test_healthy_day_has_at_most_one_incident_and_control_is_reported(monkeypatch):
    monkeypatch.syspath_prepend(Path(__file__).parents[2] / "benchmarks")

    healthy, control = importlib.import_module("healthy_day").measure(seed=0)

    assert len(healthy) <= 1, [report.summary for report in healthy]
    assert [report.cause for report in control] == ["postgresql://db1"]
