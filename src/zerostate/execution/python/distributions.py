"""Installed distributions, and whether they work without their native code.

A C extension counts as optional if the package includes its Python source or handles
its ``ImportError``, as PyYAML and MarkupSafe do. It is then removed from the wheel.
"""

import csv
import re
import zipfile
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final, Self

from zerostate.execution.python.imports import Need, analyse

_LIBRARIES: Final = (".so", ".pyd")

_NATIVE: Final = re.compile(r"\.(?:so(?:\.\d+)*|pyd|c|cpp|h|pyx|pxd|pxi)$")
"""Native libraries and their sources."""

_FALLBACK_TAG: Final = "py30-none-any"
"""The tag that pip prefers least, so that a published pure-Python wheel takes precedence."""


@dataclass(frozen=True)
class Distribution:
    metadata: Path
    """The ``.dist-info`` directory."""

    files: Mapping[str, Path]

    @classmethod
    def all_in(cls, directory: Path) -> dict[str, Self]:
        """Return the distributions that pip installed in `directory`, by canonical name."""
        found = {}
        for metadata in sorted(directory.glob("*.dist-info")):
            rows = csv.reader((metadata / "RECORD").read_text("utf-8").splitlines())
            files = {
                row[0]: directory / row[0]
                for row in rows
                if row
                and not re.search(r"^/|\.\./", row[0])
                and (directory / row[0]).is_file()
            }
            found[canonical_name(metadata.stem.rpartition("-")[0])] = cls(
                metadata, files
            )
        return found

    @property
    def version(self) -> str:
        return self.metadata.stem.rpartition("-")[2]

    @cached_property
    def libraries(self) -> list[str]:
        return sorted(name for name in self.files if name.endswith(_LIBRARIES))

    @cached_property
    def native_files(self) -> set[str]:
        return set(filter(_NATIVE.search, self.files)) if self.libraries else set()

    @cached_property
    def needs_native_code(self) -> bool:
        """Whether it has a library without a fallback, or is specific to a platform otherwise.

        The fallback of an extension module is its Python source, or a handler of its
        `ImportError` in a module that works without native code.
        """
        if not self.libraries:
            wheel = (self.metadata / "WHEEL").read_bytes()
            return b"linux" in wheel and b"-any" not in wheel
        sources = {_module(name): name for name in self.files if name.endswith(".py")}
        # Only the modules that mypyc compiled import its shared library.
        extensions = {
            _module(name) for name in self.libraries if "__mypyc." not in name
        }
        extensions -= sources.keys()
        if not all(name.replace(".", "_").isidentifier() for name in extensions):
            return True
        requirers, handlers = (
            defaultdict[str, set[str]](set),
            defaultdict[str, set[str]](set),
        )
        for module, name in sources.items():
            for entry in analyse(name, self.files[name].read_bytes()).imports:
                for imported in entry.candidates():
                    if entry.need >= Need.TOP_LEVEL:
                        requirers[imported].add(module)
                    elif entry.need is Need.OPTIONAL:
                        handlers[imported].add(module)
        broken = _dependents(extensions, requirers)
        if any("." not in name and name[0] != "_" for name in broken):
            return True
        return not all(
            any(handlers[name] - broken for name in _dependents([extension], requirers))
            for extension in extensions
        )

    def write_pure_wheel(self, directory: Path) -> None:
        """Write a wheel of the distribution without its native code."""
        name = self.metadata.stem.rpartition("-")[0].replace("-", "_")
        path = directory / f"{name}-{self.version}-{_FALLBACK_TAG}.whl"
        with zipfile.ZipFile(path, "w") as wheel:
            for file in sorted(self.files.keys() - self.native_files):
                wheel.writestr(file, self.files[file].read_bytes())


def canonical_name(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def _module(file: str) -> str:
    """Return the module's name, given a path such as ``a/b.abi3.so``."""
    return re.sub(r"(/__init__)?\.[^/]*$", "", file).replace("/", ".")


def _dependents(modules: Iterable[str], requirers: Mapping[str, set[str]]) -> set[str]:
    """Return `modules` and all those that cannot be imported without one of them."""
    found, pending = set[str](), list(modules)
    while pending:
        if (module := pending.pop()) not in found:
            found.add(module)
            pending += requirers.get(module, ())
    return found
