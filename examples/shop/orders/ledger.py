"""A file with the start and the success of each job, from which labels count lost work."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def recorded(job_id: str) -> Iterator[None]:
    """Record one attempt of a job, if the fault laboratory keeps a ledger."""
    _append(job_id, "started")
    yield
    _append(job_id, "succeeded")


def _append(job_id: str, event: str) -> None:
    if path := os.environ.get("LEDGER_FILE"):
        with Path(path).open("a") as file:
            file.write(f"{time.time()} {job_id} {event}\n")
