"""Conversion of the records of structlog and Loguru, which bypass `logging`.

Both libraries find the call site by walking the stack, so the hooks add no frame there.
They are not part of the configuration either, which the program may replace.
"""

# ruff: noqa: ANN401, SLF001  # the libraries are optional, and have no such public hooks

import functools
import logging
import os
import sys
import threading
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from types import SimpleNamespace
from typing import Any, Final, final

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME

_Emit = Callable[[logging.LogRecord], None]

_LEVELS: Final = logging.getLevelNamesMapping() | dict.fromkeys(
    ("ERR", "EXCEPTION", "FAILURE"), logging.ERROR
)
"""The level of each method of a structlog logger, in upper case."""

_LAST_LOGURU_TIME: Final = ContextVar[object]("zerostate.loguru_time", default=None)


def adapt_loguru(emit: _Emit, module: Any) -> None:
    """Emit each record that passes the level and the filter of any sink."""

    def set_and_emit(message: object, name: str, record: Any) -> None:
        object.__setattr__(message, name, record)
        # Each sink gets a message, and ``enqueue=True`` copies it in another thread.
        caller = os.getpid(), threading.current_thread().ident
        with suppress(AttributeError, KeyError):  # a patcher has replaced a field
            if (
                name == "record"
                and record["time"] is not _LAST_LOGURU_TIME.get()
                and (record["process"].id, record["thread"].id) == caller
            ):
                _LAST_LOGURU_TIME.set(record["time"])
                event = {**record["extra"], "event": record["message"]}
                if "event" in record["extra"]:  # the message has taken its key
                    event["extra.event"] = record["extra"]["event"]
                event["exc_info"] = record["exception"]
                converted = _record(
                    record["name"] or "loguru", record["level"].no, event
                )
                converted.levelname = record["level"].name
                emit(converted)

    module.Message.__setattr__ = set_and_emit


def adapt_structlog(emit: _Emit, module: Any) -> None:
    """Emit each event as the program's processors pass it to the renderer."""
    base = module.BoundLoggerBase
    base._process_event = _EventProcessing(base._process_event, emit)


@final
class _EventProcessing:
    """Descriptor that binds structlog's method to a view with a wrapped renderer."""

    def __init__(self, method: Any, emit: _Emit) -> None:
        self._method, self._emit = method, emit

    def __get__(self, bound: Any, owner: type | None = None) -> Any:
        if bound is not None and _needs_capture(bound):
            *others, renderer = bound._processors
            bound = SimpleNamespace(**vars(bound))
            bound._processors = [*others, functools.partial(self._render, renderer)]
        return self._method.__get__(bound, owner)

    def _render(self, renderer: Any, logger: object, method: str, event: Any) -> Any:
        # Copied first, because a renderer removes the fields that it has written.
        fields = dict(event) if isinstance(event, Mapping) else {}
        with HIDDEN_FRAME:
            line = renderer(logger, method, event)
        if not fields or _package(renderer) != "structlog":
            # The program's own renderer may omit fields on purpose.
            text = line.decode(errors="replace") if isinstance(line, bytes) else line
            fields = {"event": text}
        if "event" not in fields:
            # These are the usual targets of structlog's `EventRenamer`.
            fields["event"] = fields.pop("message", None) or fields.pop("msg", "")
        if "exception" in fields and _is_current_exception(fields["exception"]):
            # A processor has formatted it, but error groups need its type.
            del fields["exception"]
            fields["exc_info"] = True
        fields.pop("level", None)
        fields.pop("timestamp", None)
        level = _LEVELS.get(method.upper(), logging.INFO)
        self._emit(_record(str(fields.pop("logger", "structlog")), level, fields))
        return line


def _is_current_exception(formatted: object) -> bool:
    """Return whether a field shows the handled exception, and no processor has censored it."""
    if (error := sys.exception()) is None:
        return False
    text = "".join(traceback.format_exception(error))
    if isinstance(formatted, list) and formatted:
        with suppress(KeyError, TypeError):  # not the result of `dict_tracebacks`
            lines = (f"{each['exc_type']}: {each['exc_value']}" for each in formatted)
            return all(f"{line.removesuffix(': ')}\n" in text for line in lines)
    return isinstance(formatted, str) and formatted.strip() == text.strip()


def _needs_capture(bound: Any) -> bool:
    """Return whether the events of a structlog logger are exported in no other way."""
    return (
        bool(bound._processors)
        and not isinstance(bound._logger, logging.Logger | logging.LoggerAdapter)
        and _package(bound._logger) != "loguru"
        and "opentelemetry" not in map(_package, bound._processors)
    )


def _package(instance: object) -> str:
    return type(instance).__module__.partition(".")[0]


def _record(name: str, level: int, event: Mapping[str, object]) -> logging.LogRecord:
    """Return a record like those that structlog itself passes to `logging`."""
    record = logging.LogRecord(name, level, "", 0, event, None, None)
    vars(record)["_logger"] = None
    return record
