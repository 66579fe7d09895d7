"""The settings that the launcher passes to the traced processes."""

import json
import os
import sys
from contextlib import suppress
from typing import Final, NamedTuple

from zerostate._base.control_characters import escape

VARIABLE: Final = "_ZEROSTATE_RUN"


class RunSettings(NamedTuple):
    """Settings of one run; the exporter's are in the ``OTEL_*`` variables.

    Attributes:
        ui_url: The stack's web UI, or empty if it is unknown.
        prints_tree: Whether spans go to `span_file` instead of a receiver.
        root_span: Whether the program gets a root span; None unless it is a server.
        is_child: Whether another traced process started this one.
        exports: False if the file of ``--output`` is the only destination.
    """

    ui_url: str = ""
    prints_tree: bool = False
    root_span: bool | None = None
    is_child: bool = False
    span_file: str = ""
    exports: bool = True

    @classmethod
    def load(cls) -> "RunSettings | None":
        text = os.environ.get(VARIABLE)
        return cls(*json.loads(text)) if text else None

    def save(self) -> None:
        os.environ[VARIABLE] = json.dumps(self)


def note(text: str) -> None:
    """Print a message of ours on standard error, which the program may have closed."""
    write_lines([f"zerostate: {escape(text)}"])


def write_lines(lines: list[str]) -> None:
    # Not `sys.stderr`, which programs such as Celery redirect to their logs.
    if sys.__stderr__ is not None:
        with suppress(OSError, ValueError):
            sys.__stderr__.write("".join(f"{line}\n" for line in lines))
            sys.__stderr__.flush()
