"""State machine test: a store retains each acknowledged span exactly once."""

import asyncio
import itertools
import shutil
import tempfile
from pathlib import Path

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    rule,
)

from kit.stack.stores import file_size_limit, numbers, one
from zerostate.errors import StoreUnavailableError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store import DurableStore
from zerostate.testing import FakeClock
from zerostate.units import NS_PER_S

_DAY_S = 24 * 3600
_BOUNDS = StoreBounds(generation_spans=3, keep_s=7 * _DAY_S)


class DurableStoreMachine(RuleBasedStateMachine):
    """Writes numbered spans, and models which of them must be stored."""

    def __init__(self) -> None:
        super().__init__()
        self.home = Path(tempfile.mkdtemp())
        self.paths = (self.home / str(number) for number in itertools.count())
        self.path = next(self.paths)
        self.clock = FakeClock()
        self.loop = asyncio.Runner()
        self.fresh = itertools.count(1)
        self.written_s: dict[int, float] = {}
        """The acknowledgement time of each span that may still be stored."""
        self.years = 0
        self.jumped_s = 0.0
        self.early_s = 0.0
        """How early spans may expire because of clock jumps across restarts."""
        self.open()

    def open(self) -> None:
        self.early_s += min(self.jumped_s, _DAY_S)
        self.jumped_s = 0.0
        self.store = DurableStore.open(self.path, _BOUNDS, clock=self.clock)

    def now_s(self) -> float:
        return self.clock.monotonic_ns() / NS_PER_S

    @rule(count=st.integers(1, 4))
    def write(self, count: int) -> None:
        written = list(itertools.islice(self.fresh, count))

        async def together() -> None:
            await asyncio.gather(*(self.store.write(one(number)) for number in written))

        self.loop.run(together())
        self.written_s |= dict.fromkeys(written, self.now_s())

    @rule()
    def write_to_a_full_disk(self) -> None:
        with file_size_limit(1), pytest.raises(StoreUnavailableError):
            self.loop.run(self.store.write(one(next(self.fresh))))

    @rule(hours=st.sampled_from([0.1, 2, 30]))
    def let_time_pass(self, hours: float) -> None:
        self.clock.advance(hours * 3600)
        self.loop.run(self.store.tidy())

    @rule()
    def let_all_expire(self) -> None:
        for _ in range(13):
            self.clock.advance(_BOUNDS.keep_s / 10)
            self.loop.run(self.store.tidy())
        self.written_s.clear()

    @rule(years=st.sampled_from([-50, 50]))
    def let_the_clock_jump(self, years: int) -> None:
        if abs(self.years + years) > 100:
            years = -years  # stay within the 64-bit nanosecond range
        self.years += years
        self.clock.jump(years * 365 * _DAY_S)
        self.jumped_s = max(0.0, self.jumped_s + years * 365 * _DAY_S)

    @rule()
    def restart(self) -> None:
        self.loop.run(self.store.aclose())
        self.open()

    @rule()
    def kill(self) -> None:
        """Continue from a copy of the files that a killed process would leave."""
        self.loop.run(self.store.tidy())
        killed, self.path = self.path, next(self.paths)
        shutil.copytree(killed, self.path)
        self.loop.run(self.store.aclose())
        self.open()

    @invariant()
    def holds_each_span_once(self) -> None:
        stored = self.loop.run(numbers(self.store))
        oldest_s = self.now_s() + self.early_s - _BOUNDS.keep_s
        required = {
            number for number, at_s in self.written_s.items() if at_s > oldest_s
        }

        assert self.store.counters.spans == len(stored)
        assert required <= set(stored) <= self.written_s.keys()

    def teardown(self) -> None:
        self.loop.run(self.store.aclose())
        self.loop.close()
        shutil.rmtree(self.home)


TestDurableStore = DurableStoreMachine.TestCase
TestDurableStore.settings = settings(max_examples=10, stateful_step_count=20)
