"""Separate state for the attempts of a Celery task that run at the same time.

The instrumentation stores a span and a start time by the task's id, which a retry shares.
In a pool of threads or greenlets, the retry may start before the failed attempt has ended.
"""

import threading
from collections.abc import Hashable
from importlib import import_module
from typing import Final, final

_INSTRUMENTATION: Final = "opentelemetry.instrumentation.celery"


def separate_attempts() -> None:
    instrumentation = import_module(_INSTRUMENTATION)
    instrumentation.CeleryInstrumentor().task_id_to_start_time = _PerThread()
    # Otherwise each task gets a plain dictionary.
    task = import_module("celery.app.task").Task
    setattr(task, instrumentation.utils.CTX_KEY, _PerThread())


@final
class _PerThread:
    """Dictionary in which each thread or greenlet sees only its own entries."""

    def __init__(self) -> None:
        self._entries: dict[tuple[int, Hashable], object] = {}

    def __contains__(self, key: Hashable) -> bool:
        return (threading.get_ident(), key) in self._entries

    def __getitem__(self, key: Hashable) -> object:
        return self._entries[threading.get_ident(), key]

    def __setitem__(self, key: Hashable, value: object) -> None:
        self._entries[threading.get_ident(), key] = value

    def get(self, key: Hashable, default: object = None) -> object:
        return self._entries.get((threading.get_ident(), key), default)

    def pop(self, key: Hashable, default: object = None) -> object:
        return self._entries.pop((threading.get_ident(), key), default)
