"""The backend-independent interface for writing and querying metrics."""

import asyncio
import logging
from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple, final

import pyarrow.compute as pc

from zerostate.clock import Clock, SystemClock
from zerostate.stack.store.metrics.admission import Admission, Admitted
from zerostate.stack.store.metrics.charts import (
    Chart,
    ChartQuery,
    evaluate,
    is_selected,
)
from zerostate.stack.store.metrics.contract import (
    MAX_LISTED_METRICS,
    Kind,
    MetricBackend,
    MetricInfo,
    Samples,
    Selection,
)
from zerostate.stack.store.metrics.curves import Curve, curves_of
from zerostate.stack.store.metrics.series import DecodedPoints
from zerostate.stack.store.metrics.streams import MAX_INTERVAL_NS
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.model.service_identity import display_names, plain_names

_MAX_CONCURRENT_CHARTS: Final = 2
"""Limits the memory of loaded data points; see `MAX_QUERY_VALUES`."""

_HORIZON_NS: Final = 3 * MAX_INTERVAL_NS
"""How far from a chart the neighbouring points of every series are sought."""

_MAX_NAMED_SERIES: Final = 5_000
"""Series ids per query, which stays below ClickHouse's default ``max_query_size``."""

_INLINE_BYTES: Final = 16 * 1024
"""Size up to which a request is admitted on the event loop. That takes at most a few
milliseconds for valid points, and a switch to a thread would cost as much as 20 of them."""

_MAX_DECODED_BYTES: Final = 2 * 1024 * 1024
"""Size of the requests that wait for a commit together with their decoded points, which take
over ten times the memory. The backend decodes further requests again."""

_log: Final = logging.getLogger(__name__)


class MetricListing(NamedTuple):
    """Metrics by the display name of their service, both sorted by name."""

    metrics: dict[str, list[MetricInfo]]
    environments: list[str]
    is_truncated: bool


@final
class MetricStore:
    """The metrics of a store. Must be used from a single event loop.

    Attributes:
        stored_points: Data points stored since the start.
        rejected_points: Data points rejected since the start, by reason.
    """

    def __init__(self, backend: MetricBackend, clock: Clock | None = None) -> None:
        self._backend = backend
        self._clock = clock or SystemClock()
        self._chart_slots = asyncio.Semaphore(_MAX_CONCURRENT_CHARTS)
        self.admission: Final = Admission(self._clock)
        self._admitting_threads = self._decoded_bytes = 0
        self.stored_points = 0
        self.rejected_points: Final = Counter[str]()

    async def write_protobuf(self, body: bytes) -> Accepted:
        """Store the admissible points of an ``ExportMetricsServiceRequest`` durably.

        Raises:
            OtlpDecodeError: `body` is malformed; nothing was stored.
            StoreUnavailableError: The backend temporarily cannot write.
        """
        admitted = await self._admit(body)
        stored = await self._write(admitted) if admitted.body else Accepted(0)
        count = stored.span_count + admitted.merged
        if not stored.is_repeated:
            for reason in admitted.rejected.keys() - self.rejected_points.keys():
                _log.warning(
                    "rejecting metric data points (%s; reported once): %s",
                    reason,
                    admitted.message,
                )
            self.stored_points += count
            self.rejected_points.update(admitted.rejected)
            if stored.rejected_spans:
                self.rejected_points["expired"] += stored.rejected_spans
        return Accepted(
            count,
            admitted.rejected.total() + stored.rejected_spans,
            admitted.message or stored.rejected_because,
            stored.is_repeated,
        )

    async def _admit(self, body: bytes) -> Admitted:
        # The event loop must not wait for the lock that a large request holds.
        if len(body) <= _INLINE_BYTES and not self._admitting_threads:
            return self.admission.admit(body)
        self._admitting_threads += 1
        try:
            return await asyncio.to_thread(self.admission.admit, body)
        finally:
            self._admitting_threads -= 1

    async def _write(self, admitted: Admitted) -> Accepted:
        if self._decoded_bytes + len(admitted.body) > _MAX_DECODED_BYTES:
            admitted.points.clear()
            return await self._backend.write_protobuf(admitted.body)
        body = DecodedPoints(admitted.body)
        body.points = admitted.points
        self._decoded_bytes += len(body)
        try:
            return await self._backend.write_protobuf(body)
        finally:
            self._decoded_bytes -= len(body)

    async def listing(
        self, service: str, start_ns: int, end_ns: int, environment: str = ""
    ) -> MetricListing:
        """List the metrics with points in a range; those of all services if `service` is empty."""
        services = plain_names(service) if service else ()
        rows = await self._backend.metrics(services, start_ns, end_ns)
        is_truncated = len(rows) > MAX_LISTED_METRICS
        rows = [
            row for row in rows if not service or is_selected(row.service, service, "")
        ]
        names = display_names(row.service for row in rows)
        merged: dict[tuple[str, str, Kind, str], MetricInfo] = {}
        for row in sorted(rows, key=lambda row: row.last_ns):
            if environment in {"", row.service.environment}:
                key = service or names[row.service], row.name, row.kind, row.unit
                earlier = merged[key].point_count if key in merged else 0
                merged[key] = row._replace(point_count=row.point_count + earlier)
        metrics: dict[str, list[MetricInfo]] = {}
        for key in sorted(merged):
            metrics.setdefault(key[0], []).append(merged[key])
        environments = sorted({row.service.environment for row in rows} - {""})
        return MetricListing(metrics, environments, is_truncated)

    async def metrics_of_all(self, start_ns: int, end_ns: int) -> list[MetricInfo]:
        """List the metrics with points in a range, separately for each environment."""
        return await self._backend.metrics((), start_ns, end_ns)

    async def chart(self, query: ChartQuery) -> Chart | None:
        """Compute a chart, or return None if the service has no such metric in the range.

        Raises:
            InvalidQueryError: The range contains too much data.
            QueryDeadlineError: The query timed out.
        """
        async with self._chart_slots:
            samples = await self._load(query)
            now_ns = self._clock.wall_ns()
            return await asyncio.to_thread(evaluate, query, samples, now_ns)

    async def curves(
        self, services: Sequence[str], name: str, start_ns: int, end_ns: int
    ) -> list[Curve]:
        """Return each series of a metric of several services. Raises like `chart`."""
        length_ns = end_ns - start_ns + 1
        selection = Selection(
            tuple(services),
            name,
            start_ns,
            end_ns,
            start_ns,
            length_ns,
            needs_exemplars=False,
        )
        async with self._chart_slots:
            samples = await self._backend.samples(selection)
            return await asyncio.to_thread(curves_of, samples, start_ns)

    async def _load(self, query: ChartQuery) -> Samples:
        """Load the points in the chart, and those outside on which its values depend."""
        inner = query.selection
        outer = inner._replace(
            start_ns=max(0, inner.start_ns - _HORIZON_NS),
            end_ns=inner.end_ns + _HORIZON_NS,
            around=(inner.start_ns, inner.end_ns),
        )
        samples = await self._backend.samples(inner)
        if query.is_survey:
            return samples
        samples = samples.union(await self._backend.samples(outer))
        runs = await asyncio.to_thread(
            _resumed, samples, query.start_ns, outer.start_ns
        )
        if not runs:
            return samples
        ids = tuple({series for series, _ in runs})
        earlier = outer._replace(
            start_ns=min(start_ns for _, start_ns in runs),
            around=(outer.start_ns, outer.end_ns),
            series=ids if len(ids) <= _MAX_NAMED_SERIES else (),
        )
        return samples.union(await self._backend.samples(earlier))


def _resumed(samples: Samples, start_ns: int, loaded_ns: int) -> list[tuple[int, int]]:
    """Return the series and start time of each run that may have returned after a long gap.

    Such a run started before `loaded_ns`, but has no loaded point until after `start_ns`.
    """
    cumulative = {
        series.id
        for series in samples.series
        if series.kind in {"counter", "histogram"} and not series.is_delta
    }
    started = pc.field("start_time_ns")
    runs = (
        samples.points.select(["series", "start_time_ns", "time_ns"])
        .filter((started > 0) & (started < loaded_ns))
        .group_by(["series", "start_time_ns"])
        .aggregate([("time_ns", "min")])
        .filter(pc.field("time_ns_min") > start_ns)
    )
    return [
        (run["series"], run["start_time_ns"])
        for run in runs.to_pylist()
        if run["series"] in cumulative
    ]
