"""Import rules that let the tracer share an interpreter with a program.

This module runs before the tracer, so it imports only modules that are built in or
frozen, which no file of the program can shadow.
"""

import os
import sys
from _frozen_importlib_external import PathFinder
from _thread import RLock

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from importlib.machinery import ModuleSpec
    from importlib.metadata import Distribution
    from types import ModuleType

_DEPENDENCIES = frozenset(
    {"asgiref", "deprecated", "importlib_metadata", "packaging"}
    | {"typing_extensions", "wrapt", "zipp"}
)
"""Pure Python packages that OpenTelemetry and its instrumentations import."""

_API = "opentelemetry_api-"


def prepare() -> "Isolation":
    """Make the tracer importable, and return the context in which to import it."""
    homes = os.environ.get("_ZEROSTATE_RUN_PATH", "").split(os.pathsep)
    if not any(
        finder.find_spec("zerostate", None)
        for finder in sys.meta_path
        if hasattr(finder, "find_spec")
    ):
        sys.meta_path.append(_Fallback(homes))
    return Isolation(homes)


class _Fallback:
    """The last finder: it supplies from ZeroState's environment what this one lacks."""

    def __init__(self, homes: "list[str]") -> None:
        self._homes = homes
        self._packages = {"zerostate", *_DEPENDENCIES}
        # OpenTelemetry's packages work only with others of the same release, except
        # that a later API is compatible.
        theirs, ours = _api_version(sys.path), _api_version(homes)
        has_only_api = not any(_listing(sys.path, "opentelemetry_semantic_conv"))
        if not theirs or theirs == ours or (theirs > ours and has_only_api):
            self._packages.add("opentelemetry")

    def find_spec(
        self, name: str, _path: object = None, _target: object = None, /
    ) -> "ModuleSpec | None":
        top, *_ = parts = name.split(".")
        # Only a namespace package may be completed from a second directory.
        if top not in self._packages or (top != name and top != "opentelemetry"):  # noqa: PLR1714  # two different tests
            return None
        parents = [os.path.join(home, *parts[:-1]) for home in self._homes]  # noqa: PTH118  # see the module docstring
        return PathFinder.find_spec(name, parents)

    def find_distributions(self, context: object = None) -> "Iterator[Distribution]":
        """Yield the metadata of the OpenTelemetry packages, for their entry points."""
        is_default_path = getattr(context, "path", sys.path) is sys.path
        if "opentelemetry" in self._packages and is_default_path:
            from importlib.metadata import Distribution  # noqa: PLC0415  # the caller's

            name = (getattr(context, "name", None) or "").lower().replace("-", "_")
            present = {n.partition("-")[0] for _, n in _listing(sys.path)}
            for home, entry in _listing(self._homes):
                project = entry.partition("-")[0]
                if project not in present and name in {"", project}:
                    yield Distribution.at(f"{home}{os.sep}{entry}")


def _listing(
    directories: "Sequence[str]", prefix: str = "opentelemetry"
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


def _api_version(directories: "Sequence[str]") -> "list[int]":
    for _, name in _listing(directories, _API):
        return [int(n) for n in name[len(_API) :].split(".")[:2] if n.isdigit()]
    return []


class Isolation:
    """Re-entrant context in which the program's modules do not shadow the tracer's.

    A program may have its own ``email.py`` or ``queue.py``. Such a name refers to the
    standard module inside this context, and to the program's outside it. Other names
    are not affected, so their modules are loaded once and shared.
    """

    def __init__(self, homes: "list[str]") -> None:
        listed = os.environ.get("PYTHONPATH", "").split(os.pathsep)
        added = [p for p in map(os.path.abspath, listed) if p in sys.path]
        script = _script_directory()
        self._path = [p for p in sys.path if p not in added] + homes
        # PYTHONPATH may legitimately be where the dependencies are installed.
        names = _modules(script, _DEPENDENCIES)
        names |= _modules(script + added, sys.stdlib_module_names)
        self._names = names - {*sys.modules, *sys.builtin_module_names}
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
            names = [n for n in list(sys.modules) if n.partition(".")[0] in self._names]
            active = {name: sys.modules.pop(name) for name in names}
            sys.modules.update(self._inactive)
            self._inactive = active
            if was_inside:
                sys.meta_path.remove(self)
            else:
                sys.meta_path.insert(0, self)

    def find_spec(
        self, name: str, _path: object = None, _target: object = None, /
    ) -> "ModuleSpec | None":
        return PathFinder.find_spec(name, self._path) if name in self._names else None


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
    found = set()
    for directory in directories:
        try:
            names = {name.partition(".")[0] for name in os.listdir(directory)}  # noqa: PTH208  # see the module docstring
        except OSError:
            continue
        for name in names & wanted:
            spec = PathFinder.find_spec(name, [directory])
            if spec is not None and spec.origin is not None:
                found.add(name)
    return found
