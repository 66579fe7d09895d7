"""Sampling strategies as Jaeger's remote sampling protocol tells them, as samplers."""

import json
import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, final

from typing_extensions import override

from zerostate.telemetry.sampling.basic import (
    AlwaysOff,
    AlwaysOn,
    ConsistentProbability,
)
from zerostate.telemetry.sampling.contract import ComposableSampler, Intent, Query
from zerostate.telemetry.sampling.rate_limiting import Ceiling

MAX_OPERATIONS: Final = 10_000
"""Operations with a rate of their own; the others have that of the service."""


@dataclass(frozen=True, slots=True)
class Strategy:
    """What a server says about one service."""

    sampler: ComposableSampler
    """Decides."""

    least_per_second: float = 0.0
    """How many traces of each operation to keep at least."""


@final
class ByOperation(ComposableSampler):
    """A probability for each span name."""

    def __init__(self, default: float, rates: Mapping[str, float]) -> None:
        self._default = ConsistentProbability(default)
        self._by_name = {
            name: ConsistentProbability(rate) for name, rate in rates.items()
        }

    @override
    def intent(self, query: Query) -> Intent:
        """Return what the sampler of the name says."""
        return self._by_name.get(query.name, self._default).intent(query)

    @override
    def __repr__(self) -> str:
        return f"ByOperation({self._default!r}, {len(self._by_name)} operations)"


def parse_strategy(body: bytes) -> Strategy:
    """Return the strategy in an answer: a ``SamplingStrategyResponse`` as JSON.

    Raises:
        ValueError: It is none.
    """
    answer = _Fields(json.loads(body))
    if operations := answer.fields("operationSampling"):
        named = operations.values.get("perOperationStrategies") or []
        if not isinstance(named, list):
            raise ValueError("perOperationStrategies is no list")
        rates = {}
        for one in map(_Fields, named[:MAX_OPERATIONS]):
            share = one.fields("probabilisticSampling") or _Fields({})
            rates[str(one.values.get("operation", ""))] = share.rate("samplingRate")
        return Strategy(
            ByOperation(operations.rate("defaultSamplingProbability"), rates),
            operations.number("defaultLowerBoundTracesPerSecond"),
        )
    # The enumeration's number, in older servers.
    if answer.values.get("strategyType") in {"RATE_LIMITING", 1}:
        limit = answer.fields("rateLimitingSampling") or _Fields({})
        per_second = limit.number("maxTracesPerSecond")
        return Strategy(Ceiling(AlwaysOn(), per_second) if per_second else AlwaysOff())
    if probabilistic := answer.fields("probabilisticSampling"):
        return Strategy(ConsistentProbability(probabilistic.rate("samplingRate")))
    raise ValueError("has no strategy")


@final
class _Fields:
    """A JSON object of a message, where what is 0 may be missing."""

    def __init__(self, values: object) -> None:
        if not isinstance(values, dict):
            raise ValueError("is no object")  # noqa: TRY004 - JSON of somebody else's
        self.values = values

    def fields(self, name: str) -> "_Fields | None":
        value = self.values.get(name)
        return None if value is None else _Fields(value)

    def number(self, name: str) -> float:
        value = self.values.get(name) or 0.0
        is_number = isinstance(value, int | float) and not isinstance(value, bool)
        if not (is_number and 0 <= value < math.inf):
            raise ValueError(f"{name} is no number from 0")
        return float(value)

    def rate(self, name: str) -> float:
        value = self.number(name)
        if value > 1:
            raise ValueError(f"{name} is above 1")
        return value
