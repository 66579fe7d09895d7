"""A script's declared dependencies, and their installation with pip."""

import importlib.machinery
import json
import logging
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import unquote

from zerostate.errors import InputFileError
from zerostate.execution.bundle import pack
from zerostate.execution.python.distributions import Distribution, canonical_name
from zerostate.execution.python.guest import PACKAGES

INSTALL_TIMEOUT_S: Final = 600.0
"""Timeout of pip, enough to fetch the largest image's packages over a slow link."""

_PIP_OPTIONS: Final = (
    "--only-binary=:all:",
    "--python-version=3.12.0",
    "--no-compile",
    "--no-input",
    "--no-user",
    "--disable-pip-version-check",
)

_PURE_WHEELS: Final = ("--implementation=py", "--platform=any")

_ALL_WHEELS: Final = (
    "--implementation=cp",
    "--abi=cp312",
    "--platform=manylinux2014_x86_64",
    *(f"--platform=manylinux_2_{glibc}_x86_64" for glibc in range(5, 50)),
)
"""The most widely supported platform. It is fixed, so that all requesters get the same files."""

_SANDBOX_MARKERS: Final = """
from pip._vendor.packaging import markers

environment = dict(
    markers.default_environment(),
    implementation_name="cpython",
    implementation_version="3.12.0",
    os_name="posix",
    platform_machine="wasm32",
    platform_python_implementation="CPython",
    platform_release="0.0.0",
    platform_system="wasi",
    platform_version="0.0.0",
    python_full_version="3.12.0",
    python_version="3.12",
    sys_platform="wasi",
)
markers.default_environment = environment.copy
"""
"""A ``sitecustomize`` module for pip, whose options do not affect environment markers."""

_BLOCK_START: Final = "# /// script"

_PATH_OPTION: Final = re.compile(r"(-[rcf]|--[a-z-]+)[\s=]*(.+)")
_INCLUDE_OPTIONS: Final = frozenset({"-r", "-c", "--requirement", "--constraint"})

_FOUND_WHEEL: Final = re.compile(
    r"Found link \S*/([\w.]+)-(\d+(?:\.\d+)*)-[^/\s]+\.whl"
)
_SKIPPED_SOURCE: Final = re.compile(
    r"No sources permitted for ([\w.-]+): \S*-(\d+(?:\.\d+)*)\.(?:tar\.gz|zip)"
)

_UNUSED: Final = re.compile(
    r"^bin/|\.pyi$|/py\.typed$|\.dist-info/(?!METADATA$|entry_points\.txt$)"
)
"""Installed files that a task does not need; some contain local paths."""

_NATIVE_HINT: Final = (
    "the sandbox cannot load native code, so every dependency needs a wheel that works"
    " without it; if the package does work in pure Python, install the dependencies"
    " with 'pip install --target vendor', and pass --file .=vendor without --requirements"
)

_SYNTAX_HINT: Final = 'write a line such as: # dependencies = ["pygments==2.21.0"]'

_NETWORK_HINT: Final = "check the network connection and 'pip config list'"

_log: Final = logging.getLogger(__name__)


class _Fallback(NamedTuple):
    """A package of which a native installation would get a newer release."""

    name: str
    used: str
    current: str
    reason: str

    @property
    def changes_major_version(self) -> bool:
        return self.used.partition(".")[0] != self.current.partition(".")[0]

    @property
    def remedy(self) -> str:
        return f"if it works with that release, require {self.name}=={self.used}"

    def describe(self, verb: str) -> str:
        return (
            f"the script {verb} {self.name} {self.used} instead of {self.current},"
            f" which {self.reason}"
        )


@dataclass(frozen=True, slots=True)
class Requirements:
    specifiers: tuple[str, ...] = ()
    file: Path | None = None

    def fingerprint(self) -> bytes:
        """Return a value that changes with the requirements, and the files that they name."""
        parts: list[object] = [_SANDBOX_MARKERS, self.specifiers]
        for specifier in self.specifiers:
            parts += _wheel_times(specifier)
        if self.file is not None:
            parts += _file_state(self.file, set())
        return repr(parts).encode()

    def install(self) -> bytes:
        """Return a bundle of the packages' files, or raise `InputFileError`.

        Optional native code is omitted. The bundle's stream has a line for each package
        of which a native installation would get a newer release.
        """
        if not self.specifiers and self.file is None:
            return pack(b"")
        with tempfile.TemporaryDirectory(prefix="zerostate-packages-") as temporary:
            directory, log = Path(temporary, "current"), Path(temporary, "log")
            chosen = current = self._install(directory, *_ALL_WHEELS, f"--log={log}")
            fallbacks = list(self._source_releases(current, _decode(log.read_bytes())))
            if any(each.needs_native_code for each in current.values()):
                directory = Path(temporary, "pure")
                chosen = self._install_pure(directory, current)
                fallbacks += _downgrades(current, chosen)
            self._reject_other_major_versions(fallbacks)
            native = {name for each in chosen.values() for name in each.native_files}
            files = {}
            for path in directory.rglob("*"):
                name = os.path.relpath(path, directory)
                if path.is_file() and name not in native and not _UNUSED.search(name):
                    files[f"{PACKAGES}/{name}"] = path.read_bytes()
        names = (
            each.metadata.stem
            + (" (without its C extensions)" if each.libraries else "")
            for each in chosen.values()
        )
        _log.warning("preparing the script's dependencies: %s", ", ".join(names))
        notices = (f"{each.describe('gets')}; {each.remedy}" for each in fallbacks)
        return pack("\n".join(notices).encode(), files)

    def _reject_other_major_versions(self, fallbacks: Sequence[_Fallback]) -> None:
        """Keep the script from running with an API that it was not written for.

        A package that only another one requires is within the range that that one supports.
        """
        files = _file_state(self.file, set()) if self.file else ()
        texts = [*self.specifiers, *(each for each in files if isinstance(each, str))]
        names = re.findall(r"(?m)^\s*(\w[\w.-]*)", "\n".join(texts))
        required = set(map(canonical_name, names))
        for each in fallbacks:
            if each.name in required and each.changes_major_version:
                raise InputFileError(each.describe("would get")).with_hint(each.remedy)

    def _install(self, directory: Path, *options: str) -> dict[str, Distribution]:
        from_file = ["-r", str(self.file)] if self.file else []
        _run_pip(
            [*options, f"--target={directory}", *from_file, "--", *self.specifiers]
        )
        return Distribution.all_in(directory)

    def _install_pure(
        self, directory: Path, current: Mapping[str, Distribution]
    ) -> dict[str, Distribution]:
        """Install from pure-Python wheels, and from those of `current` that work as such."""
        wheels = directory.with_name("wheels")
        wheels.mkdir()
        for each in current.values():
            if each.libraries and not each.needs_native_code:
                each.write_pure_wheel(wheels)
        chosen = self._install(directory, *_PURE_WHEELS, f"--find-links={wheels}")
        for each in chosen.values():
            if each.libraries and each.needs_native_code:
                raise InputFileError(
                    f"a dependency contains the native library {each.libraries[0]}"
                ).with_hint(_NATIVE_HINT)
        return chosen

    def _source_releases(
        self, installed: Mapping[str, Distribution], log: str
    ) -> Iterator[_Fallback]:
        """Describe the unpinned packages whose later releases have no wheel, given pip's log.

        Letting pip consider those releases would run their build scripts.
        """
        text = self.fingerprint().decode().replace("\\n", " ")
        pins = re.findall(r"([\w.-]+)(?:\[[\w, -]*\])? *==", text)
        wheels = _newest(_FOUND_WHEEL.findall(log))
        for name, version in _newest(_SKIPPED_SOURCE.findall(log)).items():
            if name in installed and name not in map(canonical_name, pins):
                used = installed[name].version
                if wheels.get(name) == used and _release(version) > _release(used):
                    yield _Fallback(name, used, version, "has no suitable wheel")


def _newest(releases: list[tuple[str, str]]) -> dict[str, str]:
    ascending = sorted(releases, key=lambda release: _release(release[1]))
    return {canonical_name(name): version for name, version in ascending}


def _release(version: str) -> list[int]:
    return [int(number) for number in re.sub(r"(\.0)+$", "", version).split(".")]


def _downgrades(
    current: Mapping[str, Distribution], chosen: Mapping[str, Distribution]
) -> Iterator[_Fallback]:
    for name, each in chosen.items():
        if (version := current.get(name, each).version) != each.version:
            yield _Fallback(name, each.version, version, "depends on native code")


def inline_dependencies(name: str, source: bytes) -> tuple[str, ...] | None:
    """Return the dependencies in a script's PEP 723 block, or None if it has no block.

    Raises:
        InputFileError: The block is invalid.
    """
    lines = [line.rstrip() for line in _decode(source).splitlines()]
    if _BLOCK_START not in lines:
        return None
    following = lines[lines.index(_BLOCK_START) + 1 :]
    comments = takewhile(lambda line: line[:2] in {"#", "# "}, following)
    text = "\n".join(line[2:] for line in comments)
    block, end, _ = f"\n{text}\n".rpartition("\n///\n")
    if not end:
        _log.warning(
            "script %s: the inline metadata is ignored; start each of its lines"
            " with '# ', and end it with '# ///'",
            name,
        )
        return None
    if _BLOCK_START in following:
        raise InputFileError(
            f"script {name}: more than one '{_BLOCK_START}' block"
        ).with_hint("merge them into one")
    try:
        dependencies = tomllib.loads(block).get("dependencies", [])
    except tomllib.TOMLDecodeError as exc:
        raise InputFileError(
            f"script {name}: invalid inline metadata: {exc}"
        ).with_hint(_SYNTAX_HINT) from exc
    if not isinstance(dependencies, list) or not all(
        isinstance(item, str) for item in dependencies
    ):
        raise InputFileError(
            f"script {name}: dependencies must be a list of strings"
        ).with_hint(_SYNTAX_HINT)
    return tuple(dependencies)


def _decode(data: bytes) -> str:
    # Windows PowerShell saves the output of `pip freeze` as UTF-16.
    return data.decode(json.detect_encoding(data), "replace")


def _file_state(path: Path, visited: set[str]) -> Iterator[object]:
    """Yield the contents of a requirements file, and the state of the files that it names."""
    if os.path.realpath(path) in visited:
        return
    visited.add(os.path.realpath(path))
    text = os.path.expandvars(_decode(path.read_bytes()))
    yield text
    for line in re.sub(r"\\\r?\n", "", text).splitlines():
        entry = re.split(r"(?:^|\s)#", line)[0].strip()
        option = _PATH_OPTION.match(entry)
        if option is None:
            yield from _wheel_times(entry)
            continue
        # pip reports a missing file or an unclosed quote.
        with suppress(OSError, ValueError):
            named = _local_path(shlex.split(option[2])[0])
            if option[1] in _INCLUDE_OPTIONS:
                yield from _file_state(path.parent / named, visited)
            elif option[1] in {"-f", "--find-links"}:
                for directory in (path.parent / named, named):  # pip tries both
                    for wheel in sorted(directory.glob("*.whl")):
                        yield wheel.name, wheel.stat().st_mtime_ns


def _wheel_times(specifier: str) -> Iterator[int]:
    """Yield the modification time of the local wheel that `specifier` names, if any."""
    if wheel := re.match(r"(?:[^@/]+@)?\s*(.+\.whl)", specifier):
        with suppress(OSError, ValueError):
            yield _local_path(wheel[1]).stat().st_mtime_ns


def _local_path(location: str) -> Path:
    if location.startswith("file:"):
        return Path(unquote(location.removeprefix("file:")))
    return Path(location)


def _run_pip(arguments: list[str]) -> None:
    # This bypasses the import hook of setuptools, which has side effects for pip.
    if importlib.machinery.PathFinder.find_spec("pip"):
        pip = [sys.executable, "-P", "-m", "pip"]
    elif program := shutil.which("pip3"):
        pip = [program]
    else:
        raise InputFileError(
            "cannot install the dependencies: pip is missing"
        ).with_hint(f"run '{sys.executable} -m ensurepip'")
    try:
        with tempfile.TemporaryDirectory(prefix="zerostate-pip-") as directory:
            Path(directory, "sitecustomize.py").write_text(_SANDBOX_MARKERS)
            search_path = filter(None, [directory, os.environ.get("PYTHONPATH")])
            done = subprocess.run(  # noqa: S603  # no shell, and specifiers follow "--"
                [*pip, "install", *_PIP_OPTIONS, *arguments],
                env={**os.environ, "PYTHONPATH": os.pathsep.join(search_path)},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                timeout=INSTALL_TIMEOUT_S,
                check=False,
            )
    except subprocess.TimeoutExpired as exc:
        raise InputFileError(f"pip timed out after {INSTALL_TIMEOUT_S:g} s").with_hint(
            _NETWORK_HINT
        ) from exc
    if done.returncode:
        raise _pip_error(done.stdout + done.stderr)


def _pip_error(output: str) -> InputFileError:
    if "Retrying (" in output:
        return InputFileError("pip cannot reach its package index").with_hint(
            _NETWORK_HINT
        )
    if missing := re.search(
        r"(?:No matching distribution found for|available for your environment:)\s+(.+)",
        output,
    ):
        return InputFileError(
            f"dependency {missing[1]}: no pure-Python wheel found; it needs native code, is"
            " published only as source, or its name or version is wrong"
        ).with_hint(_NATIVE_HINT)
    errors = re.findall(r"(?im)^error: (.+)", output) or output.splitlines()[-1:]
    return InputFileError(
        f"pip cannot install the dependencies: {'; '.join(errors)}"
    ).with_hint("check the names and versions of the requirements")
