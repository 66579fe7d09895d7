"""A script's declared dependencies, and their installation with pip."""

import importlib.util
import logging
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path
from typing import Final

from zerostate.errors import InputFileError
from zerostate.execution.bundle import pack
from zerostate.execution.python.guest import PACKAGES

INSTALL_TIMEOUT_S: Final = 600.0
"""Timeout of pip, enough to fetch the largest image's packages over a slow link."""

_PIP_OPTIONS: Final = (
    "--only-binary=:all:",
    "--platform=any",
    "--implementation=py",
    "--python-version=3.12.0",
    "--no-compile",
    "--no-input",
    "--disable-pip-version-check",
)

_UNUSED: Final = re.compile(
    r"^bin/|\.pyi$|/py\.typed$|\.dist-info/(?!METADATA$|entry_points\.txt$)"
)
"""Installed files that a task does not need; some contain local paths."""

_NATIVE_HINT: Final = (
    "the sandbox cannot load native code, so every dependency needs a pure-Python wheel"
    " (py3-none-any); if a package's C extension is optional, pass it with --file instead"
)

_SYNTAX_HINT: Final = 'write a line such as: # dependencies = ["pygments==2.21.0"]'

_NETWORK_HINT: Final = "check the network connection and 'pip config list'"

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Requirements:
    specifiers: tuple[str, ...] = ()
    file: Path | None = None

    def fingerprint(self) -> bytes:
        """Return a value that changes with the requirements, and the files that they name."""
        parts: list[object] = []
        words, directory = " ".join(self.specifiers).split(), Path()
        if self.file is not None:
            directory = self.file.parent
            words += self.file.read_text(errors="replace").split()
        for word in words:
            parts.append(word)
            for base in (directory, Path()):  # pip uses both
                path = base / word.removeprefix("file://")
                with suppress(OSError):
                    parts.append(path.is_file() and path.stat().st_mtime_ns)
        return repr(parts).encode()

    def install(self) -> bytes:
        """Return a bundle of the packages' files, or raise `InputFileError`."""
        if not self.specifiers and self.file is None:
            return pack(b"")
        with tempfile.TemporaryDirectory(prefix="zerostate-packages-") as directory:
            from_file = ["-r", str(self.file)] if self.file else []
            _run_pip(["--target", directory, *from_file, "--", *self.specifiers])
            files = {}
            for path in Path(directory).rglob("*"):
                name = os.path.relpath(path, directory)
                if path.suffix in {".so", ".pyd"}:
                    raise InputFileError(
                        f"a dependency contains the native library {name}"
                    ).with_hint(_NATIVE_HINT)
                if path.is_file() and not _UNUSED.search(name):
                    files[f"{PACKAGES}/{name}"] = path.read_bytes()
            names = sorted(path.stem for path in Path(directory).glob("*.dist-info"))
        _log.warning("preparing the script's dependencies: %s", ", ".join(names))
        return pack(b"", files)


def inline_dependencies(name: str, source: bytes) -> tuple[str, ...] | None:
    """Return the dependencies in a script's PEP 723 block, or None if it has no block.

    Raises:
        InputFileError: The block is invalid.
    """
    lines = source.decode("utf-8-sig", "replace").splitlines()
    if "# /// script" not in lines:
        return None
    following = lines[lines.index("# /// script") + 1 :]
    comments = takewhile(lambda line: line[:2] in {"#", "# "}, following)
    text = "\n".join(line[2:] for line in comments)
    block, end, _ = f"\n{text}\n".rpartition("\n///\n")
    if not end:
        return None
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


def _run_pip(arguments: list[str]) -> None:
    if importlib.util.find_spec("pip"):
        pip = [sys.executable, "-P", "-m", "pip"]
    elif program := shutil.which("pip3"):
        pip = [program]
    else:
        raise InputFileError(
            "cannot install the dependencies: pip is missing"
        ).with_hint(f"run '{sys.executable} -m ensurepip'")
    try:
        done = subprocess.run(  # noqa: S603  # no shell, and specifiers follow "--"
            [*pip, "install", *_PIP_OPTIONS, *arguments],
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
            f"dependency {missing[1]}: no pure-Python wheel found; it needs native code, or"
            " its name or version is wrong"
        ).with_hint(_NATIVE_HINT)
    errors = re.findall(r"(?im)^error: (.+)", output) or output.splitlines()[-1:]
    return InputFileError(
        f"pip cannot install the dependencies: {'; '.join(errors)}"
    ).with_hint("check the names and versions of the requirements")
