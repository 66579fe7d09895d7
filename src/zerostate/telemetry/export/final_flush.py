"""The export of all finished telemetry when a signal is about to end the process."""

import functools
import os
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from time import monotonic
from typing import Final

from zerostate.telemetry.export import exit_hooks
from zerostate.telemetry.export.pipeline import DEFAULT_EXIT_TIMEOUT_S, all_pipelines
from zerostate.telemetry.export.suppression import run_suppressed
from zerostate.telemetry.runtime import native

TIMEOUT_S: Final = DEFAULT_EXIT_TIMEOUT_S + 0.5
"""The pipelines need a moment after their own timeout to report what they have dropped."""

_GLOBAL_PROVIDERS: Final = {
    "opentelemetry.metrics": "get_meter_provider",
    "opentelemetry._logs": "get_logger_provider",
}

_providers: Final[set[object]] = set()


def add(provider: object) -> None:
    """Flush the tracer provider and all other telemetry on a fatal SIGTERM or SIGHUP."""
    _providers.add(provider)
    if os.getpid() == 1:
        _handle_in_children()
    _install_handler()


@functools.cache
def _handle_in_children() -> None:
    if hasattr(os, "register_at_fork"):  # not on Windows, which does not fork
        os.register_at_fork(after_in_child=_install_handler)


def _install_handler() -> None:
    if _providers and _needs_handler():
        from zerostate.telemetry.runtime import termination  # noqa: PLC0415  # loads ctypes

        termination.before_termination(_flush_and_die, TIMEOUT_S)


def remove(provider: object) -> None:
    """Undo `add`. The last provider takes the signal handlers with it."""
    if provider not in _providers:
        return
    _providers.discard(provider)
    if not _providers and _needs_handler():
        from zerostate.telemetry.runtime import termination  # noqa: PLC0415  # already loaded

        termination.cancel()


def _needs_handler() -> bool:
    # Windows ends a process without a signal, and process 1 ignores one that it does not handle.
    can_be_terminated = os.name != "nt" and os.getpid() != 1
    return can_be_terminated and not exit_hooks.is_exit_intercepted


def _flush_and_die(_signal_name: str, die: Callable[[], None]) -> None:
    try:
        flush()
    finally:
        die()


def flush() -> None:
    """Stop all pipelines, and flush the span processors and the SDK's metrics and logs."""
    providers = list(_providers)
    for name, getter in _GLOBAL_PROVIDERS.items():
        if get_provider := getattr(sys.modules.get(name), getter, None):
            providers.append(get_provider())
    flushes = [getattr(provider, "force_flush", None) for provider in providers]
    exits = [pipeline.exit for pipeline in all_pipelines()]
    _run_concurrently([*exits, *filter(None, flushes)])


def _run_concurrently(tasks: Iterable[Callable[[], object]]) -> None:
    """Use threads, so that neither a slow receiver nor a held lock stops the other tasks."""
    deadline_s = monotonic() + TIMEOUT_S
    threads = []
    for task in tasks:
        work = functools.partial(_run_quietly, task)
        try:
            threads.append(native.Thread(run_suppressed, work))
        except RuntimeError:  # thread limit or interpreter shutdown
            run_suppressed(work)
    for thread in threads:
        thread.join(deadline_s - monotonic())


def _run_quietly(task: Callable[[], object]) -> None:
    # The SDK's meter provider raises after a failed export, which its exporter has logged.
    with suppress(Exception):
        task()
