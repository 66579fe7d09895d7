"""``remote_sampling``: tells services how much to sample, as in Jaeger."""

from dataclasses import dataclass, field
from typing import Annotated, Final

from zerostate.stack.pipelines.receivers.otlp import parse_endpoint
from zerostate.stack.pipelines.settings import Duration, NoEffect
from zerostate.units import NS_PER_S

_MINUTE: Final = Duration(60 * NS_PER_S)


@dataclass(frozen=True, slots=True)
class AdaptiveSettings:
    """How many traces to keep.

    Attributes:
        target_samples_per_second: Of each operation.
        initial_sampling_probability: Of operations that nothing is known of.
        min_sampling_probability: However many traces there are.
        min_samples_per_second: However few.
        calculation_interval: The time that rates are computed from.
    """

    target_samples_per_second: float = 1.0
    initial_sampling_probability: float = 0.001
    min_sampling_probability: float = 1e-5
    min_samples_per_second: float = 1 / 60
    calculation_interval: Duration = _MINUTE
    sampling_store: Annotated[str, NoEffect("rates are kept in memory")] = ""

    def __post_init__(self) -> None:
        """Refuse what cannot work."""
        for name in ("initial_sampling_probability", "min_sampling_probability"):
            if not 0 <= getattr(self, name) <= 1:
                raise ValueError(f"{name}: expected a number from 0 to 1")
        if self.target_samples_per_second <= 0:
            raise ValueError("target_samples_per_second: expected more than 0")
        if self.min_samples_per_second < 0:
            raise ValueError("min_samples_per_second: expected 0 or more")
        if self.calculation_interval < NS_PER_S:
            raise ValueError("calculation_interval: expected 1s or more")


@dataclass(frozen=True, slots=True)
class SamplingHttpSettings:
    """Where services ask."""

    endpoint: str = "localhost:5778"

    def __post_init__(self) -> None:
        """Refuse what is no address."""
        parse_endpoint(self.endpoint)

    @property
    def address(self) -> tuple[str, int]:
        """Host and port."""
        found = parse_endpoint(self.endpoint or "localhost:5778")
        assert found  # noqa: S101  # it is not empty
        return found


@dataclass(frozen=True, slots=True)
class RemoteSamplingSettings:
    """The extension."""

    adaptive: AdaptiveSettings = field(default_factory=AdaptiveSettings)
    http: SamplingHttpSettings = field(default_factory=SamplingHttpSettings)
