"""Manually controlled clock for tests."""

from typing import final

from zerostate.units import NS_PER_S


@final
class FakeClock:
    """Clock that only moves when `advance` or `jump` is called."""

    def __init__(self, wall_ns: int = 1_800_000_000 * NS_PER_S) -> None:
        self._wall_ns = wall_ns
        self._monotonic_ns = 0

    def wall_ns(self) -> int:
        """Return nanoseconds since the Unix epoch."""
        return self._wall_ns

    def monotonic_ns(self) -> int:
        """Return nanoseconds since the clock was created."""
        return self._monotonic_ns

    def advance(self, seconds: float) -> None:
        """Advance both clocks by `seconds`."""
        step_ns = round(seconds * NS_PER_S)
        self._wall_ns += step_ns
        self._monotonic_ns += step_ns

    def jump(self, seconds: float) -> None:
        """Step the wall clock forwards or backwards without affecting the monotonic clock."""
        self._wall_ns += round(seconds * NS_PER_S)
