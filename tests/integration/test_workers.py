"""``--workers``, with which `make test` runs these tests, on some tests of its own."""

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

DEADLY = """
import os

def test_before(): pass
def test_death(): os._exit(7)
def test_after(): pass
"""


def run(folder, *options):
    done = subprocess.run(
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
    return done.returncode, done.stdout


def test_each_test_is_told_of_once_whatever_becomes_of_its_process(tmp_path):
    (tmp_path / "test_shared.py").write_text(SHARED)
    (tmp_path / "test_deadly.py").write_text(DEADLY)

    places = tmp_path / "places"

    code, told = run(tmp_path, "--basetemp", places)

    assert code == 1
    assert "2 failed, 3 passed in" in told
    # One each: of the two, and of who took the place of the one that died.
    assert len(list(places.glob("worker-*"))) == 3
    assert "AssertionError: it is shared" in told
    assert "the process that ran it ended with exit code 7" in told
    # By the worker that made it, after the last test that needs it.
    assert told.count("shared no more") == 1
    assert "FAILED test_deadly.py::test_death" in told


def test_a_test_that_needs_the_machine_has_ended_before_others_begin(tmp_path):
    for name in "abc":
        (tmp_path / f"test_{name}.py").write_text(
            "import os\ndef test_later(): assert os.path.exists('ended')"
        )
    (tmp_path / "test_b_alone.py").write_text(
        "import pytest\n@pytest.mark.alone\ndef test_first(): open('ended', 'w').close()"
    )

    code, told = run(tmp_path, "-o", "markers=alone")

    assert (code, "4 passed in" in told) == (0, True), told


def test_it_ends_with_the_first_failure_when_asked_to(tmp_path):
    for name in "abcdefgh":
        (tmp_path / f"test_{name}.py").write_text("def test_bad(): assert not 1")

    code, told = run(tmp_path, "--exitfirst")

    assert code == 1
    assert "1 failed in" in told
