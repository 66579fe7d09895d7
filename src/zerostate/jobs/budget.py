"""A job's budget, from which each attempt reserves the most that it can cost.

The default fuel limit is far above the needs of most tasks, so reserving its price would
admit few tasks. An attempt instead reserves a share of the budget, and its fuel limit
is lowered to match. Running out of fuel is free, and the next attempt reserves more.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, final

from zerostate.errors import BudgetExhaustedError
from zerostate.execution.manifest import GIGAFUEL, Manifest

MAX_SHARES: Final = 64
"""Maximum number of shares: the number of tasks that a node assigns concurrently."""

CROSS_CHECKED_EXECUTIONS: Final = 3
"""Maximum number of paid executions of a task that other executors check."""

GROWTH_FACTOR: Final = 4
"""Growth of the reservation per attempt."""


def fuel_within(manifest: Manifest, amount: int) -> int:
    """Return the fuel limit at which a task costs at most `amount`."""
    price, fuel = manifest.price, manifest.limits.fuel
    if amount >= price.price(fuel):
        return fuel
    return (amount - price.base) * GIGAFUEL // price.per_gigafuel


@final
class Budget:
    """A hard limit on the total price of tasks; None is unlimited.

    Attributes:
        cost: Total price of the finished tasks. The caller must add a task's price before
            it leaves `reserve`, or another task could reserve the amount that was spent.
    """

    def __init__(self, limit: int | None, *, cost: int, inputs: int) -> None:
        self._limit: Final = limit
        self._shares: Final = max(1, min(inputs, MAX_SHARES))
        self._reserving: Final = asyncio.Lock()
        self._settled: Final = asyncio.Event()
        self._reserved = 0
        self.cost = cost

    @asynccontextmanager
    async def reserve(
        self,
        manifest: Manifest,
        *,
        attempt: int,
        insufficient: int,
        committed: int,
        executions: int,
    ) -> AsyncIterator[int]:
        """Yield the amount reserved for an attempt, waiting for running tasks if necessary.

        `insufficient` is the largest amount with which the input ran out of fuel.
        `committed` is what an earlier run reserved for this attempt, which may still be
        running. The amounts cover `executions` equal prices.

        Raises:
            BudgetExhaustedError: The remainder is too small, even with no task running.
        """
        price = manifest.price
        most = executions * price.price(manifest.limits.fuel)
        if self._limit is None:
            yield max(most, committed)
            return
        least: int = most
        if price.on_failure.out_of_fuel == "none":
            least = min(
                most, max(executions * price.price(1), insufficient + executions)
            )
        wanted = self._limit // self._shares * GROWTH_FACTOR ** (attempt - 1)
        wanted = min(most, max(wanted, least, GROWTH_FACTOR * insufficient))
        wanted = max(wanted, committed)
        async with self._reserving:
            while self._reserved and self.cost + self._reserved + wanted > self._limit:
                self._settled.clear()
                await self._settled.wait()
            remaining = self._limit - self.cost - self._reserved
            if remaining < least:
                raise BudgetExhaustedError(
                    f"budget exhausted: {max(0, remaining):,} of {self._limit:,} remain,"
                    f" and the next task needs at least {least:,}"
                ).with_hint("raise the budget, or lower the price in the manifest")
            amount = min(wanted, remaining)
            self._reserved += amount
        try:
            yield amount
        finally:
            self._reserved -= amount
            self._settled.set()
