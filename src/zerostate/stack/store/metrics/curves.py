"""The values of single time series at their own times, without steps or groups."""

from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np

from zerostate.stack.store.metrics.buckets import Floats, Integers
from zerostate.stack.store.metrics.contract import Samples, TimeSeries
from zerostate.stack.store.metrics.increments import (
    EXPORT,
    cumulative_increments,
    delta_increments,
)
from zerostate.stack.store.metrics.streams import DEFAULT_INTERVAL_NS, Stream
from zerostate.units import NS_PER_S

_MIN_INTERVAL_RATIO: Final = 0.1
"""An interval that is a smaller part of the export interval gives no rate.

Some SDKs start an observable counter at its first collection, so that the first point
has the total of the process's lifetime in an interval of a millisecond.
"""


class Curve(NamedTuple):
    """Levels, or the rates per second of a counter or of a histogram's sum, by time."""

    series: TimeSeries
    times_ns: Integers
    values: Floats


def curves_of(samples: Samples, start_ns: int) -> list[Curve]:
    """Return the curve of each series, given its points from `start_ns` on."""
    by_id = {series.id: series for series in samples.series}
    keys = ("series", "time_ns", "start_time_ns", "count", "value")
    points = samples.points.sort_by(
        [(key, "ascending") for key in keys]
    ).combine_chunks()
    ids, firsts = np.unique(points["series"].to_numpy(), return_index=True)
    extents = pairwise([*firsts.tolist(), len(points)])
    streams = (
        Stream(by_id[key], points[first:last])
        for key, (first, last) in zip(ids.tolist(), extents, strict=True)
    )
    found = (_curve(stream, start_ns) for stream in streams if len(stream.times))
    return [each for each in found if len(each.values)]


def _curve(stream: Stream, start_ns: int) -> Curve:
    series, times, values = stream.series, stream.times, stream.column("value")
    if series.kind in {"counter", "histogram"}:
        if series.is_delta:
            steps = delta_increments(
                stream.starts, times, values[:, None], stream.max_gap_ns
            )
        else:
            steps = cumulative_increments(
                stream.starts,
                times,
                values[:, None],
                observed_from_ns=start_ns,
                exports=np.array([(0, 0)], EXPORT),
            )
        order = np.argsort(steps.ends_ns, kind="stable")
        lengths_ns = steps.ends_ns - steps.starts_ns
        usual_ns = max(stream.interval_ns or DEFAULT_INTERVAL_NS, NS_PER_S)
        order = order[lengths_ns[order] >= _MIN_INTERVAL_RATIO * usual_ns]
        rates = steps.amounts[:, 0] / lengths_ns * NS_PER_S
        times, values = steps.ends_ns[order], rates[order]
    is_finite = np.isfinite(values)
    return Curve(series, times[is_finite], values[is_finite])
