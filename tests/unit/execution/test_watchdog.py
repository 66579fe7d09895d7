"""The deadline watchdog."""

import time
from threading import Event, active_count
from types import SimpleNamespace

import pytest

from zerostate.execution._wasmtime import deadline
from zerostate.execution._wasmtime.deadline import Watchdog
from zerostate.execution.awake_clock import TICK_S


def test_callback_fires_while_block_overruns():
    passed = Event()

    with Watchdog().guard(0.01, passed.set):
        assert passed.wait(10)


def test_callback_fires_only_for_block_that_overruns():
    watchdog, early, late = Watchdog(), Event(), Event()

    with watchdog.guard(0.05, early.set):
        pass
    with watchdog.guard(0.1, late.set):
        assert late.wait(10)

    assert not early.is_set()


def test_earlier_deadline_wakes_sleeping_watchdog():
    watchdog, passed = Watchdog(), Event()
    with watchdog.guard(600, passed.set):
        pass

    started = time.monotonic()
    with watchdog.guard(0.01, passed.set):
        assert passed.wait(10)
    assert time.monotonic() - started < 10


def test_zero_timeout_fires_immediately():
    passed = Event()

    with Watchdog().guard(0, passed.set):
        assert passed.wait(10)


def test_all_blocks_share_one_thread():
    watchdog = Watchdog()
    before = active_count()

    for _ in range(100):
        with watchdog.guard(600, lambda: None):
            pass

    assert active_count() <= before + 1


def test_exception_disarms_watchdog():
    watchdog, first, second = Watchdog(), Event(), Event()

    with pytest.raises(ValueError, match="inside"), watchdog.guard(0.05, first.set):
        raise ValueError("inside")
    with watchdog.guard(0.1, second.set):
        assert second.wait(10)

    assert not first.is_set()


def test_suspension_does_not_count_against_a_block(monkeypatch):
    now_s, read, passed = [0.0], Event(), Event()

    def monotonic():
        read.set()
        return now_s[0]

    monkeypatch.setattr(deadline, "time", SimpleNamespace(monotonic=monotonic))
    watchdog = Watchdog()
    with watchdog.guard(2 * TICK_S, passed.set):
        with watchdog._condition:
            now_s[0] += 3600
            read.clear()
        assert read.wait(10)
        assert watchdog.now_s() == TICK_S
        assert not passed.is_set()
        now_s[0] += TICK_S
        assert passed.wait(10)
