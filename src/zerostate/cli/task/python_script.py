"""``zerostate task python``: installation of the interpreter for Python scripts."""

import hashlib
import re
import time
from pathlib import Path
from typing import Annotated, Final

from zerostate._base.files import replace_atomically
from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import Json, Verbose
from zerostate.cli.output import json_errors, print_json, print_text
from zerostate.cli.parameters import argument, option
from zerostate.errors import ConfigError, InputFileError, OutputError
from zerostate.jobs.scripts import (
    INTERPRETER_SHA256,
    INTERPRETER_URL,
    installed_interpreter,
    interpreter_path,
)

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

READ_TIMEOUT_S: Final = 30.0

DOWNLOAD_TIMEOUT_S: Final = 1800.0
"""Timeout of the whole download: 32 MiB at 150 kbit/s."""

_MODULE_MAGIC: Final = b"\0asm\x01\0\0\0"


def configure_python(
    source: Annotated[
        str | None,
        argument(
            "SOURCE",
            "Path or URL of a WASI build of CPython that embeds its standard library.",
        ),
    ] = None,
    *,
    sha256: Annotated[
        str | None, option("HASH", "Expected SHA-256; required with a URL.")
    ] = None,
    download: Annotated[
        bool,
        option(
            "--download", "Download CPython 3.12 from VMware Labs, and verify its hash."
        ),
    ] = False,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Set or show the interpreter for Python scripts."""
    with json_errors(as_json=as_json):
        if source is None and sha256 is not None:
            raise ConfigError("--sha256: requires SOURCE")
        if download:
            if source is not None:
                raise ConfigError("--download: cannot be combined with SOURCE")
            source, sha256 = INTERPRETER_URL, INTERPRETER_SHA256
        path = (
            installed_interpreter()
            if source is None
            else install_interpreter(source, sha256)
        )
        digest = hashlib.sha256(path.read_bytes()).hexdigest()
    if as_json:
        print_json({"path": str(path), "sha256": digest})
    else:
        print_text([f"Interpreter  {path}", f"SHA-256      {digest}"])
    return EXIT_OK


def install_interpreter(source: str, sha256: str | None) -> Path:
    """Store a copy of the module at `source`, a path or URL, as the interpreter.

    The previous interpreter is replaced only on success.

    Raises:
        ConfigError: `sha256` is malformed, or missing for a URL.
        InputFileError: The source is unreadable, too large, not a module, or has
            another hash.
        OutputError: The copy cannot be written.
    """
    from zerostate.execution.frames import MAX_MODULE_BYTES

    is_url = source.lower().startswith(("http://", "https://"))
    expected = sha256 and sha256.strip().lower().removeprefix("sha256:")
    if expected is None and is_url:
        raise ConfigError("--sha256: required with a URL")
    if expected is not None and not re.fullmatch("[0-9a-f]{64}", expected):
        raise ConfigError(f"--sha256: expected 64 hex digits, got {sha256!r}")
    path = interpreter_path()
    module = (_download if is_url else _read)(source, MAX_MODULE_BYTES)
    if len(module) > MAX_MODULE_BYTES:
        raise InputFileError(
            f"{source}: larger than the module limit of {MAX_MODULE_BYTES:,} bytes"
        )
    actual = hashlib.sha256(module).hexdigest()
    if expected not in {None, actual}:
        raise InputFileError(
            f"{source}: SHA-256 is {actual}, expected {expected}"
        ).with_hint("nothing was stored; check the source and the hash")
    if not module.startswith(_MODULE_MAGIC):
        raise InputFileError(f"{source}: not a WebAssembly module").with_hint(
            "pass the python.wasm file itself; unpack an archive first"
        )
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_atomically(path, module)
    except OSError as exc:
        raise OutputError(f"{path}: {exc.strerror}") from exc
    return path


def _read(source: str, max_bytes: int) -> bytes:
    try:
        with Path(source).expanduser().open("rb") as file:
            return file.read(max_bytes + 1)
    except (OSError, RuntimeError) as exc:
        raise InputFileError(f"{source}: {getattr(exc, 'strerror', exc)}") from exc


def _download(url: str, max_bytes: int) -> bytes:
    import httpx

    data = bytearray()
    deadline_s = time.monotonic() + DOWNLOAD_TIMEOUT_S
    try:
        with httpx.stream(
            "GET", url, follow_redirects=True, timeout=READ_TIMEOUT_S
        ) as response:
            if not response.is_success:
                raise _download_error(url, f"HTTP status {response.status_code}")
            for chunk in response.iter_bytes():
                data += chunk
                if len(data) > max_bytes:
                    break
                if time.monotonic() > deadline_s:
                    raise _download_error(
                        url, f"timed out after {DOWNLOAD_TIMEOUT_S:g} s"
                    )
    except (httpx.HTTPError, httpx.InvalidURL) as exc:
        raise _download_error(url, str(exc) or type(exc).__name__) from exc
    return bytes(data)


def _download_error(url: str, reason: str) -> InputFileError:
    return InputFileError(f"cannot download {url}: {reason}").with_hint(
        "check the URL, or download the file and pass its path"
    )
