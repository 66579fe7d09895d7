"""The part of the table in `trace_analysis.conventions` that only gaps read."""

from typing import Final

IDLE_NS: Final = ("idle_ns",)
"""The time for which a span of Rust's ``tracing`` waited.

Such a span ends when it was last polled, so its duration omits a wait that was cancelled.
"""
