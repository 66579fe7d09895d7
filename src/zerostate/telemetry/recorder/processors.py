"""Registration, flushing and shutdown of third-party span processors."""

import atexit
import threading
import weakref
from collections.abc import Callable, Iterable, Sequence
from time import monotonic
from typing import TYPE_CHECKING, Final, final

from zerostate.telemetry.recorder.exporter_endpoints import endpoints_of, parse_endpoint
from zerostate.telemetry.runtime.locks import ForkSafeLock

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import SpanProcessor

    from zerostate.telemetry.recorder.core import RecorderCore

EXIT_TIMEOUT_S: Final = 5.0
"""Maximum total time that processors may delay the exit of a process that did not call shutdown.

Short, because a user may be waiting at a prompt.
"""


@final
class Processors:
    """The span processors of one provider.

    Each is shut down at most once: explicitly, or at interpreter exit if a tracer or
    span of the provider is still alive.
    """

    def __init__(self, core: "RecorderCore", export_urls: Iterable[str] = ()) -> None:
        self._core: Final = core
        self._endpoints: Final = set(map(parse_endpoint, export_urls))
        self._lock: Final = ForkSafeLock()
        self._at_exit: Callable[[], None] | None = None

    def add(self, processor: "SpanProcessor") -> None:
        endpoints = set(endpoints_of(processor))
        with self._lock:
            duplicates = endpoints & self._endpoints
            self._endpoints.update(endpoints)
            self._core.is_observed = self._core.observes_starts = True
            self._core.processors += (processor,)
            if self._at_exit is None:
                self._at_exit = _exit_hook(weakref.ref(self._core))
                atexit.register(self._at_exit)
        for endpoint in duplicates:
            self._core.once.warn(
                f"duplicate exporter {endpoint}",
                "telemetry: a second exporter for %s was added, so every span is sent"
                " there twice; remove it, or turn off the framework's own export (for"
                " FastAPI, unset FASTAPI_OTEL_AUTO_CONFIGURE)",
                endpoint,
            )

    def force_flush(self, timeout_s: float) -> bool:
        """Flush all processors; return whether they finished within `timeout_s`."""
        timeout_ms = int(timeout_s * 1000)
        flushes = [_flush(processor, timeout_ms) for processor in self._core.processors]
        return _run_all(self._core, flushes, timeout_s)

    def shutdown(self, timeout_s: float) -> bool:
        """Shut down all processors; return whether they finished within `timeout_s`."""
        with self._lock:
            if self._at_exit is not None:
                atexit.unregister(self._at_exit)
                self._at_exit = None
        return _stop_all(self._core, timeout_s)


def _exit_hook(core: "weakref.ref[RecorderCore]") -> Callable[[], None]:
    # References the core, which lives as long as any tracer or span.
    def at_exit() -> None:
        alive = core()
        if alive is not None:
            _stop_all(alive, EXIT_TIMEOUT_S)

    return at_exit


def _stop_all(core: "RecorderCore", timeout_s: float) -> bool:
    # Atomic swap (no calls), so only one thread or the exit hook gets the processors.
    processors, core.processors = core.processors, ()
    return _run_all(core, [_shutdown(processor) for processor in processors], timeout_s)


# Lambdas defer the attribute lookup on third-party objects to the worker thread.


def _flush(processor: "SpanProcessor", timeout_ms: int) -> Callable[[], object]:
    return lambda: processor.force_flush(timeout_ms)


def _shutdown(processor: "SpanProcessor") -> Callable[[], object]:
    return lambda: processor.shutdown()  # noqa: PLW0108  # see above


def _run_all(
    core: "RecorderCore", calls: Sequence[Callable[[], object]], timeout_s: float
) -> bool:
    """Run `calls` concurrently, so that one that hangs does not delay the others.

    The SDK's processors ignore their timeouts (opentelemetry-python #4568), so the
    timeout is enforced here; daemon threads may keep running afterwards.

    Returns:
        True if all finished within `timeout_s` and none raised or returned False.
    """
    deadline_s = monotonic() + timeout_s
    runs = [_ThreadedCall(core, work) for work in calls]
    done = [run.is_done(deadline_s) for run in runs]
    return all(done)


@final
class _ThreadedCall:
    def __init__(self, core: "RecorderCore", work: Callable[[], object]) -> None:
        self._core: Final = core
        self._work: Final = work
        self._is_done = False
        self._thread: threading.Thread | None = threading.Thread(
            target=self._run, name="zerostate-processor", daemon=True
        )
        try:
            self._thread.start()
        except RuntimeError as exc:  # thread limit or interpreter shutdown
            self._thread = None
            core.once.failed(
                exc, "thread", "telemetry: cannot start a thread for a span processor"
            )

    def _run(self) -> None:
        try:
            self._is_done = self._work() is not False
        except Exception as exc:  # noqa: BLE001  # thread entry point; third-party code; logged
            self._core.once.failed(
                exc, "processor", "telemetry: a span processor raised an exception"
            )

    def is_done(self, deadline_s: float) -> bool:
        """Wait until the monotonic time `deadline_s`; return whether the call succeeded."""
        if self._thread is not None:
            self._thread.join(max(0.0, deadline_s - monotonic()))
        return self._is_done
