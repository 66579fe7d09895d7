"""Plain `os.fork` helper, for processes that have not started threads."""

import os
from collections.abc import Callable
from typing import TextIO


def fork(main: Callable[[Callable[[object], None]], None]) -> tuple[int, TextIO]:
    """Run `main` in a child; return its pid and a stream of the lines that it reports.

    `main` receives a function that writes one line atomically, so a kill never
    truncates a line.
    """
    read_fd, write_fd = os.pipe()
    child = os.fork()
    if not child:
        main(lambda value: os.write(write_fd, f"{value}\n".encode()))
        os._exit(0)
    os.close(write_fd)
    return child, os.fdopen(read_fd)
