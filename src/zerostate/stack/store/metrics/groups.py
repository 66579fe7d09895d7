"""The lines of a chart."""

from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from zerostate.stack.store.metrics.buckets import (
    Floats,
    Mask,
)

Labels: TypeAlias = tuple[str | None, ...]
"""The values of the `ChartQuery.group_by` attributes; None where one is absent."""


class Exemplar(NamedTuple):
    time_ns: int
    value: float
    trace_id: str
    span_id: str


@dataclass(slots=True)
class Group:
    """The aggregate of the series with the same `labels`.

    Attributes:
        values: Each statistic by step; NaN where there is no data.
        lower_bounds: The steps in which a quantile exceeds the highest bucket bound.
        exemplars: The largest exemplar of each step.
        warnings: The reasons why the values may be inexact.
    """

    labels: Labels
    series_count: int
    values: dict[str, Floats]
    lower_bounds: dict[str, Mask] = field(default_factory=dict)
    exemplars: list[Exemplar] = field(default_factory=list)
    warnings: set[str] = field(default_factory=set)
