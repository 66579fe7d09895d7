"""Bit flags of `RecordedSpan.bits`."""

from typing import Final

from opentelemetry.trace import TraceFlags

SAMPLED: Final = 1
"""The W3C sampled flag."""

RANDOM: Final = 2
"""The W3C random-trace-id flag (Trace Context level 2)."""

FLAGS_MASK: Final = SAMPLED | RANDOM
"""Mask of the W3C trace flags."""

PARENT_REMOTE: Final = 4
"""The parent span is remote."""

RECORDS_EXCEPTIONS: Final = 8
"""An exception that escapes ``with span:`` is recorded as an event."""

SETS_STATUS: Final = 16
"""An exception that escapes ``with span:`` sets the status to ERROR."""

ENDING: Final = 32
"""The end time is set, but span processors may still modify the span."""

DISCARDED: Final = 64
"""The span was deliberately discarded, so it does not count as dropped."""

WORK: Final = 128
"""The span is a request or a job, which fails if it is aborted."""

DEFERRED: Final = 256
"""The span belongs to a `LocalTrace`, whose outcome decides whether it is exported."""

ENTRY: Final = 512
"""The span is the first of its `LocalTrace`."""

DEFAULT_OPTIONS: Final = RECORDS_EXCEPTIONS | SETS_STATUS

TRACE_FLAGS: Final = tuple(TraceFlags(bits) for bits in range(FLAGS_MASK + 1))
"""Preallocated `TraceFlags` for each value of ``bits & FLAGS_MASK``."""
