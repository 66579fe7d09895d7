"""The severity by which log records are filtered and counted.

Many log shippers send only the severity text. Without a valid number, the text decides,
as it does for the badge in the UI (``logs/params.js``). Without either, the level in a
structured body does.
"""

from typing import Final

from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS, LogRecord, severity_name
from zerostate.stack.store.model.log_fields import field_paths, field_values

_PREFIXES: Final = {
    "TRACE": ("TRACE",),
    "DEBUG": ("DEBUG",),
    "INFO": ("INFO", "NOTICE"),
    "WARN": ("WARN",),
    "ERROR": ("ERR", "SEVERE"),
    "FATAL": ("FATAL", "CRIT", "ALERT", "EMERG", "PANIC"),
}

_NUMERIC_LEVELS: Final = {
    "10": "TRACE",
    "20": "DEBUG",
    "30": "INFO",
    "40": "WARN",
    "50": "ERROR",
    "60": "FATAL",
}
"""The levels of Pino and Bunyan."""

_LEVEL_KEYS: Final = (
    "level_name",
    "levelname",
    "level",
    "severity",
    "log.level",
    "LogLevel",
    "@l",
)
"""The first of these that a body has decides. Monolog has a name beside its own numbers."""

LEVEL_PATHS: Final = [path for key in _LEVEL_KEYS for path in field_paths(key)]


def body_level(record: LogRecord) -> str:
    """Return the name of the severity in a structured body, if the record itself has none."""
    if record.severity_text or severity_name(record.severity):
        return ""
    levels = map(str, field_values(record.body, LEVEL_PATHS))
    level = next(filter(None, levels), "").upper()
    for name, prefixes in _PREFIXES.items():
        if level.startswith(prefixes):
            return name
    return _NUMERIC_LEVELS.get(level, "")


def is_warning_text(text: str) -> bool:
    """Return whether a severity text means a warning or worse."""
    prefixes = (*_PREFIXES["WARN"], *_PREFIXES["ERROR"], *_PREFIXES["FATAL"])
    return text.upper().startswith(prefixes)


def severity_sql(number: str, text: str, of_body: str = "0") -> str:
    """Return DuckDB and ClickHouse SQL for the severity number, given the two columns.

    `of_body` is the SQL for the severity of a record that has neither.
    """
    return (
        f"CASE WHEN {number} BETWEEN 1 AND {len(SEVERITY_NUMBERS)} THEN {number} "
        f"WHEN coalesce({text}, '') = '' THEN {of_body} {_text_cases(text)} ELSE 0 END"
    )


def level_sql(level: str) -> str:
    """Return the SQL for the severity number that a body's level, a string, denotes."""
    numeric_cases = " ".join(
        f"WHEN {level} = '{digits}' THEN {SEVERITY_NUMBERS[name]}"
        for digits, name in _NUMERIC_LEVELS.items()
    )
    return f"CASE {numeric_cases} {_text_cases(level)} ELSE 0 END"


def _text_cases(text: str) -> str:
    return " ".join(
        f"WHEN {text} ILIKE '{prefix}%' THEN {SEVERITY_NUMBERS[name]}"
        for name, prefixes in _PREFIXES.items()
        for prefix in prefixes
    )
