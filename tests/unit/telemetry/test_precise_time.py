"""The wall clock of spans on Windows, whose default has a resolution of 16 ms."""

import sys
import time

import pytest

from kit.systems import needs_windows
from zerostate._base.platform.precise_time import precise_time_ns
from zerostate.telemetry.recorder import span, tracer
from zerostate.telemetry.runtime import real_time


@needs_windows
@pytest.mark.skipif(sys.version_info >= (3, 13), reason="Python's own clock is precise")
def test_spans_use_the_precise_clock():
    real_time.protect()

    assert span.time_ns is tracer.time_ns is precise_time_ns()
    tick_ns = 20_000_000
    assert time.time_ns() <= span.time_ns() <= time.time_ns() + tick_ns
