"""Import rules that let the tracer share an interpreter with a program.

This module runs before the tracer, so it imports only modules that are built in or
frozen, which no file of the program can shadow.

A fallback finder at the end of `sys.meta_path` loads the tracer's packages from the
launcher's environment. An instrumentation works only with the support modules of its
own release, so one from that environment imports them from there too.

The program's path may contain modules with standard names, such as ``email.py``. While
the tracer loads code, those names refer to the standard modules. A Python subprocess
that starts during that time is not traced.
"""

import os
import sys
from _frozen_importlib_external import (
    EXTENSION_SUFFIXES,
    ExtensionFileLoader,
    FileFinder,
    PathFinder,
    SourceFileLoader,
)
from _thread import RLock

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from importlib.machinery import ModuleSpec
    from importlib.metadata import Distribution
    from types import ModuleType
    from typing import Any

_DEPENDENCIES = frozenset(
    {"asgiref", "deprecated", "importlib_metadata", "packaging"}
    | {"typing_extensions", "wrapt", "zipp"}
)
"""Pure Python packages that OpenTelemetry and its instrumentations import."""

_OLDEST = {
    "asgiref": [3],
    "packaging": [21],
    "typing_extensions": [4, 6],
    "wrapt": [1, 14],  # earlier releases do not support Python 3.11
}
"""The oldest release of each dependency that the tracer can share with the program."""

_API = "opentelemetry_api"

_INSTRUMENTATION = "opentelemetry.instrumentation"
_SUPPORT = ("opentelemetry.semconv", "opentelemetry.util.http")
"""What the instrumentations import apart from each other and the stable API."""

_INSTRUMENTATION_PROJECTS = ("opentelemetry_instrumentation", "opentelemetry_util_http")


def prepare() -> "Isolation":
    """Make the tracer importable, and return the context in which to import it."""
    homes = os.environ.get("_ZEROSTATE_RUN_PATH", "").split(os.pathsep)
    others = [home for home in homes if home not in sys.path]
    # An environment with its own ZeroState may still lack the instrumentations.
    if _version(_API, others) or not any(
        finder.find_spec("zerostate", None)
        for finder in sys.meta_path
        if hasattr(finder, "find_spec")
    ):
        sys.meta_path.append(_Fallback(others))
    return _from_program(homes)


def _can_share_opentelemetry(homes: "list[str]") -> bool:
    """Return whether the program's OpenTelemetry packages, if any, work with the tracer's.

    They work only with packages of the same release, except that a later API is compatible.
    """
    theirs, ours = _version(_API, sys.path), _version(_API, homes)
    if not theirs or theirs == ours:
        return True
    has_only_api = not any(_listing(sys.path, "opentelemetry_semantic_conv"))
    return theirs > ours and has_only_api


def _is_outdated(dependency: str, homes: "list[str]") -> bool:
    """Return whether the program's copy is too old for the tracer, which has a usable one."""
    oldest, theirs = _OLDEST[dependency], _version(dependency, sys.path)
    if not theirs or theirs >= oldest:
        return False
    return _version(dependency, homes) >= oldest


class _Fallback:
    """The last finder: it supplies from ZeroState's environment what this one lacks."""

    def __init__(self, homes: "list[str]") -> None:
        self._homes = homes
        is_shared = _can_share_opentelemetry(homes)
        self._own_release = None if is_shared else _from_other_release(homes)
        outdated = {name for name in _OLDEST if _is_outdated(name, homes)}
        self._own_dependencies = Isolation(outdated, homes)
        if outdated:
            sys.path_hooks.insert(0, self._directory_finder)

    def _directory_finder(self, directory: str) -> FileFinder:
        """Return a finder whose modules import ZeroState's copy of an outdated package.

        The program may import them at any time, so they cannot rely on the isolation of
        the start-up.
        """
        if not any(
            directory == home
            or f"{directory}{os.sep}".startswith(f"{home}{os.sep}{package}{os.sep}")
            for home in self._homes
            for package in ("opentelemetry", "zerostate")
        ):
            raise ImportError(directory)  # the next hook applies

        def loader(name: str, path: str) -> _IsolatedLoader:
            return _IsolatedLoader(name, path, self._own_dependencies)

        loaders: list[tuple[Any, list[str]]] = [
            (ExtensionFileLoader, EXTENSION_SUFFIXES),
            (loader, [".py"]),
        ]
        return FileFinder(directory, *loaders)

    def find_spec(
        self, name: str, _path: object = None, _target: object = None, /
    ) -> "ModuleSpec | None":
        if name == "zerostate" or name in _DEPENDENCIES:
            return _find(name, self._homes)
        # Only a namespace package may be completed from a second directory.
        if not _is_within(name, ["opentelemetry"]):
            return None
        if self._own_release is None:
            return _find(name, self._homes)
        if not _is_within(name, [_INSTRUMENTATION, *_SUPPORT]):
            return None
        spec = _find(name, self._homes)
        if spec and spec.origin:
            spec.loader = _IsolatedLoader(
                name, spec.origin, self._own_dependencies, self._own_release
            )
        elif spec:
            spec.submodule_search_locations = []  # so that its modules come here too
        return spec

    def find_distributions(self, context: object = None) -> "Iterator[Distribution]":
        """Yield the metadata of the supplied packages, for their entry points."""
        if getattr(context, "path", sys.path) is not sys.path:
            return
        from importlib.metadata import Distribution  # noqa: PLC0415  # the caller's

        name = (getattr(context, "name", None) or "").lower().replace("-", "_")
        present = {n.partition("-")[0] for _, n in _listing(sys.path)}
        supplied = _INSTRUMENTATION_PROJECTS if self._own_release else "opentelemetry"
        for home, entry in _listing(self._homes, supplied):
            project = entry.partition("-")[0]
            if project not in present and name in {"", project}:
                yield Distribution.at(f"{home}{os.sep}{entry}")


class _IsolatedLoader(SourceFileLoader):
    """Loader of a module whose imports follow the rules of each `Isolation`."""

    def __init__(self, name: str, path: str, *isolations: "Isolation") -> None:
        super().__init__(name, path)
        self._isolations = isolations

    def exec_module(self, module: "ModuleType") -> None:  # type: ignore[explicit-override]  # `override` cannot be imported yet
        for isolation in self._isolations:
            isolation.__enter__()
        try:
            super().exec_module(module)
        finally:
            for isolation in reversed(self._isolations):
                isolation.__exit__()


def _find(name: str, directories: "Sequence[str]") -> "ModuleSpec | None":
    packages = name.split(".")[:-1]
    parents = [os.path.join(each, *packages) for each in directories]  # noqa: PTH118  # see the module docstring
    return PathFinder.find_spec(name, parents)


def _is_within(name: str, packages: "Iterable[str]") -> bool:
    return any(f"{name}.".startswith(f"{package}.") for package in packages)


def _listing(
    directories: "Sequence[str]", prefix: "str | tuple[str, ...]" = "opentelemetry"
) -> "Iterator[tuple[str, str]]":
    """Yield the directory and the name of each matching ``.dist-info``."""
    for directory in directories:
        try:
            names = os.listdir(directory)  # noqa: PTH208  # see the module docstring
        except OSError:
            continue
        for name in names:
            if name.startswith(prefix) and name.endswith(".dist-info"):
                yield directory, name


def _version(project: str, directories: "Sequence[str]") -> "list[int]":
    """Return the major and minor version of `project`, or nothing if it is missing."""
    for _, name in _listing(directories, f"{project}-"):
        return [int(n) for n in name.partition("-")[2].split(".")[:2] if n.isdigit()]
    return []


def _from_program(homes: "list[str]") -> "Isolation":
    """Return the isolation from a program's own ``email.py`` or ``queue.py``."""
    listed = os.environ.get("PYTHONPATH", "").split(os.pathsep)
    added = [p for p in map(os.path.abspath, listed) if p in sys.path]
    script = _script_directory()
    # PYTHONPATH may legitimately be where the dependencies are installed.
    names = _modules(script, _DEPENDENCIES)
    names |= _modules(script + added, sys.stdlib_module_names)
    names -= {*sys.modules, *sys.builtin_module_names}
    return Isolation(names, [p for p in sys.path if p not in added] + homes)


def _from_other_release(homes: "list[str]") -> "Isolation":
    """Return the isolation from the modules that both releases of OpenTelemetry have."""
    names = {*_SUPPORT}
    for home in homes:
        directory = os.path.join(home, *_INSTRUMENTATION.split("."))  # noqa: PTH118  # see the module docstring
        names |= {f"{_INSTRUMENTATION}.{name}" for name in _module_names(directory)}
    paths = [os.path.join(p, "opentelemetry") for p in sys.path]  # noqa: PTH118  # likewise
    theirs = [os.path.dirname(path) for path in paths if os.path.isdir(path)]  # noqa: PTH112, PTH120  # likewise
    return Isolation({name for name in names if _has_module(name, theirs)}, homes)


class Isolation:
    """Re-entrant context in which the program's modules do not shadow the tracer's.

    Each of `names` refers to the module in `path` inside this context, and to the
    program's outside it. Other names are not affected, so their modules are loaded once
    and shared.
    """

    def __init__(self, names: "set[str]", path: "list[str]") -> None:
        self._names, self._path = names, path
        self._inactive: dict[str, ModuleType] = {}
        self._depth = 0
        self._lock = RLock()

    def __enter__(self) -> None:
        self._change_depth(1)

    def __exit__(self, *_: object) -> None:
        self._change_depth(-1)

    def _change_depth(self, step: int) -> None:
        if not self._names:
            return
        with self._lock:
            was_inside = self._depth > 0
            self._depth += step
            if was_inside == (self._depth > 0):
                return
            self._swap_modules()
            if was_inside:
                sys.meta_path.remove(self)
            else:
                # After the hooks that wait for an import, which must see both modules.
                finders: list[object] = [*sys.meta_path]
                position = finders.index(PathFinder) if PathFinder in finders else 0
                sys.meta_path.insert(position, self)

    def _swap_modules(self) -> None:
        prefixes = tuple(f"{name}." for name in self._names)
        names = [name for name in list(sys.modules) if f"{name}.".startswith(prefixes)]
        active = {name: sys.modules.pop(name) for name in names}
        sys.modules.update(self._inactive)
        self._inactive = active
        # `from package import module` looks at the package's attribute first.
        for name in self._names:
            parent, _, attribute = name.rpartition(".")
            if package := sys.modules.get(parent):
                vars(package).pop(attribute, None)
                if name in sys.modules:
                    setattr(package, attribute, sys.modules[name])

    def find_spec(
        self, name: str, _path: object = None, _target: object = None, /
    ) -> "ModuleSpec | None":
        return _find(name, self._path) if name in self._names else None


def _script_directory() -> "list[str]":
    """Return what Python will prepend to ``sys.path`` once ``site`` has finished."""
    if sys.flags.safe_path:
        return []
    script = sys.argv[0] if sys.argv else ""
    try:
        if script in {"", "-", "-c", "-m"}:
            return [os.getcwd()]  # noqa: PTH109  # see the module docstring
        path = os.path.realpath(script)
    except OSError:  # the working directory has been deleted
        return []
    return [path if os.path.isdir(path) else os.path.dirname(path)]  # noqa: PTH112, PTH120  # likewise


def _modules(directories: "list[str]", wanted: "frozenset[str]") -> "set[str]":
    """Return those of `wanted` that are modules or regular packages in `directories`."""
    return {
        name
        for directory in directories
        for name in _module_names(directory) & wanted
        if _has_module(name, [directory])
    }


def _module_names(directory: str) -> "set[str]":
    try:
        return {name.partition(".")[0] for name in os.listdir(directory)}  # noqa: PTH208  # see the module docstring
    except OSError:
        return set()


def _has_module(name: str, directories: "list[str]") -> bool:
    """Return whether `name` is a module or a regular package in `directories`."""
    *packages, last = name.split(".")
    parents = [os.path.join(each, *packages) for each in directories]  # noqa: PTH118  # see the module docstring
    # By its full name, the search for a namespace package needs its parent imported.
    spec = PathFinder.find_spec(last, parents)
    return spec is not None and spec.origin is not None
