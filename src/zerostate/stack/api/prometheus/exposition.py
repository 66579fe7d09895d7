"""Prometheus text and OpenMetrics exposition formats."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

PLAIN_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
OPEN_METRICS_TYPE: Final = "application/openmetrics-text; version=1.0.0; charset=utf-8"

Labels: TypeAlias = Mapping[str, str]

_ESCAPED: Final = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


@dataclass(frozen=True, slots=True)
class HistogramExemplar:
    trace_id: bytes
    span_id: bytes
    value: float


@dataclass(frozen=True, slots=True)
class HistogramRow:
    """One histogram series: cumulative bucket counts (`up_to`) and the sum of observations."""

    labels: Labels
    up_to: Sequence[int]
    count: int
    total: float
    exemplar: HistogramExemplar | None = None


def counter(
    name: str, help_text: str, rows: Iterable[tuple[Labels, float]], *, is_open: bool
) -> Iterator[str]:
    """Yield the lines of a counter; `name` excludes the ``_total`` suffix."""
    family = name if is_open else f"{name}_total"
    yield f"# HELP {family} {help_text}"
    yield f"# TYPE {family} counter"
    for labels, value in rows:
        yield f"{name}_total{_format_labels(labels)} {value}"


def unsuffixed(
    kind: str,
    name: str,
    help_text: str,
    rows: Sequence[tuple[Labels, float]],
    *,
    is_open: bool,
) -> Iterator[str]:
    """Yield the lines of a gauge, or of a counter without the ``_total`` suffix.

    Yield nothing if `rows` is empty.
    """
    if not rows:
        return
    # OpenMetrics counters require the suffix. Prometheus treats the type as metadata
    # only.
    metric_type = "unknown" if is_open and kind == "counter" else kind
    yield f"# HELP {name} {help_text}"
    yield f"# TYPE {name} {metric_type}"
    for labels, value in rows:
        yield f"{name}{_format_labels(labels)} {value}"


def histogram(
    name: str,
    help_text: str,
    bounds: Sequence[float],
    rows: Iterable[HistogramRow],
    *,
    is_open: bool,
) -> Iterator[str]:
    """Yield the lines of a histogram. Only OpenMetrics includes exemplars."""
    yield f"# HELP {name} {help_text}"
    yield f"# TYPE {name} histogram"
    le_labels = [*(str(float(bound)) for bound in bounds), "+Inf"]
    limits = [*bounds, float("inf")]
    for row in rows:
        exemplar = row.exemplar if is_open else None
        for text, limit, count in zip(
            le_labels, limits, (*row.up_to, row.count), strict=True
        ):
            line = f"{name}_bucket{_format_labels({**row.labels, 'le': text})} {count}"
            if exemplar is not None and exemplar.value <= limit:
                ids = {
                    "trace_id": exemplar.trace_id.hex(),
                    "span_id": exemplar.span_id.hex(),
                }
                line += f" # {_format_labels(ids)} {exemplar.value}"
                exemplar = None
            yield line
        yield f"{name}_sum{_format_labels(row.labels)} {row.total}"
        yield f"{name}_count{_format_labels(row.labels)} {row.count}"


def _format_labels(labels: Labels) -> str:
    if not labels:
        return ""
    pairs = (f'{name}="{text.translate(_ESCAPED)}"' for name, text in labels.items())
    return "{" + ",".join(pairs) + "}"
