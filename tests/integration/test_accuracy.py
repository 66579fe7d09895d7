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


@pytest.fixture(scope="module")
def live():
    return _score("--mode", "live")


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("mode", "verdicts", "total"),
    [
        ("imported", ["right", "missed", "right", "right"], "4 3 3 1/2 - 0 - - - -"),
        ("live", ["right", "missed", "right", "missed"], "4 2 2 0/2 - 0 1.00 0 2 53 s"),
    ],
    ids=["imported", "live"],
)
def test_shop_recording_has_the_expected_scores(request, mode, verdicts, total):
    output = request.getfixturevalue(mode)

    rows = [line.split() for line in output.splitlines() if line.startswith("total ")]
    assert VERDICT.findall(output) == verdicts, output
    assert rows == [["total", mode, *total.split()]], output


def test_rules_option_counts_the_decisions_of_the_evaluator(imported):
    assert re.search(r"^\S+ +[1-9]\d* +[1-9]\d*$", imported, re.MULTILINE), imported
    assert "Rules that never decide: " in imported
