"""The scores of the committed recording, which `tests/data/accuracy/README.md` explains."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
COMMAND = (sys.executable, "-m", "benchmarks.accuracy.score", "tests/data/accuracy")
VERDICT = re.compile(r"^  (right|no reason|wrong place|missed) ", re.MULTILINE)


def _score(*options):
    return subprocess.check_output(
        [*COMMAND, "--details", *options], cwd=ROOT, text=True
    )


@pytest.fixture(scope="module")
def imported():
    return _score("--mode", "imported", "--rules")


def _total(output):
    [row] = (line.split() for line in output.splitlines() if line.startswith("total "))
    return " ".join(row[2:])


@pytest.mark.timeout(600)
def test_imported_recording_has_the_expected_scores(imported):
    assert VERDICT.findall(imported) == ["right", "no reason", *["right"] * 8], imported
    assert _total(imported) == "10 10 10 9/10 10/10 0 2 - - - -", imported


@pytest.mark.slow
@pytest.mark.timeout(1_800)
def test_live_replay_has_the_expected_scores():
    live = _score("--mode", "live")

    assert VERDICT.findall(live) == ["right", "no reason", *["right"] * 8], live
    assert _total(live) == "10 10 10 9/10 10/10 0 4 1.30 1 0 66 s", live


def test_baseline_has_the_expected_scores():
    assert _total(_score("--mode", "baseline")) == "10 10 - - - - 1 - - - -"


@pytest.mark.timeout(600)
def test_rules_option_counts_the_decisions_of_the_evaluator(imported):
    assert re.search(r"^\S+ +[1-9]\d* +[1-9]\d*$", imported, re.MULTILINE), imported
    assert "Rules that never decide: " in imported
