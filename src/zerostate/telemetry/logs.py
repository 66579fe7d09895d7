"""Trace-correlated JSON logging for structlog and ``logging``.

`configure_stdlib_logs` has no extra dependencies. `configure_logs` also configures
structlog and requires the ``logs`` extra.
"""

import logging
import sys
from collections.abc import Mapping
from types import TracebackType
from typing import Final, Self, TextIO, final

from typing_extensions import override

from zerostate._base.platform.installation import install_command
from zerostate.errors import ConfigError
from zerostate.telemetry.log_lines import JsonLineFormatter, Sanitise

_LEVELS: Final = ("DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL")


@final
class LogOutput:
    """Handle to the installed log handler; `close` removes it."""

    def __init__(self, handler: "_LineHandler", level_before: int) -> None:
        self._handler = handler
        self._level_before = level_before

    @property
    def lost_lines(self) -> int:
        """Number of lines that could not be written to the stream."""
        return self._handler.lost_lines

    @property
    def failed_values(self) -> int:
        """Number of values that could not be formatted or sanitised."""
        return self._handler.lines.failed_values

    def close(self) -> None:
        """Remove the handler and restore the root logger's level. Idempotent."""
        root = logging.getLogger()
        if self._handler in root.handlers:
            root.removeHandler(self._handler)
            root.setLevel(self._level_before)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()


def configure_logs(
    *,
    service: str,
    level: int | str = logging.INFO,
    stream: TextIO | None = None,
    fields: Mapping[str, str] | None = None,
    sanitise: Sanitise | None = None,
) -> LogOutput:
    """Configure structlog and ``logging`` to write JSON lines.

    Like `configure_stdlib_logs`, but also replaces structlog's configuration so that
    ``structlog.get_logger()`` uses the same output and includes ``structlog.contextvars``.

    Raises:
        ConfigError: structlog is missing or too old, or an argument is invalid. Logging is
            left unchanged.
    """
    try:
        import structlog  # noqa: PLC0415  # an optional package, and slow to import

        from zerostate.telemetry.runtime.versions import check_version  # noqa: PLC0415  # once
    except ImportError as exc:
        raise ConfigError(
            f"logs: structlog is not installed: {install_command('logs')}, or use"
            " configure_stdlib_logs"
        ) from exc
    check_version("structlog", structlog.__version__)
    output = configure_stdlib_logs(
        service=service, level=level, stream=stream, fields=fields, sanitise=sanitise
    )
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            structlog.contextvars.merge_contextvars,
            structlog.processors.StackInfoRenderer(),
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        # Safe to cache: the processors never change, only the handler does.
        cache_logger_on_first_use=True,
    )
    return output


def configure_stdlib_logs(
    *,
    service: str,
    level: int | str = logging.INFO,
    stream: TextIO | None = None,
    fields: Mapping[str, str] | None = None,
    sanitise: Sanitise | None = None,
) -> LogOutput:
    """Configure ``logging`` to write JSON lines using `JsonLineFormatter`.

    Adds a handler to the root logger, replacing one from an earlier call but no others. The
    handler never raises; failures are counted on the returned `LogOutput`.

    Args:
        service: Value of ``service.name`` on every line.
        level: Minimum level to write.
        stream: Output stream; defaults to standard error.
        fields: Constant fields for every line, such as ``service.version``.
        sanitise: Called with each field name and value; returns the value to write, or None
            to drop it. The default, ``build_sanitiser()``, redacts known secrets.

    Raises:
        ConfigError: `service` is empty or `level` is invalid. Logging is left unchanged.
    """
    number = _level_number(level)
    if not service:
        raise ConfigError("logs: service: must not be empty")
    lines = JsonLineFormatter(service=service, fields=fields, sanitise=sanitise)
    root = logging.getLogger()
    for handler in [h for h in root.handlers if isinstance(h, _LineHandler)]:
        root.removeHandler(handler)
    handler = _LineHandler(sys.stderr if stream is None else stream, lines)
    output = LogOutput(handler, root.level)
    root.addHandler(handler)
    root.setLevel(number)
    return output


@final
class _LineHandler(logging.Handler):
    """Unbuffered handler that counts failed writes."""

    def __init__(self, stream: TextIO, lines: JsonLineFormatter) -> None:
        super().__init__()
        self.lines = lines
        self.lost_lines = 0
        self._stream = stream

    @override
    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._stream.write(self.lines.format(record) + "\n")
            self._stream.flush()
        except Exception:  # noqa: BLE001  # a full disk must not fail the caller
            self.lost_lines += 1


def _level_number(level: int | str) -> int:
    if isinstance(level, int):
        return level
    if level.upper() not in _LEVELS:
        raise ConfigError(f"logs: level: {level!r} is not one of {', '.join(_LEVELS)}")
    return logging.getLevelNamesMapping()[level.upper()]
