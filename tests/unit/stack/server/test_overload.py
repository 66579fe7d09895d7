"""Exports are limited only during an overload, and never below a minimum."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.stack.collector.ingest import BusyError, Ingest
from zerostate.stack.collector.ledger import Ledger
from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.server.overload import INTERVAL_S, Overload
from zerostate.testing.clocks import FakeClock

MB = 10**6


class _Stack:
    def __init__(self):
        self.clock, self.is_lagging, self.periods_s = FakeClock(), False, []
        self.overload = Overload(self.clock, lambda: self.is_lagging, self.periods_s)

    def offer(self, mb_per_s, intervals):
        """Return the rate that was admitted in the last interval."""
        for _ in range(intervals):
            admitted = 0
            for _ in range(2 * mb_per_s * INTERVAL_S):
                self.clock.advance(1 / (2 * mb_per_s))
                admitted += self.overload.admit(MB // 2)
            asyncio.run(self.overload.adjust())
        return admitted / 2 / INTERVAL_S


def test_limit_falls_while_evaluation_lags_and_then_disappears():
    stack = _Stack()
    assert stack.offer(30, 3) == 30
    assert not stack.overload.warnings()

    stack.is_lagging = True
    assert 10 < stack.offer(30, 3) < 20
    assert stack.offer(30, 20) == pytest.approx(4, abs=0.2)
    assert "overloaded" in stack.overload.warnings()["overload"]

    stack.is_lagging = False
    assert 5 < stack.offer(30, 10) < 10
    assert stack.offer(30, 40) == 30
    assert not stack.overload.warnings()
    assert stack.offer(200, 1) == 200
    [(first_s, last_s)] = stack.periods_s
    assert 200 < last_s - first_s < 300


def test_ordinary_traffic_is_never_rejected(monkeypatch):
    monkeypatch.setattr(MEMORY, "is_exhausted", True)
    stack = _Stack()
    stack.is_lagging = True

    assert stack.offer(2, 20) == 2
    assert stack.overload.admit(16 * MB)
    assert not stack.periods_s


def test_ordinary_senders_may_catch_up_after_a_pause():
    stack = _Stack()
    stack.is_lagging = True
    stack.offer(3, 5)

    stack.clock.advance(10)

    assert all(stack.overload.admit(MB) for _ in range(30))


def test_lack_of_memory_limits_exports_at_once_but_admits_small_ones(monkeypatch):
    stack = _Stack()
    monkeypatch.setattr(MEMORY, "is_exhausted", True)
    assert stack.offer(30, 1) == 5.6

    stack.overload.admit(MB)
    assert not stack.overload.admit(MB)
    assert stack.overload.admit(2_000)

    monkeypatch.setattr(MEMORY, "is_exhausted", False)
    assert stack.offer(30, 1) == 30


def test_rejected_export_is_not_stored_but_an_import_is():
    writer = AsyncMock(spec=["write"])
    writer.write = AsyncMock()
    ingest = Ingest(writer, Ledger())
    ingest.admit = lambda _size_bytes: False
    body = batch(of_service("shop", span(1, 1))).payload

    with pytest.raises(BusyError):
        asyncio.run(ingest.accept(body, decode_protobuf))
    writer.write.assert_not_called()

    asyncio.run(ingest.accept(body, decode_protobuf, is_import=True))
    writer.write.assert_called_once()


def test_flood_of_small_requests_does_not_starve_larger_ones(monkeypatch):
    monkeypatch.setattr(MEMORY, "is_exhausted", True)
    stack, outcomes = _Stack(), []
    for number in range(6_000):
        stack.clock.advance(0.003)
        if number % 101 == 0:
            outcomes.append(stack.overload.admit(100_000))
        stack.overload.admit(40_000)

    assert sum(outcomes[30:]) >= 3
