"""Tests that an ablation discards the cached results of a scenario before repeating it."""

import subprocess
import sys
from pathlib import Path

_ROOT = Path(__file__).parents[3]

_SCENARIO = """
from functools import cache

@cache
def incidents():
    print("evaluated")

def test_scenario():
    incidents()
"""

_RUN_TWICE = """
import sys, pytest
from benchmarks.accuracy.scenario_tests import _Runner

runner = _Runner(lambda cases: [case.run() for case in 2 * list(cases)])
sys.exit(pytest.main(["--capture=no", "--quiet", sys.argv[1]], plugins=[runner]))
"""


def test_repeated_scenario_does_not_reuse_a_cached_result(tmp_path, monkeypatch):
    scenario = tmp_path / "test_scenario.py"
    scenario.write_text(_SCENARIO)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTHONPATH", str(_ROOT))

    run = subprocess.run(
        [sys.executable, "-c", _RUN_TWICE, scenario],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=True,
    )

    assert run.stdout.count("evaluated") == 2
