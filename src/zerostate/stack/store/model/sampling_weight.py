"""The number of spans that a sampled span represents (its adjusted count).

A sampler records its rejection threshold T as ``ot=th:T`` in the span's tracestate. The
sampling probability was (2^56 - T) / 2^56, and the weight is its inverse.
"""

import re
from typing import Final

from zerostate.trace_analysis.reading.partial_traces import PARTIAL_PATTERN

_OT_FIELD: Final = "(?:^|,)[ \t]*ot=(?:[^,]*;)?%s(?:;|[ \t\n]*(?:,|$))"

THRESHOLD_PATTERN: Final = _OT_FIELD % "th:([0-9a-f]{1,14})"
"""Captures the threshold of a tracestate. Python and RE2 interpret it identically."""

FINAL_WEIGHT_PATTERN: Final = f"(?:{_OT_FIELD % 'th:0{1,14}'}|{PARTIAL_PATTERN})"
"""Matches a span that was kept for its outcome, whatever an earlier sampler had decided."""

THRESHOLD_DIGITS: Final = 14
"""Hex digits of a threshold, whose trailing zeros may be omitted."""

THRESHOLD_RANGE: Final[int] = 16**THRESHOLD_DIGITS

DUCKDB_WEIGHT: Final = (
    f"if(trace_state IS NULL, 1, {THRESHOLD_RANGE} / ({THRESHOLD_RANGE} - ('0x' || rpad("
    f"regexp_extract(trace_state, '{THRESHOLD_PATTERN}', 1), {THRESHOLD_DIGITS}, '0'"
    "))::BIGINT))"
)
CLICKHOUSE_WEIGHT: Final = (
    f"if(TraceState = '', 1, {THRESHOLD_RANGE} / ({THRESHOLD_RANGE} - reinterpretAsInt64("
    f"reverse(unhex(rightPad(extract(TraceState, '{THRESHOLD_PATTERN}'), "
    f"{THRESHOLD_DIGITS}, '0'))))))"
)
"""SQL equivalent of `weight_of`, as a float."""

_THRESHOLD: Final = re.compile(THRESHOLD_PATTERN)
_FINAL_WEIGHT: Final = re.compile(FINAL_WEIGHT_PATTERN)


def has_final_weight(trace_state: str) -> bool:
    """Return whether a span's recorded weight is complete, so that no inferred one applies."""
    return bool(trace_state and _FINAL_WEIGHT.search(trace_state))


def threshold_of(trace_state: str) -> int:
    """Return the rejection threshold, or 0 if it is missing or malformed."""
    match = _THRESHOLD.search(trace_state)
    return int(match[1].ljust(THRESHOLD_DIGITS, "0"), 16) if match else 0


def weight_of(trace_state: str) -> float:
    """Return the weight of a span: the integer 1 unless it was sampled."""
    threshold = threshold_of(trace_state) if trace_state else 0
    return THRESHOLD_RANGE / (THRESHOLD_RANGE - threshold) if threshold else 1
