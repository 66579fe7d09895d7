"""Query types, and the interface of a backend that stores metric data points."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple, Protocol, TypeAlias

import pyarrow as pa

from zerostate.errors import InvalidQueryError
from zerostate.stack.otlp.metric_points import DELTA
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.model.service_identity import Service

MAX_QUERY_SERIES: Final = 50_000
MAX_QUERY_VALUES: Final = 10_000_000
"""Limits of a chart query. A value is a data point or a histogram bucket, and takes up to
100 bytes during evaluation."""

MAX_LISTED_METRICS: Final = 20_000

NEIGHBOURS: Final = 3
"""Points per run on each side of `Selection.around`; enough to estimate an interval."""

Kind: TypeAlias = Literal["gauge", "counter", "up_down_counter", "histogram"]
"""The interpretation of a metric, which does not depend on its temporality or buckets."""


def kind_of(otlp_type: str, temporality: int, *, is_monotonic: bool) -> Kind:
    if otlp_type == "sum":
        # The level of a non-monotonic delta sum is unknown; only its rate of change is.
        return "counter" if is_monotonic or temporality == DELTA else "up_down_counter"
    return "gauge" if otlp_type == "gauge" else "histogram"


class MetricInfo(NamedTuple):
    """A metric of a service, with its number of data points and the time of the last."""

    service: Service
    name: str
    kind: Kind
    unit: str
    description: str
    point_count: int
    last_ns: int


class TimeSeries(NamedTuple):
    """A time series: the data points with one resource, scope and attribute set.

    Attributes:
        bounds: The bucket bounds of an explicit histogram; None for other types.
        value_count: The number of data points plus the number of their buckets.
        has_whole_seconds: Whether the backend truncates its timestamps to seconds.
    """

    id: int
    kind: Kind
    unit: str
    is_delta: bool
    resource: Mapping[str, str]
    attributes: Mapping[str, str]
    bounds: tuple[float, ...] | None
    value_count: int
    has_whole_seconds: bool = False


class Selection(NamedTuple):
    """The data points of a metric with ``start_ns <= time <= end_ns``.

    Attributes:
        services: The accepted values of ``service.name``.
        origin_ns: The start of the first step, for exemplars.
        around: If set, the points in this closed range are omitted, and only the nearest
            `NEIGHBOURS` on each side are selected. That limit applies per series, and per
            start time of a cumulative one.
        series: If not empty, the ids of the only series to select.
        needs_exemplars: If false, a backend may omit the exemplars.
    """

    services: tuple[str, ...]
    name: str
    start_ns: int
    end_ns: int
    origin_ns: int
    step_ns: int
    around: tuple[int, int] | None = None
    series: tuple[int, ...] = ()
    needs_exemplars: bool = True


POINTS: Final = pa.schema(
    [
        ("series", pa.uint64()),
        ("time_ns", pa.int64()),
        ("start_time_ns", pa.int64()),
        ("value", pa.float64()),
        ("count", pa.float64()),
        ("min", pa.float64()),
        ("max", pa.float64()),
        ("buckets", pa.list_(pa.uint64())),
        ("scale", pa.int32()),
        ("zero_count", pa.uint64()),
        ("positive_offset", pa.int32()),
        ("negative_offset", pa.int32()),
        ("negative_buckets", pa.list_(pa.uint64())),
    ]
)
"""Loaded data points. A histogram's ``value`` is its sum, and ``buckets`` are its explicit
or positive buckets. Fields that a point lacks are null. A staleness marker has NaN as its
``value`` and ``count``."""

EXEMPLARS: Final = pa.schema(
    [
        ("series", pa.uint64()),
        ("time_ns", pa.int64()),
        ("value", pa.float64()),
        ("trace_id", pa.string()),
        ("span_id", pa.string()),
    ]
)
"""Loaded exemplars, with hexadecimal ids: the largest of each series in each step."""


@dataclass(frozen=True, slots=True)
class Samples:
    series: Sequence[TimeSeries] = ()
    points: pa.Table = field(default_factory=POINTS.empty_table)
    exemplars: pa.Table = field(default_factory=EXEMPLARS.empty_table)

    def union(self, other: "Samples") -> "Samples":
        """Combine the samples of disjoint selections, or raise like `check_size`."""
        by_id = {series.id: series for series in self.series}
        for series in other.series:
            earlier = by_id[series.id].value_count if series.id in by_id else 0
            by_id[series.id] = series._replace(value_count=series.value_count + earlier)
        merged = list(by_id.values())
        check_size(merged)
        return Samples(
            merged,
            pa.concat_tables((self.points, other.points)),
            pa.concat_tables((self.exemplars, other.exemplars)),
        )


def check_size(series: Sequence[TimeSeries]) -> None:
    """Raise `InvalidQueryError` if `series` exceed the limits of a query."""
    if len(series) > MAX_QUERY_SERIES:
        problem = f"more than {MAX_QUERY_SERIES:,} series"
    elif sum(entry.value_count for entry in series) > MAX_QUERY_VALUES:
        problem = f"more than {MAX_QUERY_VALUES:,} data points and buckets"
    else:
        return
    raise InvalidQueryError(f"the metric has {problem} in this time range; narrow it")


class MetricBackend(Protocol):
    """Storage of data points. Methods may raise `StoreUnavailableError`.

    Queries may raise `QueryDeadlineError`.
    """

    async def write_protobuf(self, body: bytes) -> Accepted:
        """Durably store an ``ExportMetricsServiceRequest`` that passed `Admission`."""

    async def metrics(
        self, services: Sequence[str], start_ns: int, end_ns: int
    ) -> list[MetricInfo]:
        """Return the metrics of `services`, or of all if empty, with points in the range.

        Staleness markers do not count. A metric may be listed once per temporality and
        histogram type. Returns at most `MAX_LISTED_METRICS` + 1 entries.
        """

    async def samples(self, selection: Selection) -> Samples:
        """Load the selected points in any order, after `check_size` has accepted them."""
