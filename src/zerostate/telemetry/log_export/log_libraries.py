"""Conversion of the records of structlog and Loguru, which bypass or precede `logging`.

Both libraries find the call site by walking the stack, so the hooks add no frame there.
They are not part of the configuration either, which the program may replace.
"""

# ruff: noqa: ANN401, SLF001  # the libraries are optional, and have no such public hooks

import copy
import logging
import os
import sys
import threading
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from types import SimpleNamespace
from typing import Any, Final, NamedTuple, final

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME

_Emit = Callable[[logging.LogRecord], None]

_LEVELS: Final = logging.getLevelNamesMapping() | dict.fromkeys(
    ("ERR", "EXCEPTION", "FAILURE"), logging.ERROR
)
"""The level of each method of a structlog logger, in upper case."""

_LAST_LOGURU_TIME: Final = ContextVar[object]("zerostate.loguru_time", default=None)

_STANDARD_ATTRIBUTES: Final = frozenset(
    vars(logging.LogRecord("", 0, "", 0, "", None, None))
)


class _Event(NamedTuple):
    """An event that structlog is passing to `logging`."""

    line: object
    fields: dict[str, Any] | None
    """None unless one of structlog's renderers has turned them into `line`."""
    error: BaseException | None


_FORWARDED: Final = ContextVar[_Event | None]("zerostate.structlog_event", default=None)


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


def restore_event(record: logging.LogRecord) -> logging.LogRecord:
    """Return `record`, or a copy with the fields and exception that structlog has rendered."""
    if (event := _FORWARDED.get()) is None:
        return record
    _FORWARDED.set(None)
    restored = copy.copy(record)
    # A filter that redacts the message has replaced the line, which then takes precedence.
    if event.fields is not None and record.msg is event.line:
        extra = {k: v for k, v in vars(record).items() if k not in _STANDARD_ATTRIBUTES}
        fields = {"exc_info": record.exc_info, **event.fields, **extra}
        restored.msg = _normalised(fields, event.error)
        restored.msg.pop("logger", None)
        vars(restored)["_logger"] = None
    elif isinstance(record.msg, dict) and "_logger" in vars(record):
        restored.msg = _with_exception(dict(record.msg), event.error)
    else:
        _with_exception(vars(restored), event.error)
    return restored


@final
class _EventProcessing:
    """Descriptor that binds structlog's method to a view with our own two processors."""

    def __init__(self, method: Any, emit: _Emit) -> None:
        self._method, self._emit = method, emit

    def __get__(self, bound: Any, owner: type | None = None) -> Any:
        if bound is not None and _needs_capture(bound):
            *others, renderer = bound._processors
            capture = _Capture(renderer, self._emit)
            bound = SimpleNamespace(**vars(bound))
            bound._processors = [capture.note_error, *others, capture.render]
        return self._method.__get__(bound, owner)


@final
class _Capture:
    """The first and the last processor of one event."""

    def __init__(self, renderer: Any, emit: _Emit) -> None:
        self._renderer, self._emit = renderer, emit
        self._error = sys.exception()

    def note_error(self, _logger: object, _method: str, event: Any) -> Any:
        # An asynchronous method logs in a thread that is not handling the exception.
        given = event.get("exc_info")
        for each in given if isinstance(given, tuple) else (given,):
            if isinstance(each, BaseException):
                self._error = each
        return event

    def render(self, logger: object, method: str, event: Any) -> Any:
        # Copied first, because a renderer removes the fields that it has written.
        fields = dict(event) if isinstance(event, Mapping) else None
        with HIDDEN_FRAME:
            line = self._renderer(logger, method, event)
        if not fields or _package(self._renderer) != "structlog":
            fields = None  # the program's own renderer may omit fields on purpose
        level = _LEVELS.get(method.upper(), logging.INFO)
        if isinstance(logger, logging.Logger | logging.LoggerAdapter):
            # Its level and filters decide whether the record is exported.
            if logger.isEnabledFor(level):
                _FORWARDED.set(_Event(line, fields, self._error))
            return line
        text = line.decode(errors="replace") if isinstance(line, bytes) else line
        fields = _normalised(fields or {"event": text}, self._error)
        self._emit(_record(str(fields.pop("logger", "structlog")), level, fields))
        return line


def _normalised(fields: dict[str, Any], error: BaseException | None) -> dict[str, Any]:
    if "event" not in fields:
        # These are the usual targets of structlog's `EventRenamer`.
        fields["event"] = fields.pop("message", None) or fields.pop("msg", "")
    fields.pop("level", None)
    fields.pop("timestamp", None)
    return _with_exception(fields, error)


def _with_exception(
    fields: dict[str, Any], error: BaseException | None
) -> dict[str, Any]:
    """Replace a processor's rendering of `error` by itself; error groups need its type."""
    if (
        error is not None
        and "exception" in fields
        and _shows(fields["exception"], error)
    ):
        del fields["exception"]
        fields["exc_info"] = type(error), error, error.__traceback__
    return fields


def _shows(formatted: object, error: BaseException) -> bool:
    """Return whether a field shows `error`, and no processor has censored it."""
    text = "".join(traceback.format_exception(error))
    if isinstance(formatted, list) and formatted:
        with suppress(KeyError, TypeError):  # not the result of `dict_tracebacks`
            lines = (f"{each['exc_type']}: {each['exc_value']}" for each in formatted)
            return all(f"{line.removesuffix(': ')}\n" in text for line in lines)
    return isinstance(formatted, str) and formatted.strip() == text.strip()


def _needs_capture(bound: Any) -> bool:
    """Return whether the events of a structlog logger are not exported by another library."""
    return (
        bool(bound._processors)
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
