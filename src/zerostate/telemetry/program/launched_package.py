"""The installed package that a command launches, which is then the application."""

import os
import re
from contextlib import suppress
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Final

from zerostate.telemetry.program.command_line import RUNNERS, Program
from zerostate.telemetry.runtime.distributions import versions_in

MAX_LAUNCHER_BYTES: Final = 256 << 10
"""The part of a command that is read. On Windows, its source follows 100 KB of code."""

_VARIABLE: Final = "_ZEROSTATE_RUN_PACKAGE"
_ENTRY_POINT: Final = re.compile(
    rb"^from (\w+)[\w.]* import (\w+)\s.{0,500}sys\.exit\(\2\b",
    re.MULTILINE | re.DOTALL,
)


def find_launched_package(program: Program, script: str) -> Path | None:
    """Return the directory of the package, or the file of a single module.

    A child that names none, such as a server's worker, has that of its parent.

    Args:
        script: The value of ``sys.argv[0]``.
    """
    for name in (program.package or _entry_package(script), os.environ.get(_VARIABLE)):
        spec = PathFinder.find_spec(name) if name and name not in RUNNERS else None
        if spec is None:
            continue
        path = Path(
            next(iter(spec.submodule_search_locations or ()), spec.origin or "")
        )
        if path.parent.name in {"site-packages", "dist-packages"}:
            os.environ[_VARIABLE] = spec.name
            return path
    return None


def package_version(package: Path) -> str:
    """Return the version of the distribution that is named after `package`, if any."""
    versions, name = versions_in(package.parent), package.stem.lower()
    # Such as ``matrix_synapse`` for ``synapse``.
    similar = [each for each in versions if name in each.split("_")]
    return versions.get(name) or (versions[similar[0]] if len(similar) == 1 else "")


def _entry_package(script: str) -> str:
    """Return the package that a console script calls."""
    path = Path(script)
    # Reading a pipe would take the program from the interpreter.
    with suppress(OSError, ValueError):
        if path.parent.name in {"bin", "Scripts"} and path.is_file():
            with path.open("rb") as file:
                if found := _ENTRY_POINT.search(file.read(MAX_LAUNCHER_BYTES)):
                    return found[1].decode()
    return ""
