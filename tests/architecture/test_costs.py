"""The record of each test's CPU time, and the list of expensive tests that follows from it."""

import os
import subprocess
import sys

import pytest

from kit.areas import TESTS
from kit.costs import RECORD, SLOW_RECORD, Cost, read_record
from kit.list_expensive import MARKER, regenerated
from kit.selection import EXPENSIVE_TESTS

_BUSY_S = 0.1
_SUITE = f"""
import subprocess, sys, pytest
from kit import costs

BUSY = "from time import process_time as t\\nend = t() + {_BUSY_S}\\nwhile t() < end: pass"

@pytest.fixture
def busy(): exec(BUSY, {{}})

@pytest.fixture
def server():
    command = [sys.executable, "-uc", BUSY + "\\nprint(); input()"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield process
        process.kill()

def test_own(): exec(BUSY, {{}})
def test_fixture(busy): pass
def test_child(): subprocess.run([sys.executable, "-c", BUSY])
def test_watched(server): costs.watch(server.pid); server.stdout.readline()
def test_xfailed(): exec(BUSY, {{}}); pytest.xfail()
def test_failed(): assert False
"""


@pytest.mark.parametrize("workers", ["1", "2"])
def test_run_adds_the_cpu_time_of_passed_tests_to_the_record(tmp_path, workers):
    (tmp_path / "test_a.py").write_text(_SUITE)
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\naddopts = -p kit.costs -p kit.workers"
    )
    (tmp_path / RECORD).parent.mkdir()
    (tmp_path / RECORD).write_text('{"test_b.py::test_earlier": [1, 2, 3]}')
    variables = {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    subprocess.run(
        [sys.executable, "-m", "pytest", "--workers", workers],
        cwd=tmp_path,
        env=os.environ | variables,
        check=False,
    )

    # The times of other processes are rounded down to clock ticks.
    are_busy = {
        node_id.partition("::")[2]: [each > _BUSY_S * 0.7 for each in cost[:2]]
        for node_id, cost in read_record(tmp_path / RECORD).items()
    }
    assert are_busy.pop("test_watched")[0]
    assert are_busy == {
        "test_earlier": [True, True],
        "test_own": [True, False],
        "test_fixture": [False, True],
        "test_xfailed": [True, False],
        "test_child": [True, False],
    }


@pytest.mark.parametrize(
    ("options", "slow_tests"),
    [([], {"test_long"}), (["--hypothesis-profile=ci"], {"test_long", "test_short"})],
)
def test_slow_tests_and_other_profiles_have_a_separate_record(
    tmp_path, options, slow_tests
):
    (tmp_path / "test_a.py").write_text(
        "import pytest\n@pytest.mark.slow\ndef test_long(): pass\ndef test_short(): pass"
    )
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\nmarkers = slow\naddopts = -p kit.costs -p _hypothesis_pytestplugin"
    )
    (tmp_path / RECORD).parent.mkdir()
    (tmp_path / RECORD).write_text("{}")
    variables = {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    command = [sys.executable, "-m", "pytest", *options]
    subprocess.run(command, cwd=tmp_path, env=os.environ | variables, check=True)

    slow, other = (
        {node_id.partition("::")[2] for node_id in read_record(tmp_path / record)}
        for record in (SLOW_RECORD, RECORD)
    )
    assert (slow, other) == (slow_tests, {"test_long", "test_short"} - slow_tests)


_TIMED_SUITE = """
import pytest

@pytest.mark.parametrize("phase_s", [19, 21])
def test_default(phase_s): pass

@pytest.mark.timeout(130)
@pytest.mark.parametrize("phase_s", [21, 30])
def test_marked(phase_s): pass

@pytest.mark.timeout(0)
@pytest.mark.parametrize("phase_s", [1000])
def test_unlimited(phase_s): pass
"""

_FAKE_DURATIONS = """
def pytest_runtest_makereport(item, call):
    call.duration = item.callspec.params["phase_s"]
"""


@pytest.mark.parametrize("workers", ["1", "2"])
def test_run_lists_the_tests_that_used_over_half_of_their_timeout(tmp_path, workers):
    (tmp_path / "test_a.py").write_text(_TIMED_SUITE)
    (tmp_path / "conftest.py").write_text(_FAKE_DURATIONS)
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\ntimeout = 120\naddopts = -p kit.costs -p kit.workers -p pytest_timeout"
    )
    variables = {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    output = subprocess.check_output(
        [sys.executable, "-m", "pytest", "--workers", workers],
        cwd=tmp_path,
        env=os.environ | variables,
        text=True,
    )

    assert [line for line in output.splitlines() if " s  " in line] == [
        "90 of 130 s  test_a.py::test_marked[30]",
        "63 of 120 s  test_a.py::test_default[21]",
    ]


_RULES = f"test_a.py::*clickhouse*\n!test_a.py::test_kept\n{MARKER}"
_QUICK = {f"test_quick[{number}]": Cost(0.01) for number in range(20)}


@pytest.mark.parametrize(
    ("costs", "lines"),
    [
        ({"test_one": Cost(0.35)}, []),
        ({"test_one": Cost(0.1, fixtures_s=0.6)}, ["test_a.py"]),
        (_QUICK | {"test_one": Cost(0.1, fixtures_s=0.6)}, []),
        (_QUICK | {"test_one[1]": Cost(0.5)}, ["test_a.py::test_one"]),
        (_QUICK | {"test_one": Cost(wall_s=20)}, ["test_a.py::test_one"]),
        (_QUICK | {"test_one[clickhouse]": Cost(9), "test_kept": Cost(9)}, []),
        (_QUICK | {"TestMachine::runTest": Cost(0.5)}, ["test_a.py"]),
        (_QUICK | {"test_on": Cost(9)}, []),
    ],
)
def test_generated_lines_follow_the_record(tmp_path, costs, lines):
    (tmp_path / "test_a.py").write_text(
        "def test_one(): test_quick test_kept TestMachine"
    )
    record = {f"tests/test_a.py::{name}": cost for name, cost in costs.items()}

    text = regenerated(f"{_RULES}test_a.py::test_quick\n", record, tmp_path)

    assert text.removeprefix(_RULES).splitlines() == lines


def test_file_without_record_retains_its_lines_unless_it_is_deleted(tmp_path):
    (tmp_path / "test_b.py").touch()

    text = regenerated(f"{_RULES}test_b.py\ntest_c.py\n", {}, tmp_path)

    assert text == f"{_RULES}test_b.py\n"


def test_list_has_the_marker_once():
    assert EXPENSIVE_TESTS.read_text().count(MARKER) == 1


@pytest.mark.parametrize("text", ["", "[]", '{"a": null}'])
def test_damaged_record_is_replaced(tmp_path, text):
    (tmp_path / "test_a.py").write_text("def test_one(): pass")
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = -p kit.costs")
    (tmp_path / RECORD).parent.mkdir()
    (tmp_path / RECORD).write_text(text)
    variables = {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    subprocess.run(
        [sys.executable, "-m", "pytest"],
        cwd=tmp_path,
        env=os.environ | variables,
        check=True,
    )

    assert list(read_record(tmp_path / RECORD)) == ["test_a.py::test_one"]
