"""Object model of OTLP logs."""

from dataclasses import dataclass
from typing import Final

from zerostate.stack.otlp.model import AnyValue, Attributes

SEVERITIES: Final = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")
"""Severity names. Each covers four consecutive severity numbers, starting at 1."""

_NUMBERS_PER_NAME: Final = 4


@dataclass(frozen=True, slots=True)
class LogRecord:
    """An OTLP log record.

    Decoders guarantee that ids are empty or have the correct length, and that `time_ns`
    equals `observed_ns` if no timestamp was sent.
    """

    time_ns: int = 0
    observed_ns: int = 0
    severity: int = 0
    """The ``SeverityNumber``, or 0 if unset. May be outside the named range."""
    severity_text: str = ""
    body: AnyValue = None
    attributes: Attributes = ()
    dropped_attributes_count: int = 0
    flags: int = 0
    trace_id: bytes = b""
    span_id: bytes = b""
    event_name: str = ""


def severity_name(number: int) -> str:
    """Return the name of a severity, such as ``WARN`` for 13 and ``WARN2`` for 14."""
    if not 0 < number <= len(SEVERITIES) * _NUMBERS_PER_NAME:
        return ""
    group, step = divmod(number - 1, _NUMBERS_PER_NAME)
    return SEVERITIES[group] + (str(step + 1) if step else "")


SEVERITY_NUMBERS: Final = {
    severity_name(number): number
    for number in range(1, len(SEVERITIES) * _NUMBERS_PER_NAME + 1)
}
