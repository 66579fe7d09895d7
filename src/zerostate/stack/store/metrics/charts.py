"""Evaluation of metric charts from loaded data points, for both backends.

docs/investigate/metrics.md defines each statistic.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import pairwise
from typing import Final, final

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp import Resource
from zerostate.stack.store.metrics.buckets import (
    Floats,
    Integers,
)
from zerostate.stack.store.metrics.contract import Kind, Samples, Selection
from zerostate.stack.store.metrics.groups import Exemplar, Group, Labels
from zerostate.stack.store.metrics.rates import Rates
from zerostate.stack.store.metrics.streams import (
    DEFAULT_INTERVAL_NS,
    SAME_EXPORT_NS,
    STALE_AFTER_NS,
    Stream,
    is_expected,
)
from zerostate.stack.store.model.service_identity import Service, plain_names

MAX_GROUPS: Final = 20
"""Groups per chart. More lines would be indistinguishable."""

_LEVELS: Final = ("gauge", "up_down_counter")


@dataclass(frozen=True, slots=True, kw_only=True)
class ChartQuery:
    """A chart of one metric of a service.

    Attributes:
        service: A plain or qualified service name.
        kind: With `unit`, selects among metrics of the same name. By default, the
            one with the most data is charted.
        group_by: Keys of data point or resource attributes.
        filters: The required string values of such attributes.
        is_survey: Group by all data point attributes instead of by `group_by`, and
            save the queries that bridge long gaps in a series.
        accepts: Selects the series by their resource attributes.
    """

    service: str
    name: str
    start_ns: int
    end_ns: int
    step_ns: int
    environment: str = ""
    kind: str | None = None
    unit: str | None = None
    group_by: tuple[str, ...] = ()
    filters: Mapping[str, str] = field(default_factory=dict)
    is_survey: bool = False
    accepts: Callable[[Mapping[str, str]], bool] = lambda _: True

    @property
    def selection(self) -> Selection:
        return Selection(
            plain_names(self.service),
            self.name,
            max(0, self.start_ns - STALE_AFTER_NS),
            self.end_ns + STALE_AFTER_NS,
            self.start_ns,
            self.step_ns,
        )


@dataclass(frozen=True, slots=True)
class Chart:
    """The largest groups of a metric, in descending order.

    Attributes:
        keys: The data point attributes, and the resource attributes that vary.
        omitted: The labels of the smaller groups.
    """

    kind: Kind
    unit: str
    keys: Sequence[str]
    groups: Sequence[Group]
    omitted: Sequence[Labels]
    warnings: Sequence[str] = ()


def is_selected(service: Service, name: str, environment: str) -> bool:
    """Return whether `service` matches a plain or qualified name and an optional environment."""
    return name in {service.name, service.qualified_name} and environment in {
        "",
        service.environment,
    }


def evaluate(query: ChartQuery, samples: Samples, now_ns: int) -> Chart | None:
    """Compute a chart, or return None if the service has no such metric in the range."""
    loaded = _streams(query, samples)
    if not loaded:
        return None
    kind, unit = loaded[0].series.kind, loaded[0].series.unit
    # A series whose points were all omitted still explains why.
    warnings = {text for of in loaded if not len(of.times) for text in of.warnings}
    streams = [stream for stream in loaded if len(stream.times)]
    if not streams:
        return Chart(kind, unit, _keys(loaded), [], [], sorted(warnings))
    intervals = sorted(stream.interval_ns for stream in streams if stream.interval_ns)
    interval_ns = intervals[len(intervals) // 2] if intervals else 0
    for stream in streams:
        stream.interval_ns = stream.interval_ns or interval_ns or DEFAULT_INTERVAL_NS
    members: dict[Labels, list[Stream]] = defaultdict(list)
    own = {key for stream in streams for key in stream.series.attributes}
    keys = sorted(own) if query.is_survey else query.group_by
    for stream in streams:
        if all(stream.label(key) == text for key, text in query.filters.items()):
            members[tuple(map(stream.label, keys))].append(stream)
    starts = np.arange(query.start_ns, query.end_ns, query.step_ns, dtype=np.int64)
    edges = np.append(starts, query.end_ns)
    evaluator = (
        _Levels(edges, now_ns)
        if kind in _LEVELS
        else Rates(streams, edges, interval_ns, now_ns)
    )
    # Values near the limits of a double may overflow; the API omits what is not finite.
    with np.errstate(all="ignore"):
        sizes = {labels: evaluator.size(group) for labels, group in members.items()}
        ranked = sorted(
            (labels for labels, size in sizes.items() if size is not None),
            key=lambda labels: (-(sizes[labels] or 0), repr(labels)),
        )
        groups = [evaluator.group(key, members[key]) for key in ranked[:MAX_GROUPS]]
    for group in groups:
        group.exemplars = _exemplars(samples.exemplars, members[group.labels], edges)
        warnings |= group.warnings
    warnings.update(*(of.warnings for group in members.values() for of in group))
    omitted = ranked[MAX_GROUPS:]
    return Chart(kind, unit, _keys(streams), groups, omitted, sorted(warnings))


def _streams(query: ChartQuery, samples: Samples) -> list[Stream]:
    @cache
    def is_in_service(resource: tuple[tuple[str, str], ...]) -> bool:
        service = Service.of(Resource(resource))
        is_own = is_selected(service, query.service, query.environment)
        return is_own and query.accepts(dict(resource))

    by_id = {
        series.id: series
        for series in samples.series
        if query.kind in {None, series.kind}
        and query.unit in {None, series.unit}
        and is_in_service(tuple(series.resource.items()))
    }
    keys = ("series", "time_ns", "start_time_ns", "count", "value")
    points = samples.points.sort_by(
        [(key, "ascending") for key in keys]
    ).combine_chunks()
    ids, firsts = np.unique(points["series"].to_numpy(), return_index=True)
    extents = pairwise([*firsts.tolist(), len(points)])
    streams = [
        stream
        for series_id, (first, last) in zip(ids.tolist(), extents, strict=True)
        if series_id in by_id
        and _is_near(stream := Stream(by_id[series_id], points[first:last]), query)
    ]
    sizes = Counter[tuple[str, str]]()
    for stream in streams:
        sizes[stream.series.kind, stream.series.unit] += stream.series.value_count
    largest = max(sorted(sizes), key=sizes.__getitem__, default=None)
    return [of for of in streams if (of.series.kind, of.series.unit) == largest]


def _is_near(stream: Stream, query: ChartQuery) -> bool:
    """Return whether a stream may affect the chart, unlike one that ended long before."""
    if not len(stream.times):
        return bool(stream.warnings)
    margin_ns = max(STALE_AFTER_NS, stream.interval_ns * 3 // 2)
    first_ns = stream.starts[stream.starts > 0].min(initial=stream.times[0])
    return bool(
        query.start_ns - margin_ns <= stream.times[-1] and first_ns <= query.end_ns
    )


def _keys(streams: Sequence[Stream]) -> list[str]:
    resources = {stream.resource for stream in streams}
    varying = frozenset.union(*resources) - frozenset.intersection(*resources)
    own = {key for stream in streams for key in stream.series.attributes}
    return [*sorted(own), *sorted({key for key, _ in varying} - own)]


def _exemplars(
    table: pa.Table, streams: Iterable[Stream], edges: Integers
) -> list[Exemplar]:
    ids = np.array([stream.series.id for stream in streams], np.uint64)
    times, values = table["time_ns"].to_numpy(), table["value"].to_numpy()
    rows = np.flatnonzero(
        np.isin(table["series"].to_numpy(), ids)
        & (times >= edges[0])
        & (times < edges[-1])
    )
    rows = rows[np.lexsort((times[rows], -values[rows]))]
    _, largest = np.unique(edges.searchsorted(times[rows], "right"), return_index=True)
    selected = table.take(rows[largest]).drop_columns("series")
    return [Exemplar(**row) for row in selected.to_pylist()]


@final
class _Levels:
    """The evaluator of gauges and up-down counters."""

    def __init__(self, edges: Integers, now_ns: int) -> None:
        self._edges = edges
        self._now_ns = now_ns

    def size(self, streams: Sequence[Stream]) -> float | None:
        """Return the weight by which a group is ranked, or None if it has no data."""
        values = np.abs(self.group((), streams).values["sum"])
        return None if np.isnan(values).all() else float(np.nansum(values))

    def group(self, labels: Labels, streams: Sequence[Stream]) -> Group:
        instants = self._instants(streams)
        total, count = np.zeros((2, len(instants)))
        low, high = np.full((2, len(instants)), np.nan)
        for stream, rows in ((of, rows) for of in streams for rows in of.writers()):
            values = stream.column("value")[rows]
            current = self._at(stream, rows, instants)
            total += np.nan_to_num(current)
            count += ~np.isnan(current)
            steps = self._edges.searchsorted(stream.times[rows], "left") - 1
            inside = (steps >= 0) & (steps < len(instants))
            for extreme, pick in ((low, np.fmin), (high, np.fmax)):
                pick.at(extreme, steps[inside], values[inside])
                is_unsampled = np.ones(len(instants), bool)
                is_unsampled[steps[inside]] = False
                pick(extreme, current, out=extreme, where=is_unsampled)
        total[count == 0] = np.nan
        statistics = {"sum": total, "avg": total / count, "min": low, "max": high}
        return Group(labels, len(streams), statistics)

    def _instants(self, streams: Sequence[Stream]) -> Integers:
        """Return the time of each step's last sample, or the end of a step without one."""
        times = np.sort(np.concatenate([[-1], *(stream.times for stream in streams)]))
        last = times[times.searchsorted(self._edges[1:], "right") - 1]
        return np.where(last > self._edges[:-1], last, self._edges[1:])

    def _at(self, stream: Stream, rows: Integers, instants: Integers) -> Floats:
        """Return the latest sample of one writer at each instant, or NaN if it is stale."""
        times, interval_ns = stream.times[rows], stream.interval_ns
        max_gap_ns = stream.max_gap_ns
        gaps = np.diff(times, append=times[-1] + max_gap_ns + 1)
        # A run that starts later is another process, and does not prolong this one.
        is_continued = np.append(
            stream.starts[rows[1:]] <= times[:-1] + SAME_EXPORT_NS, False
        )
        # Less than an interval, so that an instance and its replacement never overlap.
        valid_ns = np.where(
            is_continued & (gaps <= max_gap_ns), gaps, interval_ns * 9 // 10
        )
        if is_expected(times[-1], interval_ns, self._now_ns):
            valid_ns[-1] = max(self._now_ns - times[-1], valid_ns[-1]) + 1
        valid_ns = np.minimum(valid_ns, stream.ended_ns(rows) - times)
        latest = times.searchsorted(instants, "right") - 1
        is_valid = (latest >= 0) & (instants - times[latest] < valid_ns[latest])
        return np.where(is_valid, stream.column("value")[rows[latest]], np.nan)
