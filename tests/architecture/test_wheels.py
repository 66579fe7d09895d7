"""Installation on macOS and Windows needs no compiler, according to .ci/platforms.lock."""

import re
import tomllib
from functools import cache
from pathlib import Path

import pytest
from packaging import tags
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name, parse_wheel_filename

ROOT = Path(__file__).resolve().parents[2]
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PYTHONS = re.findall(
    r"Python :: (3\.\d+)", " ".join(PYPROJECT["project"]["classifiers"])
)
SYSTEMS = [("darwin", "arm64"), ("darwin", "x86_64"), ("win32", "AMD64")]
EXTRAS = ("stack", "cli", "instrumentations", "mcp", "clickhouse", "node")

each_target = pytest.mark.parametrize(
    ("system", "machine", "python"),
    [(*system, python) for system in SYSTEMS for python in PYTHONS],
)


@cache
def lock():
    """Return each locked requirement with the tags of its wheels."""
    text = (ROOT / ".ci/platforms.lock").read_text()
    entries = []
    for entry in re.split(r"(?m)^(?=\w)", text)[1:]:
        wheels = re.findall(r"# (\S+\.whl)", entry)
        assert len(wheels) == entry.count("--hash=")
        found = {tag for wheel in wheels for tag in parse_wheel_filename(wheel)[3]}
        entries.append((Requirement(entry.splitlines()[0].rstrip(" \\")), found))
    return entries


def applies(requirement, system, machine, python):
    return requirement.marker is None or requirement.marker.evaluate(
        {
            "sys_platform": system,
            "os_name": "nt" if system == "win32" else "posix",
            "platform_system": "Windows" if system == "win32" else "Darwin",
            "platform_machine": machine,
            "python_version": python,
            "python_full_version": f"{python}.0",
        }
    )


def supported_tags(system, machine, python):
    version = tuple(map(int, python.split(".")))
    # The only release of google-re2 for Python 3.15 needs macOS 15.
    macos = (15, 0) if version >= (3, 15) else (13, 0)
    platforms = (
        ["win_amd64"] if system == "win32" else [*tags.mac_platforms(macos, machine)]
    )
    abi = f"cp{python.replace('.', '')}"
    return {
        *tags.cpython_tags(version, [abi], platforms),
        *tags.compatible_tags(version, abi, platforms),
    }


def declared(*extras):
    project = PYPROJECT["project"]
    lines = [*PYPROJECT["build-system"]["requires"], *project["dependencies"]]
    lines += [
        line for name in extras for line in project["optional-dependencies"][name]
    ]
    return [Requirement(line) for line in lines if not line.startswith("zerostate[")]


@each_target
def test_every_locked_package_has_a_wheel(system, machine, python):
    supported = supported_tags(system, machine, python)
    without_wheel = [
        str(requirement)
        for requirement, found in lock()
        if applies(requirement, system, machine, python) and found.isdisjoint(supported)
    ]
    assert without_wheel == []


@each_target
def test_lock_satisfies_the_declared_requirements(system, machine, python):
    """The extra `node` is included because it must be empty on these systems."""
    versions = {
        canonicalize_name(requirement.name): str(requirement.specifier).removeprefix(
            "=="
        )
        for requirement, _ in lock()
        if applies(requirement, system, machine, python)
    }
    unsatisfied = [
        str(requirement)
        for requirement in declared(*EXTRAS)
        if applies(requirement, system, machine, python)
        and versions.get(canonicalize_name(requirement.name), "0")
        not in requirement.specifier
    ]
    assert unsatisfied == [], "run `make lock`"
