"""Conversion of Jaeger remote sampling strategies to samplers."""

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
"""Maximum number of per-operation rates; further operations use the service's default."""


@dataclass(frozen=True, slots=True)
class Strategy:
    sampler: ComposableSampler

    least_per_second: float = 0.0
    """Guaranteed minimum number of traces per second for each operation."""


@final
class PerOperationSampler(ComposableSampler):
    """Sampler with a separate probability for each span name."""

    def __init__(self, default: float, rates: Mapping[str, float]) -> None:
        self._default = ConsistentProbability(default)
        self._by_name = {
            name: ConsistentProbability(rate) for name, rate in rates.items()
        }

    @override
    def intent(self, query: Query) -> Intent:
        return self._by_name.get(query.name, self._default).intent(query)

    @override
    def __repr__(self) -> str:
        return (
            f"PerOperationSampler({self._default!r}, {len(self._by_name)} operations)"
        )


def parse_strategy(body: bytes) -> Strategy:
    """Parse a JSON ``SamplingStrategyResponse``; raise `ValueError` if it is invalid."""
    response = _Fields(json.loads(body))
    if operations := response.fields("operationSampling"):
        entries = operations.values.get("perOperationStrategies") or []
        if not isinstance(entries, list):
            raise ValueError("perOperationStrategies is not a list")
        rates = {}
        for operation in map(_Fields, entries[:MAX_OPERATIONS]):
            probability = operation.fields("probabilisticSampling") or _Fields({})
            rates[str(operation.values.get("operation", ""))] = probability.rate(
                "samplingRate"
            )
        return Strategy(
            PerOperationSampler(operations.rate("defaultSamplingProbability"), rates),
            operations.number("defaultLowerBoundTracesPerSecond"),
        )
    # Older servers send the enum as a number.
    if response.values.get("strategyType") in {"RATE_LIMITING", 1}:
        limit = response.fields("rateLimitingSampling") or _Fields({})
        per_second = limit.number("maxTracesPerSecond")
        return Strategy(Ceiling(AlwaysOn(), per_second) if per_second else AlwaysOff())
    if probabilistic := response.fields("probabilisticSampling"):
        return Strategy(ConsistentProbability(probabilistic.rate("samplingRate")))
    raise ValueError("response contains no strategy")


@final
class _Fields:
    """JSON form of a protobuf message, in which zero values may be omitted."""

    def __init__(self, values: object) -> None:
        if not isinstance(values, dict):
            raise ValueError("expected a JSON object")  # noqa: TRY004  # untrusted input
        self.values = values

    def fields(self, name: str) -> "_Fields | None":
        value = self.values.get(name)
        return None if value is None else _Fields(value)

    def number(self, name: str) -> float:
        value = self.values.get(name) or 0.0
        is_number = isinstance(value, int | float) and not isinstance(value, bool)
        if not (is_number and 0 <= value < math.inf):
            raise ValueError(f"{name} is not a non-negative number")
        return float(value)

    def rate(self, name: str) -> float:
        value = self.number(name)
        if value > 1:
            raise ValueError(f"{name} must be at most 1")
        return value
