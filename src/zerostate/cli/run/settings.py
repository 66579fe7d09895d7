"""The settings that the launcher passes to the traced processes."""

import json
import os
from collections.abc import Sequence
from typing import Final, NamedTuple

VARIABLE: Final = "_ZEROSTATE_RUN"


class RunSettings(NamedTuple):
    """Settings of one run; the exporter's are in the ``OTEL_*`` variables.

    Attributes:
        ui_url: The stack's web UI, or empty if it is unknown.
        prints_tree: Whether spans go to `span_file` instead of a receiver.
        root_span: Whether the program gets a root span; None unless it is a server.
        is_child: Whether another traced process started this one.
        exports: False if the file of ``--output`` is the only destination.
        resumed: The root span that the process had before it called ``exec``.
        jobs: The module and the function of each ``--job``.
        awaited_url: The web UI of a stack that did not respond, with its credentials.
        searched_s: The monotonic time at which it did not.
    """

    ui_url: str = ""
    prints_tree: bool = False
    root_span: bool | None = None
    is_child: bool = False
    span_file: str = ""
    exports: bool = True
    resumed: Sequence[int] = ()
    jobs: Sequence[Sequence[str]] = ()
    awaited_url: str = ""
    searched_s: float = 0.0

    @classmethod
    def load(cls) -> "RunSettings | None":
        text = os.environ.get(VARIABLE)
        return cls(*json.loads(text)) if text else None

    def save(self) -> None:
        os.environ[VARIABLE] = json.dumps(self)
