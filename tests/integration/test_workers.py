"""The ``--workers`` pytest plugin, run on small generated test suites."""

import os
import subprocess
import sys
from pathlib import Path

KIT = Path(__file__).parents[1]

SHARED = """
import os, pytest

@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    yield tmp_path_factory.mktemp("shared")
    print("shared no more")

def test_good(shared): shared.joinpath("file").touch()
def test_bad(shared): assert not shared.joinpath("file").exists(), "it is shared"
"""

CRASHING = """
import os

def test_before(): pass
def test_death(): os._exit(7)
def test_after(): pass
"""


def run(folder, *options):
    result = subprocess.run(
        [
            *(sys.executable, "-m", "pytest", "-q", "-p", "kit.workers"),
            *("-c", os.devnull),
            *("--rootdir", folder, "--workers", "2", *options),
        ],
        cwd=folder,
        env={
            **os.environ,
            "PYTHONPATH": str(KIT),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        },
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    return result.returncode, result.stdout


def test_each_test_is_reported_once_even_if_its_worker_dies(tmp_path):
    (tmp_path / "test_shared.py").write_text(SHARED)
    (tmp_path / "test_deadly.py").write_text(CRASHING)

    basetemp = tmp_path / "places"

    code, output = run(tmp_path, "--basetemp", basetemp)

    assert code == 1
    assert "2 failed, 3 passed in" in output
    # The two initial workers, and the replacement for the one that died.
    assert len(list(basetemp.glob("w*"))) == 3
    assert "AssertionError: it is shared" in output
    assert "worker exited with code 7" in output
    # The fixture is torn down once, by the worker that created it.
    assert output.count("shared no more") == 1
    assert "FAILED test_deadly.py::test_death" in output


ORPHANING = """
import os

reader, writer = os.pipe()

def test_death():
    if not os.fork():
        # The child lives until the run has ended.
        os.close(writer)
        os.read(reader, 1)
    os._exit(7)
"""


def test_death_of_a_worker_is_noticed_while_its_child_lives(tmp_path):
    (tmp_path / "test_orphaning.py").write_text(ORPHANING)

    code, output = run(tmp_path)

    assert code == 1
    assert "worker exited with code 7" in output


def test_exit_of_a_test_ends_the_run(tmp_path):
    (tmp_path / "test_exiting.py").write_text(
        "import pytest\ndef test_exit(): pytest.exit('no disk', 7)\ndef test_after(): pass"
    )

    code, output = run(tmp_path)

    assert code == 7
    assert "Exit: no disk" in output
    assert "passed" not in output


def test_alone_test_finishes_before_others_start(tmp_path):
    for name in "abc":
        (tmp_path / f"test_{name}.py").write_text(
            "import os\ndef test_later(): assert os.path.exists('ended')"
        )
    (tmp_path / "test_b_alone.py").write_text(
        "import pytest\n@pytest.mark.alone\ndef test_first(): open('ended', 'w').close()"
    )

    code, output = run(tmp_path, "-o", "markers=alone")

    assert (code, "4 passed in" in output) == (0, True), output


def test_exitfirst_stops_at_first_failure(tmp_path):
    for name in "abcdefgh":
        (tmp_path / f"test_{name}.py").write_text("def test_bad(): assert not 1")

    code, output = run(tmp_path, "--exitfirst")

    assert code == 1
    assert "1 failed in" in output
