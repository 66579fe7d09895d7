"""The severity of a log record, in SQL and in Python."""

import duckdb

from zerostate.stack.store.model.log_severity import severity_sql
from zerostate.trace_analysis.reading.log_fields import severity_of
from zerostate.trace_analysis.reading.tables.log_conventions import LEVEL_PREFIXES

TEXTS = {
    1: ["trace2", "silly", "FINER", "FINEST"],
    5: ["Debug", "Verbose", "FINE"],
    9: ["information", "notice", "SUCCESS", "http", "log"],
    13: ["WARNING"],
    17: ["err", "Error", "SEVERE"],
    21: ["fatal", "critical", "alert", "emergency", "panic", "dpanic"],
    0: ["no error", "LOG_ERR", ""],
}
NUMBERED = [
    (1, "", 1),
    (9, "ERROR", 9),
    (13, "", 13),
    (20, "", 20),
    (24, "info", 24),
    (25, "warn", 13),
]


def test_severity_is_the_valid_number_or_else_that_of_the_text():
    named = [(0, text, level) for level, texts in TEXTS.items() for text in texts]
    sql = f"SELECT {severity_sql('$1', '$2')}"

    with duckdb.connect() as database:
        for number, text, level in NUMBERED + named:
            assert database.execute(sql, [number, text]).fetchone() == (level,), text
            assert severity_of(number, text, 0) == level, text
    for prefixes in LEVEL_PREFIXES.values():
        for prefix in prefixes:
            assert any(text.upper().startswith(prefix) for _, text, _ in named)
