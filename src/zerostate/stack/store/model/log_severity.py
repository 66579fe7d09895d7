"""The severity by which log records are filtered and counted.

Many log shippers send only the severity text. Without a valid number, the text decides,
as it does for the badge in the UI (``logs/params.js``).
"""

from typing import Final

from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS

_PREFIXES: Final = {
    "TRACE": ("TRACE",),
    "DEBUG": ("DEBUG",),
    "INFO": ("INFO", "NOTICE"),
    "WARN": ("WARN",),
    "ERROR": ("ERR", "SEVERE"),
    "FATAL": ("FATAL", "CRIT", "ALERT", "EMERG", "PANIC"),
}


def is_warning_text(text: str) -> bool:
    """Return whether a severity text means a warning or worse."""
    prefixes = (*_PREFIXES["WARN"], *_PREFIXES["ERROR"], *_PREFIXES["FATAL"])
    return text.upper().startswith(prefixes)


def severity_sql(number: str, text: str) -> str:
    """Return DuckDB and ClickHouse SQL for the severity number, given the two columns."""
    cases = " ".join(
        f"WHEN {text} ILIKE '{prefix}%' THEN {SEVERITY_NUMBERS[name]}"
        for name, prefixes in _PREFIXES.items()
        for prefix in prefixes
    )
    return (
        f"CASE WHEN {number} BETWEEN 1 AND {len(SEVERITY_NUMBERS)} THEN {number} "
        f"{cases} ELSE 0 END"
    )
