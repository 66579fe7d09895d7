"""The SQL for the severity by which log records are filtered and counted; see `severity_of`."""

from zerostate.trace_analysis.reading.log_fields import MAX_SEVERITY, SEVERITIES
from zerostate.trace_analysis.reading.tables.log_conventions import (
    LEVEL_PREFIXES,
    NUMERIC_LEVELS,
    WHOLE_LEVEL_NAMES,
)


def severity_sql(number: str, text: str, of_fields: str = "0") -> str:
    """Return DuckDB and ClickHouse SQL for the severity number, given the two columns.

    `of_fields` is the SQL for the severity of a record that has neither.
    """
    return (
        f"CASE WHEN {number} BETWEEN 1 AND {MAX_SEVERITY} THEN {number} "
        f"WHEN coalesce({text}, '') = '' THEN {of_fields} {_text_cases(text)} ELSE 0 END"
    )


def level_sql(level: str) -> str:
    """Return the SQL for the severity number that a field, a string, denotes."""
    numeric_cases = " ".join(
        f"WHEN {level} = '{digits}' THEN {SEVERITIES[name]}"
        for digits, name in NUMERIC_LEVELS.items()
    )
    return f"CASE {numeric_cases} {_text_cases(level)} ELSE 0 END"


def _text_cases(text: str) -> str:
    patterns = {
        f"{prefix}%": name
        for name, prefixes in LEVEL_PREFIXES.items()
        for prefix in prefixes
    }
    return " ".join(
        f"WHEN {text} ILIKE '{pattern}' THEN {SEVERITIES[name]}"
        for pattern, name in (patterns | WHOLE_LEVEL_NAMES).items()
    )
