"""Writes answers to standard output, which may be a terminal, a file or a closed pipe."""

import json
import os
import re
import sys
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, TextIO

from zerostate._base.control_characters import escape, escape_default_logs
from zerostate.cli.failures import EXIT_OK, failure_of
from zerostate.errors import OutputError, ZeroStateError

_RED: Final = "\x1b[31m"
_PLAIN: Final = "\x1b[0m"
_STANDARD_ERROR: Final = 2
_OBEYED: Final = re.compile("[\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")
"""Characters that terminals obey and JSON may have in its texts."""


Answer = Mapping[str, object]
"""What a node has answered."""

Lines = Callable[[Answer], Iterable[str]]
"""An answer in lines for people."""


def part_of(answer: Answer, name: str) -> Answer | None:
    """Return the object that an answer has under `name`; None if it has none."""
    value = answer.get(name)
    return value if isinstance(value, dict) else None


def prepare_output() -> None:
    """Make sure that closed streams and a poor encoding do not end us.

    A standard stream that is closed (``>&-``) counts as ``/dev/null``: otherwise the
    next file or socket opened would get its number, and our text with it.
    """
    # The lowest free number is given first.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= _STANDARD_ERROR:
        pass
    os.close(descriptor)
    if sys.stdout is None:
        sys.stdout = _nowhere()
    if sys.stderr is None:
        sys.stderr = _nowhere()
    for stream in (sys.stdout, sys.stderr):
        reconfigure = getattr(stream, "reconfigure", None)
        if reconfigure is not None:
            reconfigure(errors="backslashreplace")
    escape_default_logs()


def print_json(document: Mapping[str, object]) -> bool:
    """Write `document` as one line of JSON; False if nobody reads it.

    Raises:
        OutputError: It cannot be written.
    """
    text = json.dumps(document, ensure_ascii=False, allow_nan=False)
    return _write(_OBEYED.sub(lambda found: f"\\u{ord(found[0]):04x}", text) + "\n")


def print_lines(lines: Iterable[tuple[str, bool]]) -> bool:
    """Write lines, each with whether it is about an error; False if nobody reads.

    Control characters are escaped. Errors are red on a terminal, unless NO_COLOR is set (no-color.org).

    Raises:
        OutputError: They cannot be written.
    """
    coloured = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    return _write(
        "".join(
            f"{_RED}{_escape_line(text)}{_PLAIN}\n"
            if is_error and coloured
            else f"{_escape_line(text)}\n"
            for text, is_error in lines
        )
    )


def print_text(lines: Iterable[str]) -> bool:
    """Write lines of which none is about an error; see `print_lines`."""
    return print_lines((line, False) for line in lines)


def print_bytes(data: bytes) -> bool:
    """Write `data` as it is; False if nobody reads it.

    A terminal gets it without control characters, and with an end of line.

    Raises:
        OutputError: It cannot be written.
    """
    if not sys.stdout.isatty():
        return _write(data)
    text = harmless(data)
    return _write(text if text.endswith("\n") or not text else f"{text}\n")


def harmless(data: bytes) -> str:
    """Return `data` as text whose control characters no terminal obeys."""
    return "".join(
        char if char.isprintable() or char in "\n\t" else ascii(char)[1:-1]
        for char in data.decode(errors="backslashreplace").replace("\r\n", "\n")
    )


def flush_output() -> bool:
    """Write what is still buffered; False if nobody reads it.

    Raises:
        OutputError: It cannot be written.
    """
    return _write("")


def print_notes(lines: Iterable[str]) -> None:
    """Write lines to standard error with control characters escaped; ignore failures."""
    with suppress(OSError):
        for line in lines:
            print(_escape_line(line), file=sys.stderr, flush=True)


@contextmanager
def failing_as_json(*, as_json: bool) -> Iterator[None]:
    """Print an error of ours that the block raises as a JSON object, if `as_json`.

    The error goes through all the same, for its exit code and for standard error.
    """
    try:
        yield
    except ZeroStateError as exc:
        if as_json:
            print_json({"error": failure_of(exc).as_json()})
        raise


@contextmanager
def reporting_end(*, as_json: bool) -> Iterator[None]:
    """Cover the run of a server, and if `as_json` print how it has ended.

    That is ``{"event": "ended"}``, or ``{"event": "failed", "error": {"code",
    "message"}}``.

    Raises:
        ZeroStateError: Why it failed, out of the groups that its tasks have put it into.
    """
    try:
        yield
    except BaseException as exc:
        from zerostate.telemetry.spans import first_failure  # noqa: PLC0415  # heavy

        failure = first_failure(exc)
        if not isinstance(failure, ZeroStateError):
            raise
        if as_json:
            print_json({"event": "failed", "error": failure_of(failure).as_json()})
        raise failure from None
    if as_json:
        print_json({"event": "ended"})


def run_async(command: Coroutine[object, object, int], *, as_json: bool) -> int:
    """Run a command that prints its own answer, and return its exit code.

    Raises:
        ZeroStateError: Of `command`; as JSON it has been printed, too.
    """
    import asyncio  # noqa: PLC0415  # takes a moment to load; not for --help

    with failing_as_json(as_json=as_json):
        return asyncio.run(command)


def show_answer(
    asking: Coroutine[object, object, Answer], lines: Lines, *, as_json: bool
) -> int:
    """Await an answer and print it, as one JSON object or in `lines`.

    Returns:
        The exit code.

    Raises:
        ZeroStateError: Of `asking` or `lines`; as JSON it has been printed, too.
    """

    async def show() -> int:
        answer = await asking
        if as_json:
            print_json(answer)
        else:
            print_text(lines(answer))
        return EXIT_OK

    return run_async(show(), as_json=as_json)


def _escape_line(line: str) -> str:
    return escape(line, keep="\t")


def _write(shown: str | bytes) -> bool:
    try:
        if isinstance(shown, str):
            sys.stdout.write(shown)
        else:
            sys.stdout.buffer.write(shown)
        sys.stdout.flush()
    except BrokenPipeError:
        _give_up_output()
        return False
    except OSError as exc:
        _give_up_output()
        raise OutputError(f"standard output: {exc.strerror or exc}") from exc
    return True


def _give_up_output() -> None:
    # What is still buffered would raise again when the interpreter ends.
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, sys.stdout.fileno())
    os.close(nowhere)


def _nowhere() -> TextIO:
    # For as long as the process lives, so that nobody closes it.
    return Path(os.devnull).open("w", encoding="utf-8")
