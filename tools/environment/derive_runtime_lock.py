"""Derive requirements/runtime.lock and requirements/stack.lock from requirements/dev.lock.

The runtime lock contains the dependencies of ``make demo``: the closure of
``zerostate[all]`` and the build backend, without test and lint tools. The stack lock
contains those of the image's target ``stack``: the closure of ``zerostate[stack,clickhouse]``.
Versions and hashes are copied from requirements/dev.lock, so the files cannot disagree.

Run it in an environment installed from requirements/dev.lock: the closure is computed from
the installed packages' metadata.

    python tools/environment/derive_runtime_lock.py            write the files
    python tools/environment/derive_runtime_lock.py --check    exit 1 if one is stale
"""

import re
import sys
import tomllib
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
FULL_LOCK = ROOT / "requirements/dev.lock"
HEADER = """\
# Dependencies of {}: the subset of requirements/dev.lock that zerostate[{}] requires.
# Derived by tools/environment/derive_runtime_lock.py (`make lock`); do not edit.
"""


def main() -> int:
    full_lock = FULL_LOCK.read_text()
    stack = ("stack", "clickhouse", "cli", "instrumentations")
    runtime = declared_requirements((*stack, "node", "mcp"), with_build=True)
    locks = {
        "requirements/runtime.lock": HEADER.format("`make demo`", "all")
        + render(full_lock, runtime),
        "requirements/stack.lock": HEADER.format(
            "the stack's image", "stack,clickhouse"
        )
        + render(full_lock, declared_requirements(stack, with_build=False)),
    }
    status = 0
    for name, text in locks.items():
        if "--check" not in sys.argv[1:]:
            (ROOT / name).write_text(text)
        elif (ROOT / name).read_text() != text:
            print(f"{name} is stale: run `make lock`", file=sys.stderr)
            status = 1
    return status


def declared_requirements(
    names: tuple[str, ...], *, with_build: bool
) -> list[Requirement]:
    """Return the requirements in pyproject.toml of the project and the extras `names`."""
    pyproject = tomllib.loads((ROOT / "pyproject.toml").read_text())
    project = pyproject["project"]
    extras = project["optional-dependencies"]
    declared = [
        *(pyproject["build-system"]["requires"] if with_build else ()),
        *project["dependencies"],
        *(line for name in names for line in extras[name]),
    ]
    requirements = [Requirement(line) for line in declared]
    # An extra may include another by requiring the project itself.
    return [
        requirement
        for requirement in requirements
        if requirement.name != project["name"]
        and (requirement.marker is None or requirement.marker.evaluate())
    ]


def render(full_lock: str, roots: list[Requirement]) -> str:
    """Return the entries of `full_lock` that `roots` need, in its order.

    Raises:
        SystemExit: A needed package is not in the lock.
    """
    entries = parse_lock(full_lock)
    needed = closure(roots)
    if absent := sorted(needed - entries.keys()):
        raise SystemExit(f"not in requirements/dev.lock: {', '.join(absent)}")
    return "".join(entries[name] for name in sorted(needed))


def parse_lock(text: str) -> dict[str, str]:
    """Return each entry of a pip-compile lock by its name, without comments."""
    entries: dict[str, str] = {}
    for entry in re.split(r"(?m)^(?=[A-Za-z0-9])", text):
        match = re.match(r"[A-Za-z0-9._-]+", entry)
        if match is None:
            continue
        lines = [
            line
            for line in entry.splitlines()
            if line.strip() and not line.lstrip().startswith("#")
        ]
        entries[canonicalize_name(match.group())] = "\n".join(lines) + "\n"
    return entries


def closure(roots: list[Requirement]) -> set[str]:
    """Return the canonical names of `roots` and their dependencies on this platform."""
    extras_of: dict[str, set[str]] = {}
    todo = list(roots)
    while todo:
        requirement = todo.pop()
        name = canonicalize_name(requirement.name)
        if name in extras_of and requirement.extras <= extras_of[name]:
            continue
        extras = extras_of.setdefault(name, set())
        extras |= requirement.extras
        for line in metadata.requires(name) or []:
            child = Requirement(line)
            if child.marker is None or any(
                child.marker.evaluate({"extra": extra}) for extra in {"", *extras}
            ):
                todo.append(child)
    return set(extras_of)


if __name__ == "__main__":
    sys.exit(main())
