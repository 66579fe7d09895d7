"""The failure of the requests of a gunicorn worker that leaves its timeout to the kernel.

gunicorn sends SIGABRT to a worker that is stuck. Its own workers then raise `SystemExit`,
but uvicorn's restore the default action, and would die with their spans.
"""

import functools
import signal
from types import ModuleType
from typing import Final

from opentelemetry import trace

from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.unfinished_spans import end_unfinished
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME
from zerostate.telemetry.runtime.import_hooks import when_imported

FLUSH_TIMEOUT_MS: Final = 1000
"""gunicorn follows with SIGKILL after about this time."""


def observe_worker_timeouts() -> None:
    when_imported("gunicorn.workers.base", _patch)


def _patch(module: ModuleType) -> None:
    # A worker has set up its signals by the time that it loads the application.
    load = module.Worker.load_wsgi

    @functools.wraps(load)
    def load_and_observe(self: object) -> None:
        with HIDDEN_FRAME:
            load(self)
        if signal.getsignal(signal.SIGABRT) is signal.SIG_DFL:
            signal.signal(signal.SIGABRT, _flush_and_abort)

    module.Worker.load_wsgi = load_and_observe


def _flush_and_abort(number: int, _frame: object) -> None:
    signal.signal(number, signal.SIG_DFL)
    try:
        provider = getattr(trace.get_tracer_provider(), "current", None)
        if isinstance(provider, RecorderProvider):
            end_unfinished(provider.open_spans.spans(), "terminated by SIGABRT")
            provider.force_flush(FLUSH_TIMEOUT_MS)
    finally:
        signal.raise_signal(number)
