"""Metrics as text, for Prometheus and for whatever reads OpenMetrics."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

PLAIN_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
OPEN_METRICS_TYPE: Final = "application/openmetrics-text; version=1.0.0; charset=utf-8"

Labels: TypeAlias = Mapping[str, str]

_ESCAPED: Final = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


@dataclass(frozen=True, slots=True)
class Example:
    """A span to look at beside a histogram: its ids, and how long it took."""

    trace_id: bytes
    span_id: bytes
    value: float


@dataclass(frozen=True, slots=True)
class HistogramRow:
    """A histogram of one series.

    Attributes:
        labels: What it is about.
        up_to: How many values do not exceed each bound.
        count: How many there are.
        total: Their sum.
        example: One of them.
    """

    labels: Labels
    up_to: Sequence[int]
    count: int
    total: float
    example: Example | None = None


def counter(
    name: str, about: str, rows: Iterable[tuple[Labels, int]], *, is_open: bool
) -> Iterator[str]:
    """Yield the lines of a counter; `name` is without ``_total``."""
    family = name if is_open else f"{name}_total"
    yield f"# HELP {family} {about}"
    yield f"# TYPE {family} counter"
    for labels, value in rows:
        yield f"{name}_total{_written(labels)} {value}"


def unsuffixed(
    kind: str,
    name: str,
    about: str,
    rows: Sequence[tuple[Labels, float]],
    *,
    is_open: bool,
) -> Iterator[str]:
    """Yield the lines of a gauge, or of a counter whose name does not end in ``_total``.

    None if there are no rows.
    """
    if not rows:
        return
    # OpenMetrics has no such counters. Prometheus uses the type in its help only.
    known = "unknown" if is_open and kind == "counter" else kind
    yield f"# HELP {name} {about}"
    yield f"# TYPE {name} {known}"
    for labels, value in rows:
        yield f"{name}{_written(labels)} {value}"


def histogram(
    name: str,
    about: str,
    bounds: Sequence[float],
    rows: Iterable[HistogramRow],
    *,
    is_open: bool,
) -> Iterator[str]:
    """Yield the lines of a histogram; plain text has no examples."""
    yield f"# HELP {name} {about}"
    yield f"# TYPE {name} histogram"
    texts = [*(str(float(one)) for one in bounds), "+Inf"]
    limits = [*bounds, float("inf")]
    for row in rows:
        example = row.example if is_open else None
        for text, limit, count in zip(
            texts, limits, (*row.up_to, row.count), strict=True
        ):
            line = f"{name}_bucket{_written({**row.labels, 'le': text})} {count}"
            if example is not None and example.value <= limit:
                ids = {
                    "trace_id": example.trace_id.hex(),
                    "span_id": example.span_id.hex(),
                }
                line += f" # {_written(ids)} {example.value}"
                example = None
            yield line
        yield f"{name}_sum{_written(row.labels)} {row.total}"
        yield f"{name}_count{_written(row.labels)} {row.count}"


def _written(labels: Labels) -> str:
    if not labels:
        return ""
    pairs = (f'{name}="{text.translate(_ESCAPED)}"' for name, text in labels.items())
    return "{" + ",".join(pairs) + "}"
