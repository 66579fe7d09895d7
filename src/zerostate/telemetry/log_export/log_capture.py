"""Capture of `logging` records without a handler on the root logger.

Such a handler would change the program's output: it disables ``logging.lastResort`` and
turns ``logging.basicConfig`` into a no-op. ``dictConfig`` would also remove it, and it
would miss loggers that do not propagate, such as uvicorn's.
"""

import functools
import logging
import sys
from contextvars import ContextVar
from typing import Any, Final

from zerostate.telemetry.log_export import log_libraries
from zerostate.telemetry.runtime.private_patches import patch_when_imported
from zerostate.units import NS_PER_S

MAX_BRIDGE_FRAMES: Final = 16
"""Callers that are searched for another logging library. A usual bridge takes up to 9."""

_HANDLERS: Final[list[logging.Handler]] = []
_LAST_TIME_NS: Final = ContextVar("zerostate.last_log_time_ns", default=-1)


def start_capture(handler: logging.Handler) -> None:
    """Pass every logger's records to `handler`."""
    _wrap_filter()
    _adapt_libraries()
    _HANDLERS.append(handler)


def stop_capture(handler: logging.Handler) -> None:
    _HANDLERS.remove(handler)


def is_captured(time_ns: object) -> bool:
    """Return whether this is the timestamp of the record that the caller is handling.

    It identifies the copies that a bridge handler sends to the Logs API.
    """
    return time_ns == _LAST_TIME_NS.get() or _is_from_loguru()


@functools.cache
def _adapt_libraries() -> None:
    for module, adapt in (
        ("loguru._handler", log_libraries.adapt_loguru),
        ("structlog._base", log_libraries.adapt_structlog),
    ):
        patch_when_imported(module, functools.partial(adapt, _emit_unless_forwarded))


def _emit_unless_forwarded(record: logging.LogRecord) -> None:
    if not _is_called_from("logging"):
        _emit(record)


def _emit(record: logging.LogRecord) -> None:
    for handler in tuple(_HANDLERS):
        if record.levelno >= handler.level:
            handler.emit(record)


def _is_from_loguru() -> bool:
    return "loguru" in sys.modules and _is_called_from("loguru._handler")


def _is_called_from(module: str) -> bool:
    """Return whether `module` is forwarding a record, which was captured there."""
    frame = sys._getframe(2)  # noqa: SLF001  # documented
    for _ in range(MAX_BRIDGE_FRAMES):
        if frame.f_globals.get("__name__") == module:
            return True
        if frame.f_back is None:
            break
        frame = frame.f_back
    return False


@functools.cache  # never undone, because another library may have wrapped it since
def _wrap_filter() -> None:
    # Not `callHandlers`: a frame of ours below the handlers would be reported as the call
    # site by those that walk the stack, such as loguru's.
    original: Any = logging.Logger.filter

    @functools.wraps(original)
    def filter_and_capture(self: logging.Logger, record: logging.LogRecord) -> object:
        result = original(self, record)
        if result and _HANDLERS and not _is_silenced(self) and not _is_from_loguru():
            if isinstance(result, logging.LogRecord):  # since Python 3.12
                record = result
            _LAST_TIME_NS.set(int(record.created * NS_PER_S))
            _emit(log_libraries.restore_event(record))
        return result

    logging.Logger.filter = filter_and_capture  # type: ignore[assignment]  # see the module docstring


def _is_silenced(logger: logging.Logger) -> bool:
    """Return whether propagation stops before the root logger and before any real handler."""
    while logger.parent is not None:
        for handler in logger.handlers:
            if not isinstance(handler, logging.NullHandler):
                return False
        if not logger.propagate:
            return True
        logger = logger.parent
    return False
