import asyncio

import pytest

from kit.stack.pipelines import batch
from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.otlp import Span
from zerostate.stack.pipelines.processors.memory_limiter import (
    MemoryLimiter,
    MemoryLimiterSettings,
)
from zerostate.stack.server.memory_use import release_unused, total_bytes, used_bytes

MIB = 1 << 20
SPANS = batch(Span(b"\1" * 16, b"\2" * 8))


class Following:
    def __init__(self) -> None:
        self.span_count = 0

    async def consume(self, spans) -> None:
        self.span_count += len(spans)


def test_spans_are_refused_while_there_is_too_little_room() -> None:
    async def run() -> None:
        used_mib = 10
        following = Following()
        limiter = MemoryLimiter(
            "memory_limiter",
            MemoryLimiterSettings(check_interval=1, limit_mib=1000),
            following,
            None,
            lambda: used_mib * MIB,
        )
        for used_mib, taken in ((799, 1), (800, 1), (1200, 1), (700, 2)):
            await limiter.look()
            try:
                await limiter.consume(SPANS)
            except StoreUnavailableError:
                assert used_mib >= 800
            assert following.span_count == taken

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
def test_the_limit_is_the_collectors(settings, expected) -> None:
    given = MemoryLimiterSettings(check_interval=1, **settings)
    assert given.refusing_from(100_000) == expected


def test_a_limit_that_the_stack_alone_exceeds_is_refused() -> None:
    with pytest.raises(ConfigError, match="before the first; raise the limit"):
        MemoryLimiter(
            "memory_limiter",
            MemoryLimiterSettings(check_interval=1, limit_mib=1),
            Following(),
            None,
        )


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"limit_mib": 1}, "check_interval"),
        ({"check_interval": 1}, "is missing"),
        ({"check_interval": 1, "limit_mib": 1, "spike_limit_mib": 1}, "less than"),
        ({"check_interval": 1, "limit_percentage": 101}, "is missing"),
    ],
)
def test_settings_that_cannot_work_are_refused(settings, problem) -> None:
    with pytest.raises(ValueError, match=problem):
        MemoryLimiterSettings(**settings)


def test_the_process_knows_its_memory() -> None:
    release_unused()
    assert 10 * MIB < used_bytes() < total_bytes()
