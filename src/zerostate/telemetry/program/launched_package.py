"""The installed package that a command launches, which is then the application.

A package is launched by its command, by ``-m``, or as a server's
``package.module:app``, and subprocesses inherit it. Code outside site-packages takes
precedence, so that a tool does not hide the code that it runs. Servers and runners such
as ``flask``, ``celery`` and ``pytest`` are never the application.

Its version is not the service's if it appears to be a framework: an argument names a
Python file or another module, or code in the working directory imports the package.
"""

import os
import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib.machinery import PathFinder
from itertools import islice
from pathlib import Path
from typing import Final

from zerostate.telemetry.program.command_line import RUNNERS, Program, describe_program
from zerostate.telemetry.runtime.distributions import versions_in
from zerostate.telemetry.settings.resource import REPOSITORY

MAX_LAUNCHER_BYTES: Final = 256 << 10
"""The part of a command that is read. On Windows, its source follows 100 KB of code."""

MAX_ENTRIES: Final = 1000
"""Entries of each directory, and source files in all, in which imports are searched."""

MAX_PACKAGE_DEPTH: Final = 3
"""Levels of packages below the working directory that are searched."""

MAX_IMPORTS_BYTES: Final = 8 << 10
"""The start of a source file that is read, which has its imports."""

_VARIABLE: Final = "_ZEROSTATE_RUN_PACKAGE"
_VERSION_VARIABLE: Final = "_ZEROSTATE_RUN_PACKAGE_VERSION"
_SCRIPT_ARGUMENT: Final = re.compile(r"\.(py|ipynb)(:|$)")
_MODULE_ARGUMENT: Final = re.compile(r"(\w+(?:[.:][^\W\d]\w*)*)(\(.*\))?")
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
    """Return the version of the application in `package`; nothing if it is a framework.

    The command of a framework runs the user's code, whose version is unknown. A child
    process follows its parent, because its own arguments no longer name that code.
    """
    if REPOSITORY:  # the revision is the version
        return ""
    name = package.stem
    inherited_name, _, version = os.environ.get(_VERSION_VARIABLE, "").partition("=")
    if inherited_name != name:
        version = _distribution_version(package)
        if version and _runs_other_code(name):
            version = ""
        os.environ[_VERSION_VARIABLE] = f"{name}={version}"
    return version


def _runs_other_code(name: str) -> bool:
    """Return whether the launched package `name` appears to run code that is not its own."""
    program = describe_program(sys.orig_argv)
    is_command = program.name.partition(".")[0] == name
    if program.is_server and program.package == name and not is_command:
        return False  # the server is the framework
    try:
        return _names_code(sys.argv[1:], name) or _is_imported_by_project(name)
    except (OSError, ValueError):  # such as a working directory that is not readable
        return False


def _names_code(arguments: Sequence[str], name: str) -> bool:
    """Return whether an argument is a script, or a module outside the package `name`."""
    for argument in arguments:
        word = argument.partition("=")[2] if argument.startswith("-") else argument
        if _SCRIPT_ARGUMENT.search(word):
            return True
        found = _MODULE_ARGUMENT.fullmatch(word)
        if found and not os.path.isfile(word):  # noqa: PTH113  # never raises
            module, *following = re.split("[.:]", found[1])
            if module != name and _is_module(module, following):
                return True
    return False


def _is_module(name: str, following: Sequence[str]) -> bool:
    """Return whether `name` is a module, in an argument whose other parts are `following`."""
    directory = Path.cwd()
    # A plain word may be a subcommand that shares its name with an installed module.
    spec = PathFinder.find_spec(
        name, [str(directory), *(sys.path if following else ())]
    )
    if spec is None or spec.origin:
        return spec is not None
    # Any directory can be imported, so this one must have the next part.
    return bool(
        following and PathFinder.find_spec(following[0], [str(directory / name)])
    )


def _is_imported_by_project(name: str) -> bool:
    """Return whether code in the working directory imports the package `name`."""
    directory = Path.cwd()
    own_files = (f"{name}/__init__.py", f"src/{name}/__init__.py", f"{name}.py")
    if any((directory / file).is_file() for file in own_files):
        return False  # the source of the application itself
    statement = re.compile(
        rb"^\s*(from|import) %b\b" % re.escape(name.encode()), re.MULTILINE
    )
    for path in islice(_sources(directory, MAX_PACKAGE_DEPTH), MAX_ENTRIES):
        with suppress(OSError), path.open("rb") as file:
            if statement.search(file.read(MAX_IMPORTS_BYTES)):
                return True
    return False


def _sources(directory: Path, depth: int) -> Iterator[Path]:
    """Yield the modules in `directory`, and in `depth` levels of its packages."""
    with suppress(OSError), os.scandir(directory) as listing:
        for entry in islice(listing, MAX_ENTRIES):
            if entry.name.endswith(".py") and entry.is_file():
                yield Path(entry)
            elif depth and entry.is_dir() and _is_package(Path(entry)):
                yield from _sources(Path(entry), depth - 1)


def _is_package(directory: Path) -> bool:
    return os.path.isfile(directory / "__init__.py")  # noqa: PTH113  # never raises


def _distribution_version(package: Path) -> str:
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
