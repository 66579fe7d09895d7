"""The time budget of property tests in `make test-slow`."""

import os
import subprocess
import sys

import pytest

from kit.areas import TESTS

_SUITE = """
import itertools, pytest
from hypothesis import given, settings, stateful, strategies as st
from kit import time_budget

limits = settings(max_examples=200, deadline=None, stateful_step_count=2)
numbers = st.integers(0, 2**64)

@pytest.fixture(autouse=True)
def clock(monkeypatch):
    # An example takes a second.
    global calls
    calls = []
    monkeypatch.setattr(time_budget, "monotonic", lambda: len(calls))
    yield
    print("\\nexamples", *calls)

@limits
@given(numbers)
def test_passing(number): calls.append(number)

@limits
@given(numbers)
def test_failing(number):
    calls.append(number)
    assert number < 1000

class Machine(stateful.RuleBasedStateMachine):
    @stateful.initialize(number=numbers)
    def start(self, number): calls.append(number)
    @stateful.rule()
    def step(self): pass

TestMachine = Machine.TestCase
TestMachine.settings = limits

def test_own_count(): stateful.run_state_machine_as_test(Machine, settings=limits)
"""


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a test of `_SUITE`, and returns its examples and output."""
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\naddopts = -p kit.time_budget -p _hypothesis_pytestplugin -s"
    )
    variables = {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(test, budget_s, file="test_a.py"):
        (tmp_path / file).write_text(_SUITE)
        options = f"--budget-s={budget_s}", "--hypothesis-seed=1"
        output = subprocess.run(
            [sys.executable, "-m", "pytest", *options, f"{file}::{test}"],
            cwd=tmp_path,
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        ).stdout
        return output.split("\nexamples")[1].partition("\n")[0].split(), output

    return run


def test_budget_cuts_short_the_examples_of_the_seed(run):
    (limited, output), (complete, _) = run("test_passing", 30), run("test_passing", 0)

    assert "1 passed" in output
    assert len(complete) == 200
    assert limited == complete[:31]


@pytest.mark.parametrize(
    ("test", "budget_s", "file", "counts"),
    [
        ("test_passing", 1, "test_a.py", range(10, 12)),
        ("test_passing", 10, "test_incident_a.py", range(61, 63)),
        ("TestMachine", 30, "test_a.py", range(31, 40)),
        ("test_own_count", 30, "test_a.py", range(200, 1000)),
    ],
)
def test_number_of_examples_follows_the_budget(run, test, budget_s, file, counts):
    assert len(run(test, budget_s, file)[0]) in counts


def test_failure_is_shrunk_after_the_budget_is_spent(run):
    assert "number=1000," in run("test_failing", 1)[1]
