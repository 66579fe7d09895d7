"""The part of a Python image that runs inside the sandbox, on CPython 3.12 for WASI.

`zerostate.execution.python.image` passes this source to ``python -c``, followed by the
name of a step. A step writes its result to `RESULT`. Tasks start in `resume`.
"""

# Python 3.11, which also imports this module, lacks typing.override, and the sandbox lacks
# typing_extensions.
# mypy: disable-error-code="explicit-override"
import sys

STARTUP_MODULES = frozenset(sys.modules)

# The imports must follow STARTUP_MODULES, and pathlib would slow down every step.
# ruff: noqa: E402, PTH110, PTH112, PTH123, PTH208
import atexit
import builtins
import gc
import io
import json
import marshal
import os
import random
import re
import traceback
import zlib
from array import array
from collections.abc import Callable, Iterator
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType, ModuleType
from typing import Any, NoReturn

PACKAGES = ".packages"
"""Directory of the dependencies. Only their data files exist in it during a task."""

BYTECODE = ".bytecode"
PROFILE = ".profile"
RESULT = ".result"

EXTERNAL_BYTECODE = f"{PACKAGES}/{BYTECODE}"
"""The input file of each task whose dependencies are too large for an image."""

MAX_STRINGS_BYTES = 128 << 10
"""Capacity for a task's arguments, and for its variables; a manifest is smaller."""

COMMON_MODULES = (
    *("argparse", "csv", "dataclasses", "datetime", "decimal", "hashlib", "logging"),
    "pathlib",
)
"""Standard modules that every image imports, besides those of this module."""

INPUT_VARIABLE = "ZEROSTATE_INPUT"
"""The variable that every task of a job has."""

PROBE, USES_INPUT, SKIPS_INPUT = "probe", "uses-input", "skips-input"
"""Modes of `preload`; the first finds out whether listings of the environment use `INPUT_VARIABLE`."""

_ALL_VARIABLES = b"="
_FAILED = "failed"
_ROOT = f"/{PACKAGES}"

_sources: dict[str, tuple[bytes, bytes]] = {}
"""The compressed source and bytecode of each file of the dependencies."""

_variables_read: set[bytes] = set()
_unseeded: set[random.Random] = set()


class Loader(SourceFileLoader):
    def get_data(self, path: str) -> bytes:
        if path in _sources:
            return zlib.decompress(_sources[path][0])
        return super().get_data(path)

    def get_code(self, fullname: str) -> CodeType | None:
        if bytecode := _sources[self.path][1]:
            code: CodeType = marshal.loads(zlib.decompress(bytecode))  # noqa: S302  # our own
            return code
        return super().get_code(fullname)  # raises the syntax error


class Finder:
    """A path entry finder for one directory of `_sources`."""

    def __init__(self, directory: str) -> None:
        self._prefix = os.path.normpath(directory) + "/"
        if not self._prefix.startswith(f"{_ROOT}/"):
            raise ImportError

    def find_spec(self, name: str, _target: object = None) -> ModuleSpec | None:
        base = self._prefix + name.rpartition(".")[2]
        for path in (f"{base}/__init__.py", f"{base}.py"):
            if path in _sources:
                return spec_from_file_location(name, path, loader=Loader(name, path))
        if os.path.isdir(base) or any(path.startswith(f"{base}/") for path in _sources):
            namespace = ModuleSpec(name, None)
            namespace.submodule_search_locations = [base]
            return namespace
        return None

    def iter_modules(self, prefix: str = "") -> Iterator[tuple[str, bool]]:
        """List the modules for `pkgutil`, and whether each is a package."""
        for path in sorted(_sources):
            match path.removeprefix(self._prefix).removesuffix(".py").split("/"):
                case [name] if name != "__init__":
                    yield prefix + name, False
                case [name, "__init__"]:
                    yield prefix + name, True


class Probe(str):
    """A string that records whether it is used. A snapshot that had one is discarded."""

    __slots__ = ()

    def __getattribute__(self, name: str) -> object:
        # os.environ encodes its keys.
        if type(self) is Probe or name not in {"startswith", "encode"}:
            _used.add(id(self))
        return super().__getattribute__(name)

    def _use(self, *_args: object) -> Any:  # noqa: ANN401  # stands for several operators
        _used.add(id(self))
        return 0

    __eq__ = __ne__ = __hash__ = __contains__ = __getitem__ = __len__ = _use
    __add__ = __radd__ = __format__ = __str__ = __repr__ = __iter__ = _use


class ProbeName(Probe):
    """The name `INPUT_VARIABLE` in a listing of the environment.

    Packages commonly select their settings by prefix, so a test for a prefix that the
    name lacks does not count as a use.
    """

    __slots__ = ()

    def startswith(self, prefix: str | tuple[str, ...], *bounds: object) -> bool:  # type: ignore[override, unused-ignore]  # bounds are unused
        if bounds or INPUT_VARIABLE.startswith(prefix):
            _used.add(id(self))
        _unfiltered.discard(id(self))
        return False


class EncodedProbe(bytes):
    probe: Probe

    def decode(self, *_args: object, **_options: object) -> str:
        return self.probe


_probes: list[Probe] = []
_used: set[int] = set()
"""The identities of the probes that were used."""

_unfiltered: set[int] = set()
"""The identities of the names that were not tested for a prefix."""


def _new_probe(kind: type[Probe]) -> EncodedProbe:
    encoded = EncodedProbe(INPUT_VARIABLE.encode())
    encoded.probe = kind(INPUT_VARIABLE)
    _probes.append(encoded.probe)
    return encoded


class WatchedVariables(dict[bytes, bytes]):
    """Storage for `os.environ` that records which missing variables are read."""

    mode = USES_INPUT

    def __missing__(self, name: bytes) -> bytes:
        if self.mode == PROBE and name == INPUT_VARIABLE.encode():
            return _new_probe(Probe)
        _variables_read.add(name)
        raise KeyError(name)

    def __iter__(self) -> Iterator[bytes]:
        if self.mode == PROBE:
            key = _new_probe(ProbeName)
            _unfiltered.add(id(key.probe))
            return iter([key, *super().__iter__()])
        _variables_read.add(_ALL_VARIABLES)
        if self.mode == USES_INPUT:
            _variables_read.add(INPUT_VARIABLE.encode())
        return super().__iter__()


def _next_mode() -> str | None:
    """Return the mode in which to repeat `preload`, or None if no import saw a probe."""
    if not _probes:
        return None
    _probes.append(Probe())  # nothing else refers to this one
    is_kept = len(set(map(sys.getrefcount, _probes))) > 1
    return USES_INPUT if is_kept or _used or _unfiltered else SKIPS_INPUT


def _affects_imports(variable: str) -> bool:
    is_listed = variable != INPUT_VARIABLE and _ALL_VARIABLES in _variables_read
    return is_listed or os.fsencode(variable) in _variables_read


class HostStrings:
    """Buffers that the image's ``_start`` fills with the arguments or the variables."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._count, self._size = array("I", [0]), array("I", [0])
        self._pointers = array("B", bytes(MAX_STRINGS_BYTES))
        self._text = array("B", bytes(MAX_STRINGS_BYTES))

    def calls(self) -> dict[str, list[int]]:
        """Return the WASI functions that fill the buffers, and their arguments."""
        buffers = (self._count, self._size, self._pointers, self._text)
        count, size, pointers, text = (buffer.buffer_info()[0] for buffer in buffers)
        return {
            f"{self._kind}_sizes_get": [count, size],
            f"{self._kind}_get": [pointers, text],
        }

    def read(self) -> list[str]:
        return os.fsdecode(self._text[: self._size[0]].tobytes()).split("\0")[:-1]


def compile_packages() -> None:
    """Write the contents of `_sources`, which later steps receive as `BYTECODE`."""
    for directory, _, names in os.walk(_ROOT):
        for path in (f"{directory}/{name}" for name in names):
            with open(path, "rb") as file:
                source, bytecode = file.read(), b""
            with suppress(SyntaxError):  # packages contain templates and obsolete files
                bytecode = zlib.compress(marshal.dumps(compile(source, path, "exec")))
            _sources[path] = zlib.compress(source), bytecode
    with open(RESULT, "wb") as result:
        marshal.dump(_sources, result)


def profile_script() -> None:
    """Run the script, and log the imports and the patterns of its dependencies.

    The log is independent of the standard modules that the script itself imports, so that
    executors need not compile another image when those change.
    """
    _mount_packages()
    log = os.open(RESULT, os.O_WRONLY | os.O_CREAT)
    compile_pattern = vars(re)["_compile"]
    recorded: set[object] = set()

    def record(*entry: object) -> None:
        if entry not in recorded:
            recorded.add(entry)
            os.write(log, json.dumps(entry).encode() + b"\n")

    def watch_pattern(pattern: object, flags: int) -> object:
        is_new = isinstance(pattern, str) and (pattern, flags) not in recorded
        if is_new and _in_dependency():
            record(pattern, flags)
        return compile_pattern(pattern, flags)

    _watch_imports(record)
    vars(re)["_compile"] = watch_pattern
    _run_script(sys.argv[2:])


def _watch_imports(record: Callable[..., None]) -> None:
    settings = dict(os.environ), list(sys.path)
    execute, import_name = Loader.exec_module, builtins.__import__

    def record_import(name: str) -> None:
        if name.endswith("__main__"):
            return
        # An import that follows a change of these settings may depend on it.
        if settings == (dict(os.environ), sys.path):
            record(name)

    def watch_module(loader: Loader, module: ModuleType) -> None:
        record_import(loader.name)
        try:
            execute(loader, module)
        except ImportError:
            record(loader.name, _FAILED)
            raise

    def watch_import(name: str, *args: Any, **kwargs: Any) -> ModuleType:  # noqa: ANN401  # forwarded
        module = import_name(name, *args, **kwargs)
        importer = sys._getframe(1).f_code.co_filename  # noqa: SLF001  # no public equivalent
        # A relative import can have the name of a standard module.
        names = (name, getattr(module, "__name__", ""))
        if importer in _sources and all(map(_is_standard, names)):
            record_import(name)
        return module

    # The substitutes of missing modules ignore these frames when they seek the importer.
    for hook in (watch_module, watch_import):
        hook.__code__ = hook.__code__.replace(co_filename="<frozen importlib hook>")
    Loader.exec_module = watch_module  # type: ignore[method-assign, assignment]  # until the exit
    vars(builtins)["__import__"] = watch_import


def _is_standard(module: str) -> bool:
    return module.partition(".")[0] in sys.stdlib_module_names


def _in_dependency() -> bool:
    """Return whether a dependency made this call, other than by importing another module."""
    for frame, _ in traceback.walk_stack(sys._getframe(2)):  # noqa: SLF001  # the hook's caller
        if frame.f_code.co_filename in _sources:
            return True
        if frame.f_code.co_filename.startswith("<frozen importlib"):
            return False
    return False


def preload() -> None:
    """Replay `PROFILE`, describe how to call `resume`, and exit with the memory intact.

    If an import saw a `Probe`, the result is instead the mode in which to repeat the step.
    """
    _mount_packages()
    variables = WatchedVariables()
    variables.mode = sys.argv.pop()
    vars(os.environ)["_data"] = vars(os.environb)["_data"] = variables
    seed = random.Random.seed

    def watch_seed(
        generator: random.Random, a: int | None = None, version: int = 2
    ) -> None:
        (_unseeded.add if a is None else _unseeded.discard)(generator)
        seed(generator, a, version)

    random.Random.seed = watch_seed  # type: ignore[method-assign, assignment]  # temporary
    with open(PROFILE, "rb") as profile:
        entries = [json.loads(line) for line in profile]
    # Outside its package's try statement, a failed import could succeed with a substitute.
    failed = {text for text, *flags in entries if flags == [_FAILED]}
    for text, *flags in [*([name] for name in COMMON_MODULES), *entries]:
        if text not in failed:
            _replay(text, *flags)
    random.Random.seed = seed  # type: ignore[method-assign]  # see above

    buffers = HostStrings("args"), HostStrings("environ")
    calls = buffers[0].calls() | buffers[1].calls()
    entry_point = [calls, id(type(resume)), id(resume), id(buffers)]
    variables.mode = USES_INPUT  # tasks must not see probes
    with open(RESULT, "w") as result:
        json.dump(_next_mode() or entry_point, result)
    sys.stdout.flush()
    sys.path_importer_cache.pop("/", None)  # a task has other files
    gc.collect()
    gc.freeze()
    os._exit(0)


def resume(arguments: HostStrings, variables: HostStrings) -> NoReturn:
    """Adapt the snapshot to a task, and run the script that follows ``--``."""
    with suppress(FileNotFoundError, NotADirectoryError):
        _load_sources(EXTERNAL_BYTECODE)
    environment = dict(variable.split("=", 1) for variable in variables.read())
    if any(map(_affects_imports, environment)):
        _unload_modules()
    os.environ.update(environment)
    if directories := environment.get("PYTHONPATH"):
        sys.path[1:1] = directories.split(":")
        _unload_modules()
    for name in os.listdir("/"):
        is_module = name.endswith(".py") or os.path.exists(f"{name}/__init__.py")
        if is_module and name.removesuffix(".py") in sys.modules:
            _unload_modules()
    random.seed()
    for generator in _unseeded:
        generator.seed()
    argv = arguments.read()
    _run_script(argv[argv.index("--") + 1 :])


def _load_sources(path: str) -> None:
    with open(path, "rb") as file:
        _sources.update(marshal.load(file))  # noqa: S302  # our own


def _mount_packages() -> None:
    _load_sources(BYTECODE)
    sys.path_hooks.insert(0, Finder)
    sys.path.append(_ROOT)
    sys.path.insert(0, "")


def _replay(text: str, flags: int | None = None) -> None:
    """Import a module, or compile a pattern if there are `flags`."""
    loaded = set(sys.modules)
    try:
        if flags is None:
            __import__(text)
        else:
            vars(re)["_MAXCACHE"] += 1
            re.compile(text, flags)
    except (Exception, SystemExit):  # noqa: BLE001  # left to the task, which has more files
        for name in sorted(sys.modules.keys() - loaded):
            if (name.rpartition(".")[0] or name) not in sys.modules:
                del sys.modules[name]


def _unload_modules() -> None:
    """Discard the preloaded modules, because this task would import them differently."""
    for name in sys.modules.keys() - STARTUP_MODULES:
        del sys.modules[name]


def _run_script(argv: list[str]) -> NoReturn:
    sys.argv[:] = argv
    path = f"/{argv[0]}"
    main = sys.modules["__main__"] = ModuleType("__main__")
    vars(main).update(__file__=path, __builtins__=builtins)
    status: object = 0
    try:
        with open(path, "rb") as file:
            code = compile(file.read(), path, "exec")
        exec(code, vars(main))  # noqa: S102  # the task
    except SystemExit as exc:
        status = 0 if exc.code is None else exc.code
    except BaseException as exc:  # noqa: BLE001  # reported as by the interpreter
        status = 1
        exc.__traceback__ = exc.__traceback__ and exc.__traceback__.tb_next
        if sys.excepthook is sys.__excepthook__:
            traceback.print_exception(exc)  # the default hook cannot read `_sources`
        else:
            sys.excepthook(type(exc), exc, exc.__traceback__)
    if not isinstance(status, int):
        sys.stderr.write(f"{status}\n")
        status = 1
    _finalise()
    os._exit(status)


def _finalise() -> None:
    """Complete the output as the interpreter's shutdown, which is out of reach, would."""
    atexit._run_exitfuncs()  # noqa: SLF001  # there is no public equivalent
    for module in list(sys.modules.values()):
        namespace = vars(module) if type(module) is ModuleType else {}
        path = namespace.get("__file__")
        if path and not path.startswith((_ROOT, sys.prefix)):
            # In reverse, so that a destructor still finds the names defined before its object.
            while namespace:
                namespace.popitem()
    # Flush before the collector runs, which may close a file before its buffer.
    buffered = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
    _flush(*(item for item in gc.get_objects() if type(item) in buffered))
    gc.collect()
    _flush(sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__)


def _flush(*files: Any) -> None:  # noqa: ANN401  # a script can assign anything to sys.stdout
    for file in files:
        with suppress(Exception):
            file.flush()


if __name__ == "__main__":
    globals()[sys.argv[1]]()
