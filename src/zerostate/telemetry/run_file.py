"""The file that receives every span of a run, for ``zerostate diff``.

Its path is in the environment, so it also applies to child processes and to a program
that calls `init_tracer` with its own settings.
"""

import json
import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from zerostate._base import run_files
from zerostate.telemetry.config import BatchConfig
from zerostate.telemetry.export import DestinationConfig, FileTarget

VARIABLE: Final = run_files.VARIABLE

EXIT_TIMEOUT_S: Final = 120.0
"""Maximum time that writing the file may delay the exit. An incomplete file misleads."""

MAX_QUEUE_SPANS: Final = 500_000
"""Spans that may await encoding, because a loop can end them faster than they are written."""

MAX_PENDING_BYTES: Final = 256 << 20


def run_file_destination() -> DestinationConfig | None:
    path = os.environ.get(VARIABLE)
    # A daemon that the run started may outlive the directory.
    if not path or not Path(path).parent.is_dir():
        return None
    # Never rotated, so processes can share it: each appends complete lines.
    target = FileTarget(path=path, max_bytes=sys.maxsize)
    return DestinationConfig(
        name="zerostate-output", target=target, max_pending_bytes=MAX_PENDING_BYTES
    )


def record_scopes(names: Iterable[str]) -> None:
    """List the available instrumentations in the file, as scopes without spans.

    A comparison can then distinguish a call that is new from one that was not traced.
    """
    if path := os.environ.get(VARIABLE):
        scopes = [{"scope": {"name": name}, "spans": []} for name in sorted({*names})]
        line = json.dumps({"resourceSpans": [{"resource": {}, "scopeSpans": scopes}]})
        # The export of the spans reports a file that cannot be written.
        with suppress(OSError), Path(path).open("ab") as file:
            file.write(f"{line}\n".encode())


def with_long_queue(batch: BatchConfig) -> BatchConfig:
    return replace(
        batch, max_queue_spans=max(batch.max_queue_spans or 0, MAX_QUEUE_SPANS)
    )
