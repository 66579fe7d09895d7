"""The division of the tests by cost and into shards."""

import os
import re
import subprocess
import sys
from fnmatch import filter as matching

import pytest
import yaml

from architecture.repository import ROOT
from kit.areas import TESTS
from kit.selection import LONG_TIMEOUT_S, TURNS, cost_of, listed_cost, patterns

_FILES = [
    f"{folder}/test_{folder}{n}.py" for folder in ("unit", "e2e") for n in range(5)
]


def test_every_pattern_matches_a_test():
    files = [each.relative_to(TESTS).as_posix() for each in TESTS.rglob("test_*.py")]

    def matches(pattern):
        file, _, name = pattern.removeprefix("!").partition("::")
        text = f"def {name}(" if name.isidentifier() else name.strip("*")
        return any(text in (TESTS / each).read_text() for each in matching(files, file))

    assert [each for each in patterns() if not matches(each)] == []


@pytest.mark.parametrize(
    ("name", "cost"),
    [
        ("unit/test_new.py::test_new", "cheap"),
        ("e2e/page/test_new.py::test_new", "expensive"),
        ("e2e/test_demo.py::test_task", "cheap"),
        ("e2e/test_tutorials.py::test_incident", "cheap"),
        ("e2e/test_run.py::test_script", "cheap"),
        ("contract/test_new.py::test_new[embedded]", "cheap"),
        ("contract/test_new.py::test_new[clickhouse-1]", "expensive"),
    ],
)
def test_cost_follows_the_last_matching_pattern(name, cost):
    assert cost_of(f"tests/{name}") == cost


@pytest.mark.parametrize(
    ("name", "cost"), [("test_one[1]", "expensive"), ("test_one_more", None)]
)
def test_pattern_of_a_function_matches_only_its_parameters(name, cost):
    assert listed_cost(f"tests/test_a.py::{name}", ("test_a.py::test_one",)) == cost


@pytest.fixture
def selected(tmp_path):
    """Return a function that lists the files that pytest's options select of `_FILES`."""
    for name in _FILES:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("def test_one(): pass")
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = -p kit.selection --co -q")
    variables = {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(*options, pattern=r"(\S+)::test_one"):
        output = subprocess.run(
            [sys.executable, "-m", "pytest", *options],
            cwd=tmp_path,
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        ).stdout
        return re.findall(pattern, output)

    return run


@pytest.mark.parametrize(
    "options", [("--cost=cheap", "--cost=expensive"), ("--shard=1/2", "--shard=2/2")]
)
def test_parts_have_every_test_once(selected, options):
    first, second = map(selected, options)

    assert sorted(first + second) == sorted(_FILES)


@pytest.mark.parametrize("option", ["e2e/test_e2e1.py", "-ktest_e2e1"])
def test_named_test_runs_whatever_it_costs(selected, option):
    assert selected("--cost=cheap", option) == ["e2e/test_e2e1.py"]


_VARIANTS = """
import pytest
from pytest import mark, param

@mark.slow
@mark.parametrize("a", [param(n, marks=mark.rotated(n)) for n in range(4)])
@mark.parametrize("b", [param(n, marks=mark.rotated(n)) for n in range(2)])
def test_rotated(a, b): pass

@mark.slow
def test_only_slow(): pass

@mark.rotated(0)
def test_not_slow(): pass
"""


def test_consecutive_seeds_run_each_rotated_variant_once(selected, tmp_path):
    (tmp_path / "test_variants.py").write_text(_VARIANTS)

    def names(*options):
        return selected(*options, pattern=r"(?m)^test_variants.py::(\S+)$")

    everything = names()
    runs = [names(f"--rotate={seed}") for seed in range(7, 7 + TURNS)]

    always = ["test_only_slow", "test_not_slow"]
    assert [run[2:] for run in runs] == [always] * TURNS
    assert sorted(name for run in runs for name in run[:2]) == sorted(everything[:-2])
    assert names("--rotate=7", "test_variants.py") == everything


def test_expensive_test_has_the_long_timeout(request):
    assert request.node.get_closest_marker("timeout").args == (LONG_TIMEOUT_S,)


def test_ci_runs_both_classes():
    makefile, script = ((ROOT / name).read_text() for name in ("Makefile", ".ci/run"))
    costs = dict(re.findall(r"(?m)^([\w-]+):.*\n\t.*--cost (\w+) ", makefile))

    targets = re.findall(r"(?m)^make (\S+) .*\|\| failed=1$", script)

    assert [costs[each] for each in targets if each in costs] == ["cheap", "expensive"]


@pytest.mark.parametrize(("variables", "shard"), [([], "1/1"), (["SHARD=2/6"], "2/6")])
def test_slow_target_selects_only_by_mark_and_shard(variables, shard):
    """A list of files would omit the tests that a fixture marks as slow."""
    command = ["make", "--dry-run", "test-slow", "FULL=", *variables]
    environ = {"PATH": os.environ["PATH"]}  # without the variables of an outer `make`

    recipe = subprocess.check_output(command, cwd=ROOT, env=environ, text=True)

    assert '-m "slow or property"' in recipe
    assert recipe.split()[-2:] == ["--shard", shard]
    assert "tests/" not in recipe


@pytest.mark.parametrize(("variables", "budget_s"), [([], 20), (["BUDGET_S=0"], 0)])
def test_slow_target_rotates_by_its_seed_and_has_a_budget(variables, budget_s):
    command = ["make", "--dry-run", "test-slow", "FULL=", *variables]
    environ = {"PATH": os.environ["PATH"]}

    recipe = subprocess.check_output(command, cwd=ROOT, env=environ, text=True)

    assert f"--budget-s {budget_s} --rotate $seed " in recipe


def job_of(workflow, name):
    text = (ROOT / ".github/workflows" / workflow).read_text()
    return yaml.safe_load(text)["jobs"][name]


@pytest.mark.parametrize(
    ("workflow", "job"), [("ci.yml", "test"), ("nightly.yml", "slow")]
)
def test_workflow_fetches_the_released_commits(workflow, job):
    """The tests of mixed versions are skipped in a shallow clone."""
    steps = job_of(workflow, job)["steps"]

    (checkout,) = (each for each in steps if "checkout" in each.get("uses", ""))

    assert checkout["with"]["fetch-depth"] == 0


def test_nightly_workflow_runs_every_shard():
    job = job_of("nightly.yml", "slow")

    shards = job["strategy"]["matrix"]["shard"]

    assert shards == [f"{n + 1}/{len(shards)}" for n in range(len(shards))]
    # Consecutive seeds cover all rotated variants.
    *_, slow, cheap = job["steps"]
    assert slow["run"] == (
        ".ci/run test-slow SHARD=${{ matrix.shard }} SEED=${{ github.run_number }}"
    )
    assert cheap["run"] == '.ci/run test ARGS="--shard ${{ matrix.shard }}"'
    assert cheap["env"] == {"ZEROSTATE_TEST_SEED": "${{ github.run_number }}"}
