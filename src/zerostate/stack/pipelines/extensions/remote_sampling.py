"""The ``remote_sampling`` extension, which serves Jaeger sampling strategies."""

from dataclasses import dataclass, field
from typing import Annotated, Final

from zerostate.stack.pipelines.receivers.otlp import parse_endpoint
from zerostate.stack.pipelines.settings import Duration, NoEffect
from zerostate.units import NS_PER_S

_MINUTE: Final = Duration(60 * NS_PER_S)


@dataclass(frozen=True, slots=True)
class AdaptiveSettings:
    """Settings for adaptive sampling.

    Attributes:
        target_samples_per_second: Target rate of sampled traces per operation.
        initial_sampling_probability: Probability for operations not yet observed.
        min_sampling_probability: Lower limit of the probability.
        min_samples_per_second: Guaranteed rate of sampled traces per operation.
        calculation_interval: Time window for estimating rates.
    """

    target_samples_per_second: float = 1.0
    initial_sampling_probability: float = 0.001
    min_sampling_probability: float = 1e-5
    min_samples_per_second: float = 1 / 60
    calculation_interval: Duration = _MINUTE
    sampling_store: Annotated[str, NoEffect("rates are kept in memory")] = ""

    def __post_init__(self) -> None:
        for name in ("initial_sampling_probability", "min_sampling_probability"):
            if not 0 <= (value := getattr(self, name)) <= 1:
                raise ValueError(f"{name}: must be between 0 and 1, got {value}")
        if self.target_samples_per_second <= 0:
            raise ValueError(
                f"target_samples_per_second: must be positive, got {self.target_samples_per_second}"
            )
        if self.min_samples_per_second < 0:
            raise ValueError(
                f"min_samples_per_second: must be non-negative, got {self.min_samples_per_second}"
            )
        if self.calculation_interval < NS_PER_S:
            raise ValueError("calculation_interval: must be at least 1s")


@dataclass(frozen=True, slots=True)
class SamplingHttpSettings:
    endpoint: str = "localhost:5778"

    def __post_init__(self) -> None:
        parse_endpoint(self.endpoint)

    @property
    def address(self) -> tuple[str, int]:
        address = parse_endpoint(self.endpoint or "localhost:5778")
        assert address  # noqa: S101  # the endpoint is not empty
        return address


@dataclass(frozen=True, slots=True)
class RemoteSamplingSettings:
    adaptive: AdaptiveSettings = field(default_factory=AdaptiveSettings)
    http: SamplingHttpSettings = field(default_factory=SamplingHttpSettings)
