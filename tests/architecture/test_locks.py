"""The lock files are complete for every Python 3.11 patch release."""

import re
import tomllib
from importlib.metadata import requires

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from architecture.repository import ROOT
from zerostate.telemetry.program.advice import EXTRA, IN_EXTRA, PREFIX, SEPARATE


@pytest.mark.parametrize(
    "lock",
    ["requirements/dev.lock", "requirements/runtime.lock", "requirements/stack.lock"],
)
@pytest.mark.parametrize("python", ["3.11.0", "3.11.2", "3.11.99"])
def test_lock_includes_all_transitive_dependencies(lock, python):
    names = re.findall(r"^([\w.-]+)==", (ROOT / lock).read_text(), re.MULTILINE)
    environment = {"python_version": "3.11", "python_full_version": python, "extra": ""}

    needed = {
        canonicalize_name(requirement.name)
        for name in names
        for requirement in map(Requirement, requires(name) or [])
        if requirement.marker is None or requirement.marker.evaluate(environment)
    }

    assert needed
    assert needed - set(map(canonicalize_name, names)) == set()


def test_advice_agrees_with_the_extra():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lines = project["optional-dependencies"][EXTRA]
    suffixes = {Requirement(line).name.removeprefix(PREFIX) for line in lines}

    assert suffixes >= {*IN_EXTRA.values()}
    assert suffixes.isdisjoint(SEPARATE.values())
