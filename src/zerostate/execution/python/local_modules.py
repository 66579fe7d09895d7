"""The search for the modules that a script imports from its own directory.

The script is not run. An import is followed if it is unconditional, also in a function
or as ``import_module`` with a literal name. One under a condition, in a loop, in an
``except``, ``else`` or ``finally`` clause, or with a handler of ``ImportError`` that
continues, is only named in a warning. So is a file whose name the standard library, a
dependency or ``--file`` provides. The script's own ``if __name__ == "__main__"`` is not
a condition.

A missing module is an error if only imports, definitions and constants precede its
import. It is a warning after other code, or if a ZIP file or a dependency may provide
it. It is not reported with a custom interpreter, or for a file that this Python cannot
parse.
"""

import os
import re
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, final

from zerostate.execution.python.imports import Import, Need, analyse, is_standard

MAX_MODULES: Final = 1000
"""Maximum number of modules that are added; their paths must fit in a request to the node."""

MAX_SOURCE_BYTES: Final = 4 << 20
"""Maximum size of a file that is parsed, which takes about 100 times as much memory."""

# Unlike Path.is_file, os.path.isfile tolerates an inaccessible directory.
# ruff: noqa: PTH113


@dataclass(slots=True)
class LocalModules:
    files: dict[str, Path] = field(default_factory=dict)
    """The files to add to the task, by name."""

    omitted: set[str] = field(default_factory=set)
    """Files that the script may import, but that are not added.

    Their import is guarded, like that of local settings, they would hide or change
    another module, or they are beyond `MAX_MODULES`.
    """

    missing: dict[str, str] = field(default_factory=dict)
    """Top-level modules that nothing supplies, each with a file that imports it."""

    fatal: str | None = None
    """The missing module without which the script cannot start, if that is certain."""


def find_modules(
    script: str, files: Mapping[str, Path], packages: Mapping[str, bytes | memoryview]
) -> LocalModules:
    """Follow the imports of `script`, one of the task's `files`, without running any code.

    A module is not added if the standard library, `files` or the files of the
    dependencies, `packages`, have one of that name.
    """
    found = _Search(script, files, packages).run()
    if found.fatal and _may_provide(found.fatal, files.values(), packages):
        found.fatal = None
    return found


@final
class _Search:
    def __init__(
        self, script: str, files: Mapping[str, Path], packages: Iterable[str]
    ) -> None:
        self._script, self._files = script, files
        self._directory = files[script].resolve().parent
        self._installed = {_stem(name.split("/")[1]) for name in packages}
        # A module counts in any directory, because the task can extend its search path.
        self._supplied = {part for name in files for part in _stem(name).split("/")}
        # Given modules that a file beside the script must not hide or mix with.
        self._relocated = {
            _stem(name).removesuffix("/__init__").rpartition("/")[2]
            for name in files
            if name != _stem(name) and self._is_relocated(name)
        }
        self._given_packages = {
            parent.as_posix()
            for name in files
            if name != _stem(name)
            for parent in Path(name).parents
        }
        self._found = LocalModules()
        self._visited: dict[str, Need] = {script: Need.LEADING}
        self._is_inert = True

    def run(self) -> LocalModules:
        # A stack follows the order of execution, without a limit on the depth.
        stack = [self._visit(self._script, self._files[self._script], Need.LEADING)]
        while stack:
            if imported := next(stack[-1], None):
                stack.append(self._visit(*imported))
            else:
                stack.pop()
        self._found.omitted -= self._found.files.keys()
        return self._found

    def _visit(
        self, name: str, path: Path, most: Need
    ) -> Iterator[tuple[str, Path, Need]]:
        """Yield the files that a file imports and that have not been visited."""
        source = _source(path)
        analysis = analyse(name, source or b"", is_main=name == self._script)
        for entry in sorted(analysis.imports, key=lambda entry: -entry.need):
            need = min(most, entry.need)
            located = dict(self._locate(entry))
            if self._is_shadowed(entry.package):
                self._found.omitted |= located.keys() - self._files.keys()
                located.clear()
            if not located and not is_standard(entry.package):
                self._check(entry.package, name, need)
            for file, location in located.items():
                if self._add(file, location, need):
                    # A member may be an attribute that hides a submodule.
                    is_member = _depth(file) > entry.module.count(".")
                    yield (
                        file,
                        location,
                        min(need, Need.TOP_LEVEL) if is_member else need,
                    )
        if source is None or not analysis.is_inert:
            self._is_inert = False

    def _is_shadowed(self, package: str) -> bool:
        return is_standard(package) or any(
            package in each for each in (self._installed, self._relocated, self._files)
        )

    def _locate(self, entry: Import) -> Iterator[tuple[str, Path]]:
        for module in entry.candidates():
            base = module.replace(".", "/")
            for name in (f"{base}/__init__.py", f"{base}.py"):
                path = self._files.get(name, self._directory / name)
                if os.path.isfile(path):
                    yield name, path
                    if name == f"{base}.py" and len(module) <= len(entry.module):
                        return  # it hides a directory of the same name
                    break

    def _add(self, name: str, path: Path, need: Need) -> bool:
        """Include a file in the task if it is needed, and return whether to visit it."""
        # A given file is visited again if its first import was guarded and this one is not.
        earlier = self._visited.get(name)
        if earlier is not None and not earlier <= Need.CONDITIONAL < need:
            return False
        if name not in self._files:
            if _stem(name).removesuffix("/__init__") in self._given_packages:
                # The given modules form a namespace package, which this file would replace.
                self._found.omitted.add(name)
                self._is_inert = False
                return False
            is_full = len(self._found.files) == MAX_MODULES
            if need <= Need.CONDITIONAL or is_full or not os.access(path, os.R_OK):
                self._found.omitted.add(name)
                return False
            self._found.files[name] = path
        self._visited[name] = need
        return True

    def _check(self, package: str, importer: str, need: Need) -> None:
        if package in self._supplied:
            self._is_inert = False  # its code is not analysed
        elif package not in self._installed and need >= Need.IN_FUNCTION:
            self._found.missing.setdefault(package, importer)
            # The private modules of the standard library vary between versions.
            if need is Need.LEADING and self._is_inert and package[0] != "_":
                self._found.fatal = self._found.fatal or package

    def _is_relocated(self, name: str) -> bool:
        """Return whether a given file may be a top-level module from another directory."""
        if parent := name.removesuffix("/__init__.py").rpartition("/")[0]:
            return f"{parent}/__init__.py" not in self._files
        paths = self._files[name], self._directory / name
        return len(set(map(os.path.realpath, paths))) > 1


def _stem(name: str) -> str:
    return name.removesuffix(".py").removesuffix(".pyc")


def _depth(name: str) -> int:
    return name.removesuffix("/__init__.py").count("/")


def _source(path: Path) -> bytes | None:
    try:
        return path.read_bytes() if path.stat().st_size <= MAX_SOURCE_BYTES else None
    except OSError:
        return None  # reported when the task's files are loaded


def _may_provide(
    module: str, files: Iterable[Path], packages: Mapping[str, bytes | memoryview]
) -> bool:
    """Return whether a module may be in an archive, or be made importable by a dependency."""
    if any(os.path.isfile(path) and zipfile.is_zipfile(path) for path in files):
        return True
    hook = re.compile(rb"sys\.(?:meta_path|path)\b|sys\.modules(?:\[.+\] *= |\.[su])")
    hooked = {
        name.split("/")[1]
        for name, source in packages.items()
        if name.endswith(".py") and hook.search(source)
    }
    quoted = re.compile(f"[\"']{module}[\"']".encode())
    return any(
        module in _stem(name).split("/") or quoted.search(source)
        for name, source in packages.items()
        if name.split("/")[1] in hooked
    )
