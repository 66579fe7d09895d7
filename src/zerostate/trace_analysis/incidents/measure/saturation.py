"""The resources that were saturated in the processes, pods and hosts that served requests.

A disk that stays 99 % full explains nothing, but one that goes from 99 to 100 % does.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.trace_analysis.incidents.measure.selectors import shared_attributes
from zerostate.trace_analysis.incidents.shared.thresholds import CERTAIN_SHARE
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.tables.conventions import (
    UNKNOWN_SERVICE,
    first_text,
)
from zerostate.trace_analysis.reading.tables.metric_conventions import (
    METERS,
    Meter,
    Resource,
    Unit,
)

STALLING: Final = (
    Resource.THROTTLING,
    Resource.GARBAGE_COLLECTION,
    Resource.CPU,
    Resource.EVENT_LOOP,
    Resource.HOST_CPU,
)
"""A process that lacks one of these also reads the responses to its calls late."""

_SUSTAINED_QUANTILE: Final = 0.75
"""A gradual fault reaches its limit only late, and one point may be a spike."""

_EMPTY_SHARE: Final = 0.0001

EXPORT_INTERVAL_S: Final = 60


class Source(NamedTuple):
    """The selection of the stored series from which a `MetricReading` is computed.

    Attributes:
        service: The plain name of the service that exported them.
        kind: Their type, such as ``gauge``.
        attributes: Those that they share, of their resource and of their data points.
        group_by: The key that separates them from the other series with those attributes.
    """

    service: str
    kind: str
    attributes: Mapping[str, str]
    group_by: str = ""


class MetricReading(NamedTuple):
    """A metric's time series: gauge values, or per-second rates since the previous data point.

    Attributes:
        container: The name of a container in the owner's pod, if the series describes one.
    """

    name: str
    owner: Origin
    attributes: Mapping[str, str]
    times_s: Array
    values: Array
    source: Source
    container: str = ""


class ComparedRanges(NamedTuple):
    """The start and the end of a fault, and of the healthy time with which it is compared."""

    during_s: tuple[float, float]
    before_s: tuple[float, float]


class Saturation(NamedTuple):
    """The usage of a saturated resource, such as CPU, before and during a fault.

    `before` is None if there is no earlier data.
    """

    meter: Meter
    curve: MetricReading
    before: float | None
    during: float


def host_of(server: str) -> str:
    """Return the host name in the address of a dependency."""
    address = server.rpartition("://")[2].partition("/")[0]
    if address.startswith("["):
        return address[1:].partition("]")[0]
    return address.partition(":")[0]


def describes(owner: Origin, origin: Origin) -> bool:
    """Return whether a resource's metrics or logs are those of a process that recorded spans."""
    if "" != owner.environment != origin.environment != "":
        return False
    is_on_host = owner.host == origin.host or "" in (owner.host, origin.host)
    if owner.name == UNKNOWN_SERVICE != origin.name:
        # The Collector's receivers name only a pod, a container or a pid, which hosts reuse.
        is_process = "" != owner.process == origin.process
        return "" != owner.instance == origin.instance or (
            is_process and (is_on_host or not owner.process.isdigit())
        )
    if (owner.name, owner.namespace) != (origin.name, origin.namespace):
        return False
    if owner.instance and origin.instance:
        return owner.instance == origin.instance
    return is_on_host or bool(owner.instance or origin.instance)


@final
class Meters:
    """The resource metrics, such as CPU and memory usage, of each process and host over time."""

    def __init__(self, readings: Iterable[MetricReading] = ()) -> None:
        by_name = defaultdict[str, dict[tuple[str, ...], list[MetricReading]]](dict)
        for each in readings:
            # A container's id changes when it restarts, and only some receivers name its node.
            place = each.owner.environment, each.owner.instance, each.container
            key = place if each.container and each.owner.instance else each.owner
            by_name[each.name].setdefault(key, []).append(each)
        self._curves: dict[Meter, list[MetricReading]] = {}
        for meter in METERS:
            self._curves[meter] = [
                curve
                for name in meter.names
                for owner, own in by_name[name].items()
                for totals in [
                    [r for n in meter.totals for r in by_name[n].get(owner, ())]
                ]
                for curve in _curves(meter, own, totals)
            ]

    @property
    def curve_count(self) -> int:
        return sum(map(len, self._curves.values()))

    def saturations(
        self,
        affected: Mapping[Origin, int],
        healthy: Sequence[Origin],
        ranges: ComparedRanges,
    ) -> list[Saturation]:
        """Return the resources that were saturated where most affected requests were served.

        Args:
            affected: The number of affected requests of each process.
            healthy: The processes of the same service that served only other requests.
            ranges: The times to compare.
        """
        found: dict[Resource, Saturation] = {}
        for meter, curves in self._curves.items():
            if meter.resource in found or not curves:
                continue
            measure = partial(_saturation, meter, curves, ranges, [*affected, *healthy])
            own = {each: measure(each) for each in affected}
            served = sum(count for each, count in affected.items() if own[each])
            if not served or served < CERTAIN_SHARE * sum(affected.values()):
                continue
            # A host's saturation need not show in each of its processes.
            others = list(map(measure, healthy))
            is_common = (
                2 * sum(map(bool, others)) > len(others) and not meter.is_of_host
            )
            if not is_common:
                saturated = filter(None, own.values())
                found[meter.resource] = max(
                    saturated, key=lambda e: (e.during, e.curve.owner)
                )
        return list(found.values())


def _curves(
    meter: Meter, readings: Sequence[MetricReading], totals: Sequence[MetricReading]
) -> Iterator[MetricReading]:
    """Combine a metric's time series from one process or host into curves of resource usage.

    The values are divided by the capacities in `totals`, if the meter has any.
    """
    keys, pattern = meter.only

    def is_counted(reading: MetricReading) -> bool:
        return re.fullmatch(pattern, first_text(reading.attributes, *keys)) is not None

    groups = defaultdict(list)
    for each in readings:
        identity = [item for item in each.attributes.items() if item[0] not in keys]
        groups[frozenset(identity if meter.is_maximum else ())].append(each)
    for shared, group in groups.items():
        times_s = _exports_s(group)
        values = _sum(filter(is_counted, group), times_s)
        has_parts = not all(map(is_counted, group))
        if meter.is_part and has_parts:
            values = values / np.maximum(_sum(group, times_s), 1e-9)
        elif meter.is_part and values.max() > len(group):
            continue  # An amount without its remainder is no share.
        elif meter.is_part:
            values = values / len(group)
        if meter.totals:
            if not (own := [e for e in totals if shared <= e.attributes.items()]):
                continue
            # Another receiver may report the capacity, on its own schedule.
            exports_s = _exports_s(own)
            latest = (np.searchsorted(exports_s, times_s + 1) - 1).clip(min=0)
            capacity = _sum(filter(is_counted, own), exports_s[latest])
            times_s = times_s[capacity > 0]
            values = values[capacity > 0] / capacity[capacity > 0]
        used = group if meter.is_part else filter(is_counted, group)
        attributes = shared_attributes(each.source.attributes for each in used)
        splits = [k for k in keys if k in group[0].attributes and k not in attributes]
        source = group[0].source._replace(
            attributes=attributes, group_by=splits[0] if has_parts and splits else ""
        )
        yield group[0]._replace(times_s=times_s, values=values, source=source)


def _exports_s(readings: Sequence[MetricReading]) -> Array:
    times_s = np.concatenate([each.times_s for each in readings])
    return np.asarray(times_s[np.unique(times_s.round(), return_index=True)[1]])


def _sum(readings: Iterable[MetricReading], times_s: Array) -> Array:
    """Add series at the times of their exports. A series may be omitted while it is 0."""
    total = np.zeros(len(times_s))
    for each in readings:
        at = np.searchsorted(each.times_s, times_s - 1).clip(max=len(each.times_s) - 1)
        total += np.where(np.abs(each.times_s[at] - times_s) <= 1, each.values[at], 0)
    return total


def _values(curve: MetricReading, range_s: tuple[float, float]) -> Array:
    is_inside = (curve.times_s > range_s[0]) & (curve.times_s <= range_s[1])
    return np.asarray(curve.values[is_inside])


def _saturation(
    meter: Meter,
    curves: Sequence[MetricReading],
    ranges: ComparedRanges,
    processes: Sequence[Origin],
    origin: Origin,
) -> Saturation | None:
    if meter.languages and origin.language not in meter.languages:
        return None
    if meter.is_of_host:
        own = [each for each in curves if each.owner.host == origin.host != ""]
    else:
        own = [each for each in curves if describes(each.owner, origin)]
    start_s, end_s = ranges.during_s
    found = []
    for curve in own:
        # A short fault may lie between two exports, so the next one counts too.
        next_s = curve.times_s[curve.times_s >= end_s].min(initial=np.inf)
        late_s = start_s, max(end_s, min(next_s, start_s + EXPORT_INTERVAL_S))
        during, before = _values(curve, late_s), _values(curve, ranges.before_s)
        if not len(during):
            continue
        if meter.unit is Unit.INCREASE:
            count = float(during.max() - (before[-1] if len(before) else during[0]))
            if count >= meter.limit:
                found.append(Saturation(meter, curve, 0, count))
            continue
        # A fault is noticed late, so the first export of a new instance may already show it.
        first_s = start_s - EXPORT_INTERVAL_S
        older = [each for each in curves if each.times_s.min(initial=np.inf) < first_s]
        if not len(before) or (older and curve.times_s[0] >= first_s):
            before = _predecessors(curve, older or curves, ranges)
        value = float(np.quantile(during, _SUSTAINED_QUANTILE, method="higher"))
        usual = float(np.median(before)) if len(before) else None
        if usual is None:
            # Only a share has a limit that means something by itself.
            has_grown = meter.unit is Unit.SHARE and not meter.is_of_host
        else:
            is_below = meter.unit is not Unit.SHARE or usual < meter.limit
            # A disk that fills slowly passes its limit long before it runs out.
            has_run_out = usual < 1 and 1 - value <= min(_EMPTY_SHARE, (1 - usual) / 2)
            has_grown = (is_below or has_run_out) and value >= meter.min_ratio * usual
        workers = (describes(curve.owner, each) for each in processes)
        limit = meter.limit * (sum(workers) if meter.is_per_worker else 1)
        if has_grown and value >= limit:
            found.append(Saturation(meter, curve, usual, value))
    return max(found, key=lambda each: each.during, default=None)


def _predecessors(
    curve: MetricReading, curves: Sequence[MetricReading], ranges: ComparedRanges
) -> Array:
    """Return the earlier values of a metric in the whole service, as a baseline for a new instance."""
    is_service = curve.owner.name != UNKNOWN_SERVICE
    parts = [
        _values(each, ranges.before_s)
        for each in curves
        if is_service
        and (each.name, each.owner.service) == (curve.name, curve.owner.service)
        and each.owner.environment == curve.owner.environment
    ]
    return np.concatenate([np.empty(0), *parts])
