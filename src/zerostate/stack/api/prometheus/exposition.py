"""Metric families for `prometheus_client`, from rows that each have their own labels.

Its ``*MetricFamily`` classes require the same label names in all rows.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from prometheus_client.core import Exemplar, Metric

Labels: TypeAlias = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class HistogramRow:
    """One histogram series: cumulative bucket counts (`up_to`) and the sum of observations."""

    labels: Labels
    up_to: Sequence[int]
    count: int
    total: float
    exemplar: Exemplar | None = None


def counter(name: str, help_text: str, rows: Iterable[tuple[Labels, float]]) -> Metric:
    """Return a counter; `name` excludes the ``_total`` suffix."""
    family = Metric(name, help_text, "counter")
    for labels, value in rows:
        family.add_sample(f"{name}_total", dict(labels), value)
    return family


def unsuffixed(
    kind: str, name: str, help_text: str, rows: Sequence[tuple[Labels, float]]
) -> Iterator[Metric]:
    """Yield a gauge, or a counter without the ``_total`` suffix, unless `rows` is empty."""
    if not rows:
        return
    # The type "counter" implies the suffix. Prometheus treats the type as metadata only.
    family = Metric(name, help_text, "unknown" if kind == "counter" else kind)
    for labels, value in rows:
        family.add_sample(name, dict(labels), value)
    yield family


def histogram(
    name: str, help_text: str, bounds: Sequence[float], rows: Iterable[HistogramRow]
) -> Metric:
    """Return a histogram, with each exemplar in the first bucket that contains it."""
    family = Metric(name, help_text, "histogram")
    limits = {str(float(bound)): bound for bound in bounds} | {"+Inf": float("inf")}
    for row in rows:
        exemplar_le = row.exemplar and next(
            le for le, limit in limits.items() if row.exemplar.value <= limit
        )
        for le, count in zip(limits, (*row.up_to, row.count), strict=True):
            exemplar = row.exemplar if le == exemplar_le else None
            labels = {**row.labels, "le": le}
            family.add_sample(f"{name}_bucket", labels, count, exemplar=exemplar)
        family.add_sample(f"{name}_sum", dict(row.labels), row.total)
        family.add_sample(f"{name}_count", dict(row.labels), row.count)
    return family
