import asyncio

import pytest

from kit.stack.pipelines import batch
from zerostate._base.platform.memory import total_bytes, used_bytes
from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.otlp import Span
from zerostate.stack.pipelines.processors.memory_limiter import (
    MemoryLimiter,
    MemoryLimiterSettings,
)

MIB = 1 << 20
SPANS = batch(Span(b"\1" * 16, b"\2" * 8))


class Sink:
    def __init__(self) -> None:
        self.span_count = 0

    async def consume(self, spans) -> None:
        self.span_count += len(spans)


def test_batches_are_rejected_above_soft_limit() -> None:
    async def run() -> None:
        used_mib = 10
        sink = Sink()
        limiter = MemoryLimiter(
            "memory_limiter",
            MemoryLimiterSettings(check_interval=1, limit_mib=1000),
            sink,
            None,
            lambda: used_mib * MIB,
        )
        for used_mib, accepted in ((799, 1), (800, 1), (1200, 1), (700, 2)):
            await limiter.check()
            try:
                await limiter.consume(SPANS)
            except StoreUnavailableError:
                assert used_mib >= 800
            assert sink.span_count == accepted

    asyncio.run(run())


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"limit_mib": 1000}, 800 * MIB),
        ({"limit_mib": 1000, "spike_limit_mib": 100}, 900 * MIB),
        ({"limit_percentage": 50}, 40_000),
        ({"limit_percentage": 50, "spike_limit_percentage": 20}, 30_000),
    ],
)
def test_soft_limit_matches_collector(settings, expected) -> None:
    limits = MemoryLimiterSettings(check_interval=1, **settings)
    assert limits.soft_limit_bytes(100_000) == expected


def test_limit_below_startup_usage_is_rejected() -> None:
    with pytest.raises(ConfigError, match="at startup, but the soft limit is"):
        MemoryLimiter(
            "memory_limiter",
            MemoryLimiterSettings(check_interval=1, limit_mib=1),
            Sink(),
            None,
        )


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"limit_mib": 1}, "check_interval"),
        ({"check_interval": 1}, "is required"),
        ({"check_interval": 1, "limit_mib": 1, "spike_limit_mib": 1}, "less than"),
        ({"check_interval": 1, "limit_percentage": 101}, "is required"),
    ],
)
def test_invalid_memory_limiter_settings_are_rejected(settings, problem) -> None:
    with pytest.raises(ValueError, match=problem):
        MemoryLimiterSettings(**settings)


def test_used_bytes_is_plausible() -> None:
    assert 10 * MIB < used_bytes() < total_bytes()
