"""The checks that CI omits if they have passed with the same inputs."""

import os
import re
import shutil
import subprocess

import pytest
import yaml

from architecture.repository import ROOT

_TARGETS = ("lint-platforms", "test-versions", "test-windows")


class _Clone:
    """A repository with the script, and a Makefile that runs `$DURING`."""

    def __init__(self, path):
        self.path = path / "clone"
        self.environ = {"PATH": os.environ["PATH"], "HOME": str(path)}
        (self.path / ".ci").mkdir(parents=True)
        shutil.copy(ROOT / ".ci/if-changed", self.path / ".ci")
        recipe = f'{" ".join(_TARGETS)}:\n\t@echo ran; eval "$$DURING"\n'
        (self.path / "Makefile").write_text(recipe)
        self.git("init")
        self.commit("src/a.py")

    def git(self, *arguments):
        identity = "-c", "user.name=test", "-c", "user.email=test@example.org"
        command = ["git", *identity, *arguments]
        subprocess.run(command, cwd=self.path, env=self.environ, check=True)

    def edit(self, name, line=""):
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        with (self.path / name).open("a") as file:
            file.write(f"{line}\n")

    def commit(self, name, line=""):
        self.edit(name, line)
        self.git("add", ".")
        self.git("commit", "--message", name)

    def runs(self, *arguments, code=0, **variables):
        result = subprocess.run(
            [self.path / ".ci/if-changed", *(arguments or ["test-windows"])],
            env=self.environ | variables,
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
        assert result.returncode == code
        return result.stdout.startswith("ran")


@pytest.fixture
def clone(tmp_path):
    return _Clone(tmp_path)


@pytest.mark.parametrize("target", _TARGETS)
def test_check_is_repeated_only_after_an_input_has_changed(clone, target):
    assert clone.runs(target)
    clone.commit("docs/a.md")
    assert not clone.runs(target)

    clone.commit("src/a.py")
    clone.commit("docs/a.md")

    assert clone.runs(target)


@pytest.mark.parametrize(
    ("target", "name"),
    [
        ("lint-platforms", "benchmarks/accuracy/score.py"),
        ("lint-platforms", "requirements/dev.lock"),
        ("test-versions", "tests/unit/telemetry/test_a.py"),
        ("test-versions", "tools/platforms/smoke_stack.py"),
        ("test-windows", "tests/e2e/test_portability.py"),
        ("test-windows", "tests/kit/wine.py"),
        ("test-windows", "src/zerostate/stack/server/connections.py"),
        ("test-windows", "src/zerostate/stack/store/segments/a/b.py"),
    ],
)
def test_check_is_repeated_after_one_of_its_own_inputs_has_changed(clone, target, name):
    clone.runs(target)
    clone.commit(name)

    assert clone.runs(target)


@pytest.mark.parametrize("package", ["stack", "trace_analysis"])
@pytest.mark.parametrize(
    "line",
    [
        "import pwd",
        "import resource",
        "from asyncio import start_unix_server",
        "    from signal import SIGHUP",
        "from zerostate._base.platform.files import lock",
        "text = open(name).read()",
    ],
)
def test_file_of_the_stack_is_an_input_while_it_uses_the_system(clone, package, line):
    name = f"src/zerostate/{package}/a.py"
    clone.runs()
    clone.commit(name, "import re")
    assert not clone.runs()

    clone.commit(name, line)
    assert clone.runs()
    clone.commit(name)
    assert clone.runs()
    clone.git("rm", name)
    clone.git("commit", "--message", "delete")
    assert clone.runs()


def test_pass_is_valid_in_a_fresh_clone(clone):
    clone.runs()
    clone.git("clone", ".", "../fresh")
    clone.path = clone.path.with_name("fresh")

    assert not clone.runs()


def test_failed_check_is_repeated(clone):
    assert clone.runs(code=2, DURING="false")
    assert clone.runs()


def test_pass_does_not_cover_other_targets_arguments_or_requirements(clone):
    clone.runs()

    assert clone.runs("lint-platforms")
    assert clone.runs(ZEROSTATE_REQUIRE="wine")
    assert clone.runs("test-windows", "ARGS=-x", ZEROSTATE_REQUIRE="wine")


@pytest.mark.parametrize("name", ["src/a.py", "src/new.py"])
def test_check_always_runs_with_uncommitted_inputs(clone, name):
    clone.runs()
    clone.edit(name)

    assert clone.runs()
    assert clone.runs()


def test_pass_is_not_recorded_if_an_input_changed_meanwhile(clone):
    clone.runs(DURING="touch src/new.py")
    (clone.path / "src/new.py").unlink()

    assert clone.runs()


def test_check_always_runs_without_a_repository(clone):
    shutil.rmtree(clone.path / ".git")

    assert clone.runs()
    assert clone.runs()


def test_only_the_pass_of_unpinned_versions_expires(clone, tmp_path):
    for target in _TARGETS:
        clone.runs(target)
    (tmp_path / "date").write_text("#!/bin/sh\necho 2000-01-01\n")
    (tmp_path / "date").chmod(0o755)
    path = f"{tmp_path}:{os.environ['PATH']}"

    assert [each for each in _TARGETS if clone.runs(each, PATH=path)] == [
        "test-versions"
    ]


def test_nightly_workflow_runs_every_check_that_ci_may_omit():
    omitted = re.findall(r"\.ci/if-changed ([\w-]+)", (ROOT / ".ci/run").read_text())
    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())
    job = workflow["jobs"]["platforms"]

    nightly = [each.split()[0] for each in job["strategy"]["matrix"]["target"]]

    assert sorted(omitted) == sorted(nightly) == list(_TARGETS)
    assert job["steps"][-1]["run"] == ".ci/run ${{ matrix.target }}"
