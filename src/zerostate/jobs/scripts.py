"""Python scripts as tasks: the stored interpreter, and the conversion to a module."""

import hashlib
import logging
import re
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zerostate._base.caches import LruCache
from zerostate._base.data_home import data_home
from zerostate.errors import ConfigError, InputFileError, OutputError
from zerostate.jobs.options import TaskOptions, manifest_fields

if TYPE_CHECKING:
    from zerostate.execution.python.image import ImageBuilder

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

SCRIPT_LIMITS: Final = {
    "fuel": 80 * 10**9,
    "memory_bytes": 256 << 20,
    "stack_bytes": 1 << 20,
}
"""Default limits of a script. The fuel lasts about as long as the default ``wall_s``."""

INTERPRETER_URL: Final = (
    "https://github.com/vmware-labs/webassembly-language-runtimes/releases/download/"
    "python%2F3.12.0%2B20231211-040d5a6/python-3.12.0.wasm"
)
INTERPRETER_SHA256: Final = (
    "e5dc5a398b07b54ea8fdb503bf68fb583d533f10ec3f930963e02b9505f7a763"
)
"""The supported build of CPython. Images depend on its layout; other builds run without one."""

_CACHE_NAME: Final = "cache"

_SETUP_HINT: Final = "run 'zerostate task python --download'"

_COMPILED_PACKAGES: Final = frozenset(
    {"numpy", "scipy", "pandas", "polars", "pyarrow", "matplotlib", "sklearn"}
    | {"torch", "PIL", "cv2", "lxml", "cryptography", "pydantic_core"}
)
"""Import names of popular packages that need C extensions."""

_MISSING_MODULE: Final = re.compile(r"No module named '(\w{1,80})[\w.]*'", re.ASCII)

_RETRY_INTERVAL_S: Final = 300.0
"""Time after which a failed installation is retried, since an outage may have caused it."""

_MAX_RETRIES_BYTES: Final = 64 << 10
"""Capacity of `_retry_at_s`, enough for over a hundred scripts."""

_retry_at_s: Final = LruCache[bytes, float](_MAX_RETRIES_BYTES)
"""Scripts that run without an image, so that a client does not retry pip for each task."""

_MAX_REPORTED_BYTES: Final = 256 << 10
"""Capacity of `_reported`, enough for hundreds of messages."""

_reported: Final = LruCache[tuple[Path, str], bool](_MAX_REPORTED_BYTES)
"""The messages about each script, so that a client does not repeat them for each task."""

_log: Final = logging.getLogger(__name__)


def import_hint(stderr: str) -> str | None:
    """Explain a failed script's import error, if its standard error has one."""
    names = _MISSING_MODULE.findall(stderr)
    return _module_hint(names[-1]) if names else None


def _module_hint(name: str) -> str:
    if name in _COMPILED_PACKAGES:
        return (
            f"{name} needs C extensions, which the sandbox cannot load; use pure Python,"
            " or compile a program to WebAssembly"
        )
    if name == "tzdata":
        return (
            "the sandbox has no time zone database; for zoneinfo, add the package tzdata"
            " with --requirements FILE or inline metadata"
        )
    if name in {"concurrent", "multiprocessing"}:
        return "the sandbox has no threads or processes; divide the work with 'zerostate task map'"
    if name in sys.stdlib_module_names:
        return f"the WASI build of Python does not include {name}"
    return (
        f"installed packages are not sent with a script; add {name} with --file PATH,"
        " or its package with --requirements FILE or inline metadata, which works only"
        " if it needs no C extensions"
    )


def resolve_script(options: TaskOptions) -> TaskOptions:
    """Convert a task whose module is a ``.py`` file to one that runs the interpreter.

    The script becomes an input file, as do the modules beside it that it imports. If it
    declares dependencies, they are built into the module, which can take a minute on
    first use. Other tasks are returned unchanged.

    Raises:
        ConfigError: No interpreter is configured, the manifest file is invalid, an input
            file has the name of the script, or the script lacks a module to start.
        InputFileError: The script is unreadable, or its dependencies are unusable.
        OutputError: The dependencies cannot be cached.
    """
    script = options.module
    if script.suffix.lower() != ".py":
        if options.requirements is not None:
            raise ConfigError(f"--requirements: {script} is not a Python script")
        return options
    from zerostate.node.submission import manifest_of

    if not script.is_file():
        problem = "not a regular file" if script.exists() else "no such file"
        raise InputFileError(f"script {script}: {problem}")
    if options.files.get(script.name, script.absolute()) != script.absolute():
        raise ConfigError(f"--file: duplicate name {script.name}; use NAME=PATH")
    args = options.args or manifest_fields(options.manifest).get("args", [])
    if not isinstance(args, list | tuple):
        raise ConfigError("--manifest: args must be a list of strings")
    name = manifest_of({}, b"", path=script).name
    task = replace(
        options,
        module=installed_interpreter(),
        # Without -B, the bytecode of imported files would be returned as output.
        args=["-B", "--", script.name, *args],
        files={script.name: script.absolute(), **options.files},
        defaults={"name": name, "limits": SCRIPT_LIMITS},
    )
    prepared = _with_dependencies(task, [script.name, *map(str, args)])
    return _without_image(task, script.name) if prepared is task else prepared


def module_variants(module: Path) -> Iterator[tuple[Path, str]]:
    """Yield the stored modules whose runtime differs from that of `module`, with hashes.

    A job may have started on one with an earlier release.
    Images with the same runtime differ in their dependencies.
    """
    from zerostate.execution.python.interpreter import runtime_of

    interpreter = installed_interpreter()
    if not _is_supported(_read(interpreter)):
        return
    runtime = runtime_of(_read(module))
    for path in (interpreter, *interpreter.with_name(_CACHE_NAME).glob("*")):
        with suppress(OSError):  # another process may evict it
            data = path.read_bytes()
            if data.startswith(b"\0asm") and runtime_of(data) != runtime:
                yield path, hashlib.sha256(data).hexdigest()


def _is_supported(interpreter: bytes) -> bool:
    return hashlib.sha256(interpreter).hexdigest() == INTERPRETER_SHA256


def _with_local_modules(
    task: TaskOptions, script: str, packages: Mapping[str, bytes | memoryview] | None
) -> TaskOptions:
    """Add the modules beside the script that it imports, and report the missing ones.

    `packages` has the files of the dependencies, or is None if they are unknown.
    """
    from zerostate.execution.python.local_modules import find_modules

    found = find_modules(script, task.files, packages or {})
    missing = {
        name: f"{importer} imports {name}, which is neither beside the script nor a dependency"
        for name, importer in found.missing.items()
    }
    messages = []
    if found.files:
        messages.append(f"sending with {script}: {', '.join(sorted(found.files))}")
    if found.omitted:
        messages.append(
            f"warning: {script} may import files that are not sent:"
            f" {', '.join(sorted(found.omitted))}; add them with --file if it needs them"
        )
    if packages is not None:
        if found.fatal:
            raise ConfigError(missing[found.fatal]).with_hint(_module_hint(found.fatal))
        messages += (f"warning: {text}" for text in missing.values())
    _report_once(task.files[script], messages)
    return replace(task, files={**task.files, **found.files})


def _report_once(script: Path, messages: Iterable[str]) -> None:
    for message in messages:
        if not _reported.get((script, message)):
            _reported.put((script, message), value=True)
            _log.warning("%s", message)


def _without_image(task: TaskOptions, script: str) -> TaskOptions:
    """Add a script's modules, and adapt its interpreter if that is the supported build."""
    builder = _image_builder(task)
    # A custom interpreter may embed packages, and unusable dependencies have been reported.
    is_known = builder and b"# /// script" not in _read(task.files[script])
    task = _with_local_modules(task, script, {} if is_known else None)
    try:
        return replace(task, module=builder.plain()) if builder else task
    except OutputError as exc:
        _log.warning("the script runs on the unmodified interpreter: %s", exc)
        return task


def _image_builder(task: TaskOptions) -> "ImageBuilder | None":
    """Return a builder for the task's interpreter, or None for a custom one."""
    interpreter = _read(task.module)
    if not _is_supported(interpreter):
        return None
    from zerostate.execution.python.image import ImageBuilder

    cache = task.module.with_name(_CACHE_NAME)
    return ImageBuilder(interpreter, cache)


def _with_dependencies(task: TaskOptions, argv: list[str]) -> TaskOptions:
    """Return the task with an image, or without one if that fails and its files may suffice."""
    source = _read(task.files[argv[0]])
    key = hashlib.sha256(
        repr((source, task.files, task.requirements)).encode()
    ).digest()
    if time.monotonic() < (_retry_at_s.get(key) or 0):
        return task
    try:
        return _with_image(task, argv, source)
    except (InputFileError, OutputError) as exc:
        other_files = task.files.keys() - {argv[0]}
        if task.requirements is not None or _needs_dependencies(source, other_files):
            raise
        _log.warning("%s runs without its inline dependencies: %s", argv[0], exc)
        _retry_at_s.put(key, time.monotonic() + _RETRY_INTERVAL_S)
        return task


def _needs_dependencies(source: bytes, files: set[str]) -> bool:
    """Return whether a script cannot even start without its inline dependencies."""
    from zerostate.execution.python.vendored import missing_imports

    # An undeclared module may be a job's input, or in the sandbox's standard library.
    # The text is searched because it may be invalid, and PyYAML is imported as yaml.
    metadata = source.partition(b"# /// script")[2].partition(b"# ///")[0].lower()
    return any(
        name in _COMPILED_PACKAGES or name.lower().encode() in metadata
        for name in missing_imports(source, files)
    )


def _with_image(task: TaskOptions, argv: list[str], source: bytes) -> TaskOptions:
    """Replace the interpreter by an image, if the script declares dependencies."""
    from zerostate.execution.python.packages import Requirements, inline_dependencies

    specifiers = inline_dependencies(argv[0], source)
    if specifiers is None and task.requirements is None:
        return task
    if task.requirements is not None and not task.requirements.is_file():
        raise InputFileError(f"--requirements: {task.requirements}: no such file")
    builder = _image_builder(task)
    if builder is None:
        _log.warning(
            "dependencies are ignored with a custom interpreter; %s", _SETUP_HINT
        )
        return task
    requirements = Requirements(specifiers or (), task.requirements)
    packages = builder.packages(requirements)
    notices = bytes(packages.stream).decode().splitlines()
    _report_once(task.files[argv[0]], (f"warning: {text}" for text in notices))
    task = _with_local_modules(task, argv[0], packages.files)
    scripts = {
        name: _read(path)
        for name, path in task.files.items()
        if name.lower().endswith(".py")
    }
    image, data = builder.build(requirements, argv, task.env, scripts)
    return replace(task, module=image, files={**data, **task.files}, requirements=None)


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as exc:
        raise InputFileError(f"file {path}: {exc.strerror}") from exc


def installed_interpreter() -> Path:
    """Return the path of the stored interpreter, or raise `ConfigError` if there is none."""
    path = interpreter_path()
    if not path.is_file():
        raise ConfigError("no Python interpreter is configured").with_hint(_SETUP_HINT)
    return path


def interpreter_path() -> Path:
    home = data_home()
    if home is None:
        raise ConfigError("cannot locate the Python interpreter: HOME is not set")
    return home / "zerostate-python" / "python.wasm"
