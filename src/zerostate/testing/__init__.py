"""Test utilities for ZeroState and for applications that use it.

`CapturedSpans` is imported on first use, because a recording does not need its analyses.
"""

import typing as _typing

from zerostate.testing.clocks import FakeClock as FakeClock
from zerostate.testing.traces import SpanRecorder as SpanRecorder
from zerostate.testing.traces import assert_trace as assert_trace
from zerostate.testing.traces import render_trace as render_trace

__all__ = ["CapturedSpans", "FakeClock", "SpanRecorder", "assert_trace", "render_trace"]

if _typing.TYPE_CHECKING:
    from zerostate.testing.captured_spans import CapturedSpans as CapturedSpans
else:

    def __getattr__(name: str) -> object:
        if name != "CapturedSpans":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from zerostate.testing import captured_spans  # noqa: PLC0415  # see above

        return captured_spans.CapturedSpans
