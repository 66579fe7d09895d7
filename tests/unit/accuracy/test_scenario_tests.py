"""Tests of which tests count as scenarios in an ablation."""

from types import SimpleNamespace

import pytest

from benchmarks.accuracy.scenario_tests import _Runner
from kit.stack.recording import Recording


@pytest.mark.parametrize(
    ("evaluates", "fails", "figures"),
    [(True, False, [1]), (False, False, []), (True, True, [0])],
)
def test_only_a_test_that_runs_the_evaluator_is_a_scenario(evaluates, fails, figures):
    runner = _Runner(lambda _cases: None)

    def run_test(**_arguments):
        if evaluates:
            Recording().serve("web GET", range(3)).incidents(10)
        runner.pytest_runtest_logreport(SimpleNamespace(failed=fails))

    item = SimpleNamespace(ihook=SimpleNamespace(pytest_runtest_protocol=run_test))

    assert runner._run(item) == figures
