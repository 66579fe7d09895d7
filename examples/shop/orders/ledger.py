"""What the labels of the fault laboratory need from a worker: its jobs and its identity."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from celery.signals import worker_process_init
from opentelemetry import trace


@worker_process_init.connect
def record_instance_id(**_: object) -> None:
    """Save the random id with which the SDK replaces the configured one after a fork."""
    if "LEDGER_FILE" in os.environ:
        instance_id = trace.get_tracer_provider().resource.attributes[
            "service.instance.id"
        ]
        Path(os.environ["SETTINGS_DIR"], "instance_id").write_text(instance_id)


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
