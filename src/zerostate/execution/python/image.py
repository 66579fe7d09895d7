"""Images: the interpreter as a module in which a script's dependencies are already imported.

Every step runs `zerostate.execution.python.guest` in the deterministic sandbox, in this
process, and is cached by its inputs.

A trial run finds the modules that the dependencies import and the regular expressions
that they compile. It has the script's arguments, variables and ``.py`` files, but no
input, and need not succeed. Common standard modules are included too; importing another
one in the script does not change the image.

Imports that write output or read the task's variables cannot be included, so each task
runs them again. Listing the environment counts as reading every variable.
``ZEROSTATE_INPUT`` is exempt if the import only tests its name for another prefix, such
as ``TQDM_``.
"""

import fcntl
import hashlib
import json
import logging
import marshal
import platform
import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import Final, final

from zerostate import __version__
from zerostate._base.files import replace_atomically
from zerostate.errors import InputFileError, OutputError
from zerostate.execution._wasmtime.engine import CompiledModule, compile_module
from zerostate.execution._wasmtime.entry import COMMAND
from zerostate.execution._wasmtime.guest import RunInputs
from zerostate.execution._wasmtime.run import Run, RunLimits
from zerostate.execution._wasmtime.settings import engine_config_sha256, engine_version
from zerostate.execution._wasmtime.snapshot import call, call_pointer, with_snapshot
from zerostate.execution.bundle import Bundle, pack, unpack
from zerostate.execution.frames import MAX_MODULE_BYTES
from zerostate.execution.python import guest
from zerostate.execution.python.build_progress import BuildProgress
from zerostate.execution.python.interpreter import adapt, fingerprint
from zerostate.execution.python.packages import Requirements

MAX_CACHE_BYTES: Final = 512 << 20
"""Maximum size of the cached steps, enough for about 20 images."""

STACK_BYTES: Final = 1 << 20

STEP_LIMITS: Final = RunLimits(
    fuel=10**12, memory_bytes=1 << 30, wall_s=3600, output_bytes=64 << 20
)
"""Limits of a step. The fuel lasts for minutes, and runs out before the time does."""

TRIAL_LIMITS: Final = replace(STEP_LIMITS, fuel=10**10)
"""Limits of the script's trial run, whose first seconds include its start-up."""

# In the supported build, the offset of PyTypeObject.tp_call and the index of its type.
_TP_CALL_OFFSET: Final = 64
_TP_CALL_TYPE: Final = 1

_Files = Mapping[str, bytes | memoryview]

_log: Final = logging.getLogger(__name__)


@final
class ImageBuilder:
    """A builder of images for the supported interpreter, with a private cache directory."""

    def __init__(self, interpreter: bytes, directory: Path) -> None:
        self._interpreter = interpreter
        self._directory = directory
        self._progress = BuildProgress()
        self._guest_source = Path(guest.__file__).read_text()
        self._version = __version__ + hashlib.sha256(fingerprint()).hexdigest()

    def plain(self) -> Path:
        """Return the module for scripts without dependencies, or raise `OutputError`."""
        with self._locked():
            return self._adapted()

    def packages(self, requirements: Requirements) -> Bundle:
        """Return the cached result of `Requirements.install`, without compiling anything.

        The errors are those of `build`.
        """
        with self._locked():
            return self._packages(requirements)

    def build(
        self,
        requirements: Requirements,
        argv: Sequence[str],
        env: Mapping[str, str],
        scripts: _Files,
    ) -> tuple[Path, dict[str, Path]]:
        """Return the image for a script, and the data files that its tasks need by name.

        `argv` starts with the script's name in `scripts`.

        Raises:
            InputFileError: The dependencies are unavailable or native.
            OutputError: The cache cannot be written.
        """
        with self._locked():
            return self._build(requirements, argv, env, scripts)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        try:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            with self._directory.with_suffix(".lock").open("w") as lock:
                # This also excludes other threads, which the engine does not tolerate.
                with self._progress.step("waiting for another build"):
                    fcntl.flock(lock, fcntl.LOCK_EX)
                self._evict()
                yield
        except OSError as exc:
            raise OutputError(f"cannot prepare the script: {exc}") from exc

    def _adapted(self) -> Path:
        return self._cached(
            "adapting the interpreter",
            lambda: adapt(self._interpreter),
            b"adapted",
            self._version.encode(),
        )

    def _packages(self, requirements: Requirements) -> Bundle:
        path = self._cached(
            "installing the dependencies",
            requirements.install,
            requirements.fingerprint(),
        )
        return unpack(path.read_bytes())

    def _build(
        self,
        requirements: Requirements,
        argv: Sequence[str],
        env: Mapping[str, str],
        scripts: _Files,
    ) -> tuple[Path, dict[str, Path]]:
        data = dict(self._packages(requirements).files)
        sources = {name: data.pop(name) for name in list(data) if name.endswith(".py")}
        bytecode = self._step(
            "compiling the dependencies", self._compile_packages, sources
        )
        files = {**data, guest.BYTECODE: bytecode.read_bytes()}
        paths = {
            name: self._cached(
                "storing data files", partial(bytes, contents), b"data", contents
            )
            for name, contents in data.items()
        }
        least_bytes = self._adapted().stat().st_size + bytecode.stat().st_size
        if least_bytes <= MAX_MODULE_BYTES:
            profile = self._step(
                "finding its imports in a trial run",
                self._profile,
                {**files, **scripts},
                argv,
                env,
            )
            image = self._step(
                "importing the dependencies",
                self._snapshot,
                {**files, guest.PROFILE: profile.read_bytes()},
            )
            if image.stat().st_size <= MAX_MODULE_BYTES:
                return image, paths
        # The dependencies do not fit into a module, so they become an input file.
        nothing = {guest.BYTECODE: marshal.dumps({}, 2), guest.PROFILE: b""}
        paths[guest.EXTERNAL_BYTECODE] = bytecode
        return self._step("starting the interpreter", self._snapshot, nothing), paths

    def _compile_packages(self, sources: _Files) -> bytes:
        with self._run(["compile_packages"], sources, {}, STEP_LIMITS) as run:
            return _result(run)

    def _profile(
        self, files: _Files, argv: Sequence[str], env: Mapping[str, str]
    ) -> bytes:
        with self._run(["profile_script", *argv], files, env, TRIAL_LIMITS) as run:
            # Without input, the script may well fail. Its start-up is recorded by then.
            return bytes(unpack(run.output).files.get(guest.RESULT, b""))

    def _snapshot(self, files: _Files, mode: str = guest.PROBE) -> bytes:
        with self._run(["preload", mode], files, {}, STEP_LIMITS) as run:
            has_output = run.stdout or len(unpack(run.output).files) > 1
            result = json.loads(_result(run))
            size_bytes = run.measure().memory_peak_bytes
            memory = self._compiled.links.guest.memory.read(0, size_bytes)
        if isinstance(result, str):
            return self._snapshot(files, mode=result)
        host_calls, function_type, function, arguments = result
        imports = [imported.name for imported in self._compiled.module.imports]
        calls = [
            call(imports.index(name), values) for name, values in host_calls.items()
        ]
        (tp_call,) = struct.unpack_from("<I", memory, function_type + _TP_CALL_OFFSET)
        calls.append(call_pointer(tp_call, _TP_CALL_TYPE, [function, arguments, 0]))
        optimised = self._cached(
            "optimising the interpreter",
            lambda: adapt(self._interpreter, optimises=True),
            self._version.encode(),
        )
        image = with_snapshot(optimised.read_bytes(), memory, calls)
        is_too_large = len(image) > MAX_MODULE_BYTES
        if (has_output or is_too_large) and files[guest.PROFILE]:
            _log.warning(
                "warning: each task will import the dependencies again, because they %s",
                "write output on import" if has_output else "do not fit into an image",
            )
            return self._snapshot({**files, guest.PROFILE: b""})
        return image

    @contextmanager
    def _run(
        self,
        argv: Sequence[str],
        files: _Files,
        env: Mapping[str, str],
        limits: RunLimits,
    ) -> Iterator[Run]:
        inputs = RunInputs(
            arguments=["python", "-B", "-P", "-c", self._guest_source, *argv],
            environment=env,
            data=pack(b"", files),
            has_files=True,
            seed=hashlib.sha256().digest(),
        )
        with closing(Run(self._compiled, limits, inputs)) as run:
            run.instantiate(COMMAND)
            run.execute()
            yield run

    @cached_property
    def _compiled(self) -> CompiledModule:
        def compile_interpreter() -> bytes:
            _log.warning(
                "compiling the Python interpreter once; this can take a minute"
            )
            return compile_module(self._adapted().read_bytes(), stack_bytes=STACK_BYTES)

        # Hosts with different CPUs may share a home directory.
        engine = engine_version() + engine_config_sha256(STACK_BYTES) + platform.node()
        code = self._cached(
            "compiling the interpreter",
            compile_interpreter,
            (engine + self._version).encode(),
        )
        return CompiledModule(code.read_bytes(), stack_bytes=STACK_BYTES)

    def _step(
        self,
        activity: str,
        step: Callable[..., bytes],
        files: _Files,
        *arguments: object,
    ) -> Path:
        description = repr(
            (self._version, step.__name__, self._guest_source, arguments)
        )
        return self._cached(
            activity,
            partial(step, files, *arguments),
            pack(description.encode(), files),
        )

    def _cached(
        self, activity: str, produce: Callable[[], bytes], *key: bytes | memoryview
    ) -> Path:
        path = self._directory / hashlib.sha256(b"".join(key)).hexdigest()
        if path.exists():
            path.touch()
        else:
            with self._progress.step(activity):
                replace_atomically(path, produce())
        return path

    def _evict(self) -> None:
        entries = {path: path.stat() for path in self._directory.iterdir()}
        total_bytes = 0
        for path in sorted(entries, key=lambda path: -entries[path].st_mtime_ns):
            total_bytes += max(entries[path].st_size, entries[path].st_blksize)
            if total_bytes > MAX_CACHE_BYTES:
                path.unlink()


def _result(run: Run) -> bytes:
    if result := unpack(run.output).files.get(guest.RESULT):
        return bytes(result)
    last_line = run.stderr.decode(errors="replace").strip().rpartition("\n")[2]
    raise InputFileError(
        f"cannot load the dependencies in the sandbox: {last_line or 'the interpreter stopped'}"
    ).with_hint("pass the package with --file instead")
