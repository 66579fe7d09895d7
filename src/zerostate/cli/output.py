"""Output helpers that handle terminals, files and closed pipes."""

import codecs
import errno
import json
import os
import re
import sys
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, TextIO

from zerostate._base.control_characters import escape, escape_default_logs
from zerostate._base.failures import failure_of
from zerostate._base.platform.terminal import enable_colours
from zerostate.cli.failures import EXIT_OK
from zerostate.errors import OutputError, ZeroStateError

_RED: Final = "\x1b[31m"
_RESET: Final = "\x1b[0m"
_STANDARD_ERROR: Final = 2
_TERMINAL_CONTROLS: Final = re.compile(
    "[\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]"
)
"""Control and bidirectional characters that `json.dumps` leaves unescaped."""


Response = Mapping[str, object]

Lines = Callable[[Response], Iterable[str]]


def prepare_output() -> None:
    """Guard against closed standard streams and unencodable output.

    A closed stream (``>&-``) is redirected to ``/dev/null``. Otherwise the next file or
    socket would reuse its descriptor and receive the output.
    """
    # open() returns the lowest free descriptor.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= _STANDARD_ERROR:
        pass
    os.close(descriptor)
    if sys.stdout is None:
        sys.stdout = _open_devnull()
    if sys.stderr is None:
        sys.stderr = _open_devnull()
    # Windows writes Unicode to a console, but a legacy code page to a pipe or file.
    is_legacy = os.name == "nt" and not os.environ.get("PYTHONIOENCODING")
    for stream in (sys.stdout, sys.stderr):
        reconfigure = getattr(stream, "reconfigure", None)
        if reconfigure is not None:
            reconfigure(
                encoding="utf-8" if is_legacy else None, errors="backslashreplace"
            )
    escape_default_logs()


def print_json(document: Mapping[str, object]) -> bool:
    """Write `document` as one line of JSON; return False if the pipe is closed.

    Raises:
        OutputError: The write failed.
    """
    text = json.dumps(document, ensure_ascii=needs_ascii_json(), allow_nan=False)
    return _write(
        _TERMINAL_CONTROLS.sub(lambda match: f"\\u{ord(match[0]):04x}", text) + "\n"
    )


def needs_ascii_json() -> bool:
    """Return whether other characters could be corrupted on their way from stdout."""
    # PowerShell decodes a program's output with the code page of the console.
    encoding = codecs.lookup(sys.stdout.encoding or "utf-8").name
    return os.name == "nt" or encoding != "utf-8"


def print_lines(lines: Iterable[tuple[str, bool]]) -> bool:
    """Write ``(text, is_error)`` lines; return False if the pipe is closed.

    Control characters are escaped. Errors are red on a terminal unless NO_COLOR is set.

    Raises:
        OutputError: The write failed.
    """
    coloured = enable_colours(sys.stdout)
    return _write(
        "".join(
            f"{_RED}{_escape_line(text)}{_RESET}\n"
            if is_error and coloured
            else f"{_escape_line(text)}\n"
            for text, is_error in lines
        )
    )


def print_text(lines: Iterable[str]) -> bool:
    return print_lines((line, False) for line in lines)


def print_bytes(data: bytes) -> bool:
    """Write `data` unchanged; return False if the pipe is closed.

    On a terminal, control characters are escaped and a final newline is added.

    Raises:
        OutputError: The write failed.
    """
    if not sys.stdout.isatty():
        return _write(data)
    text = escape_bytes(data)
    return _write(text if text.endswith("\n") or not text else f"{text}\n")


def escape_bytes(data: bytes) -> str:
    """Decode `data` and escape control characters other than newline and tab."""
    return "".join(
        char if char.isprintable() or char in "\n\t" else ascii(char)[1:-1]
        for char in data.decode(errors="backslashreplace").replace("\r\n", "\n")
    )


def flush_output() -> bool:
    """Flush stdout; return False if the pipe is closed, or raise `OutputError`."""
    return _write("")


def print_notes(lines: Iterable[str]) -> None:
    """Write lines to standard error with control characters escaped; ignore failures."""
    with suppress(OSError):
        for line in lines:
            print(_escape_line(line), file=sys.stderr, flush=True)


@contextmanager
def json_errors(*, as_json: bool) -> Iterator[None]:
    """If `as_json`, print a `ZeroStateError` from the block as JSON before re-raising it."""
    try:
        yield
    except ZeroStateError as exc:
        if as_json:
            print_json({"error": failure_of(exc).as_json()})
        raise


@contextmanager
def json_exit_event(*, as_json: bool) -> Iterator[None]:
    """Wrap a server's run and, if `as_json`, print its final event.

    The event is ``{"event": "ended"}`` or ``{"event": "failed", "error": {"code",
    "message"}}``.

    Raises:
        ZeroStateError: The cause of the failure, unwrapped from any exception groups.
    """
    try:
        yield
    except BaseException as exc:
        from zerostate.telemetry.spans import first_failure  # noqa: PLC0415  # slow

        failure = first_failure(exc)
        if not isinstance(failure, ZeroStateError):
            raise
        if as_json:
            print_json({"event": "failed", "error": failure_of(failure).as_json()})
        raise failure from None
    if as_json:
        print_json({"event": "ended"})


def run_async(command: Coroutine[object, object, int], *, as_json: bool) -> int:
    """Run an async command under `json_errors` and return its exit code."""
    import asyncio  # noqa: PLC0415  # would slow down --help

    with json_errors(as_json=as_json):
        return asyncio.run(command)


def print_response(
    call: Coroutine[object, object, Response], lines: Lines, *, as_json: bool
) -> int:
    """Await a response, print it as JSON or through `lines`, and return the exit code."""

    async def show() -> int:
        response = await call
        if as_json:
            print_json(response)
        else:
            print_text(lines(response))
        return EXIT_OK

    return run_async(show(), as_json=as_json)


def _escape_line(line: str) -> str:
    return escape(line, keep="\t")


def _write(data: str | bytes) -> bool:
    try:
        if isinstance(data, str):
            sys.stdout.write(data)
        else:
            sys.stdout.buffer.write(data)
        sys.stdout.flush()
    except OSError as exc:
        _discard_stdout()
        # Windows reports a closed pipe as an invalid argument.
        if isinstance(exc, BrokenPipeError) or (os.name, exc.errno) == (
            "nt",
            errno.EINVAL,
        ):
            return False
        raise OutputError(f"standard output: {exc.strerror or exc}") from exc
    return True


def _discard_stdout() -> None:
    # Otherwise the flush at interpreter shutdown would raise again.
    devnull = os.open(os.devnull, os.O_WRONLY)
    os.dup2(devnull, sys.stdout.fileno())
    os.close(devnull)


def _open_devnull() -> TextIO:
    # Stays open for the lifetime of the process.
    return Path(os.devnull).open("w", encoding="utf-8")
