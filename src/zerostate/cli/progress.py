"""Progress reporting on stderr."""

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, final

from zerostate._base.control_characters import escape
from zerostate._base.failures import Failure
from zerostate.cli.failures import failure_lines, one_line

if TYPE_CHECKING:
    from rich.console import Console
    from rich.status import Status


@final
class Progress:
    """Progress reporter that prints one line per step, prefixed with the elapsed time.

    On a terminal, a spinner shows the current activity. Stdout is never used, and write
    errors are ignored.
    """

    def __init__(self) -> None:
        self._start_s: Final = time.monotonic()
        self._console: Console | None = None
        self._status: Status | None = None

    def step(self, text: str, *, elapsed_s: float | None = None) -> None:
        """Report a completed step; `elapsed_s` overrides the measured time."""
        if elapsed_s is None:
            elapsed_s = time.monotonic() - self._start_s
        self.line(f"{elapsed_s:6.2f} s  {one_line(text)}")

    def line(self, text: str) -> None:
        """Write text with its control characters, except line breaks, escaped."""
        text = escape(text, keep="\n\t")
        try:
            if self._console is not None:
                self._console.print(text, markup=False, highlight=False, soft_wrap=True)
            else:
                print(text, file=sys.stderr, flush=True)
        except OSError:
            return

    @property
    def has_spinner(self) -> bool:
        return self._status is not None

    def doing(self, text: str, *details: str) -> None:
        """Set the spinner's text and the lines below it; has no effect without a terminal."""
        if self._status is not None:
            from rich.text import Text  # noqa: PLC0415  # only for a terminal

            # Rich would parse a plain string as markup.
            self._status.update(
                Text("\n".join([one_line(text), *(escape(line) for line in details)]))
            )

    def show_failure(self, failure: Failure) -> None:
        for text in failure_lines(failure):
            self.line(text)

    @contextmanager
    def shown(self) -> Iterator[None]:
        """Show the spinner during the block if stderr is a terminal."""
        if not sys.stderr.isatty():
            yield
            return
        from rich.console import Console  # noqa: PLC0415  # only for a terminal

        self._console = Console(stderr=True)
        self._status = self._console.status("")
        self._status.start()
        try:
            yield
        finally:
            self._status.stop()
            self._status = self._console = None
