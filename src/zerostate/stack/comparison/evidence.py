"""The reading of the spans, logs and metrics from which the reasons of a fault are found.

`docs/internals/incidents.md` describes the method.
"""

import asyncio
import math
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, TypeAlias, final
from urllib.parse import urlencode

import numpy as np

from zerostate.errors import InvalidQueryError
from zerostate.stack.comparison import schemas
from zerostate.stack.comparison.log_changes import (
    MAX_RECORDS,
    Baselines,
    Periods,
    Scope,
    count_records,
    log_changes,
    places_of,
)
from zerostate.stack.otlp import Attributes, SpanKind, StatusCode
from zerostate.stack.selection.fitting import fitting_page, fitting_pages, sample_traces
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import LogPage, LogQuery, LogReader, Trace
from zerostate.stack.store.capabilities.analysis import Analysis
from zerostate.stack.store.context.result_memory import attempt
from zerostate.stack.store.metrics.curves import Curve
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.attribute_text import canonical_value
from zerostate.stack.store.model.records import SpanOrigin
from zerostate.stack.store.model.standard_spans import standard_span
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.saturation import (
    Meters,
    MetricReading,
    Source,
)
from zerostate.trace_analysis.incidents.measure.selectors import identity_of
from zerostate.trace_analysis.incidents.reasons.context import (
    LogPattern,
    ReasonContext,
    SpanDetail,
)
from zerostate.trace_analysis.incidents.reasons.sources import reasons_of
from zerostate.trace_analysis.incidents.shared.thresholds import ONSET_S
from zerostate.trace_analysis.reading.columns.spans import keys_of
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS, Origin
from zerostate.trace_analysis.reading.tables.conventions import (
    EXCEPTION,
    FLAG_EVENT,
    FLAG_KEY,
    UNKNOWN_SERVICE,
)
from zerostate.trace_analysis.reading.tables.metric_conventions import (
    CADVISOR_LABELS,
    CADVISOR_PREFIX,
    CONTAINER_PREFIXES,
    INCREASES,
    METER_NAMES,
    SECONDS_PER_UNIT,
)
from zerostate.units import NS_PER_S

MAX_SERVICES: Final = 3
"""The services whose logs are compared."""

_MAX_METERED_S: Final = 6 * 3_600
"""Comparisons that span more time do not read metrics."""

_BASELINE_BYTES: Final = 4 * 10**6
"""An ongoing incident is compared with the same baseline several times."""

_ROUTES: Final = {
    "traces": ("/api/zs/spans", "query.traceql"),
    "logs": ("/api/zs/logs", "words"),
    "metrics": ("/api/zs/metrics/chart", "name"),
}
"""The route that runs each kind of `Query`, and the parameter of its text."""

_TEXT_KEYS: Final = frozenset((*EXCEPTION, FLAG_KEY)).union(*ORIGIN_KEYS.values())
"""Their values are not numbers, even if they look like one: version 1.1 is not 1.10."""

_Flags: TypeAlias = dict[tuple[bytes, bytes], list[dict[str, object]]]
"""The attributes of log records, by their trace id and span id."""


@final
class EvidenceReader:
    """Methods raise like the queries of the stores."""

    def __init__(
        self, analysis: Analysis, logs: LogReader | None, metrics: MetricStore | None
    ) -> None:
        self._analysis = analysis
        self.logs: Final = logs
        self.metrics: Final = metrics
        self._baselines = Baselines(_BASELINE_BYTES)

    def forget(self) -> None:
        """Drop the cached text of log records, which a deletion may have removed."""
        self._baselines.shrink(0)

    async def volume(self, first_s: float, last_s: float) -> tuple[int, int]:
        """Return the numbers of log records and of data points in a range."""
        start_ns, end_ns = _nanos(first_s, last_s)
        records = points = 0
        if self.logs:
            records = await count_records(self.logs, start_ns, end_ns)
        if self.metrics:
            listing = await self.metrics.listing("", start_ns, end_ns)
            points = sum(e.point_count for own in listing.metrics.values() for e in own)
        return records, points

    def without_signals(self) -> "EvidenceReader":
        return EvidenceReader(self._analysis, None, None)

    async def meters(
        self, services: Collection[str], *periods_s: tuple[float, float]
    ) -> Meters:
        """Read the known metrics of services, given by plain name, and of all pods and hosts."""
        first_s, last_s = (
            min(each[0] for each in periods_s),
            max(each[1] for each in periods_s),
        )
        if self.metrics is None or last_s - first_s > _MAX_METERED_S:
            return Meters()
        times_ns = _nanos(first_s, last_s)
        listing = await self.metrics.listing("", *times_ns)
        owners: dict[str, set[str]] = {}
        for info in (each for own in listing.metrics.values() for each in own):
            # Any service may report the metrics of its host, or of containers.
            is_wanted = info.service.name in (
                *services,
                UNKNOWN_SERVICE,
            ) or info.name.startswith(("system.", CADVISOR_PREFIX))
            if is_wanted and info.name in METER_NAMES:
                owners.setdefault(info.name, set()).add(info.service.name)
        readings = []
        for name, names in sorted(owners.items()):
            # A metric with too many series gives no evidence.
            with suppress(InvalidQueryError):
                curves = await self.metrics.curves(sorted(names), name, *times_ns)
                readings += [_reading(name, each) for each in curves]
        return await asyncio.to_thread(Meters, readings)

    async def reasons(self, context: ReasonContext) -> list[Reason]:
        traces = await sample_traces(
            self._analysis, await asyncio.to_thread(context.traces)
        )
        logs = await self._log_changes(context)
        flags = await self._logged_flags(traces)

        def find() -> list[Reason]:
            with CPU_LIMITER:
                return reasons_of(context.with_telemetry(_details(traces, flags), logs))

        return await asyncio.to_thread(find)

    async def _logged_flags(self, traces: Sequence[Trace]) -> _Flags:
        """Read the evaluations of feature flags that are log records instead of span events."""
        found: _Flags = {}
        if self.logs is None or not traces:
            return found
        spans = [row.span for trace in traces for row in trace.spans]
        query = LogQuery(
            words=(FLAG_EVENT,),
            start_ns=min(each.start_ns for each in spans),
            end_ns=max(each.end_ns for each in spans),
            limit=MAX_RECORDS,
        )

        def add(page: LogPage) -> None:
            for log in page.logs:
                key = log.reading.trace_id, log.reading.span_id
                values = _values(log.record.attributes, log.origin)
                found.setdefault(key, []).append(values)

        with attempt(keep=False):
            page = await fitting_page(self.logs, query)
        if page.after is None:
            add(page)
            return found
        for trace in traces:
            of_trace = replace(query, trace_id=trace.trace_id)
            async for page in fitting_pages(self.logs, of_trace):
                add(page)
        return found

    async def _log_changes(self, context: ReasonContext) -> list[LogPattern]:
        if self.logs is None:
            return []
        (start_s, end_s), (first_s, last_s) = context.ranges
        # A cause is logged before the first request suffers from it.
        lead_s = ONSET_S if last_s == start_s else 0
        # The time before any telemetry would make every message look new.
        earliest_s = float(context.timeline.rows["start_s"].min())
        if earliest_s < last_s - lead_s:
            first_s = max(first_s, earliest_s)
        periods = Periods(
            _nanos(first_s, last_s - lead_s), _nanos(start_s - lead_s, end_s + 1)
        )
        names = list(dict.fromkeys(each.service for each in context.origins))[
            :MAX_SERVICES
        ]
        scopes = [
            Scope.of_service(name, context.main.series.environment) for name in names
        ]
        if places := places_of(context.origins):
            scopes.append(Scope.of_places(places))
        found: list[LogPattern] = []
        for scope in scopes:
            changes, _ = await log_changes(self.logs, scope, periods, self._baselines)
            found += changes
        return found


def _reading(name: str, curve: Curve) -> MetricReading:
    series, times_s, values = curve.series, curve.times_ns / NS_PER_S, curve.values
    service = series.resource.get("service.name") or UNKNOWN_SERVICE
    if series.kind == "counter" and name in INCREASES:
        values = np.cumsum(values * np.diff(times_s, prepend=times_s[0])).round()
    # Older Go SDKs state the unit only in the name.
    scale = SECONDS_PER_UNIT.get(series.unit or name.rpartition("_")[2], 1)
    owner, attributes = Origin.of(service, series.resource), series.attributes
    is_of_container = name.startswith(CONTAINER_PREFIXES)
    container = series.resource.get("k8s.container.name", "") if is_of_container else ""
    if name.startswith(CADVISOR_PREFIX) and all(map(attributes.get, CADVISOR_LABELS)):
        # The other labels change when the container restarts.
        attributes = {key: attributes[key] for key in CADVISOR_LABELS}
        owner = owner._replace(name=UNKNOWN_SERVICE, instance=attributes["pod"])
        container = attributes["container"]
    selector = {**identity_of(series.resource), **attributes}
    source = Source(service, series.kind, selector)
    return MetricReading(
        name, owner, attributes, times_s, values * scale, source, container
    )


def reason_json(reason: Reason) -> schemas.Reason:
    signal, text, service, (first_s, last_s), conditions, statistic = reason.query
    start_s, end_s = max(0, math.floor(first_s)), math.ceil(last_s)
    path, name = _ROUTES[signal]
    further = {key: value for key, value in conditions if value}
    parameters = {name: text, "service": service, "start": start_s, "end": end_s}
    parameters |= further
    query = urlencode({key: value for key, value in parameters.items() if value != ""})
    return {
        "kind": reason.kind,
        "text": reason.text,
        "evidence": reason.evidence,
        "query": {
            "signal": signal,
            "text": text,
            "service": service,
            "parameters": further,
            "statistic": statistic,
            "startTimeUnixNano": str(start_s * NS_PER_S),
            "endTimeUnixNano": str(end_s * NS_PER_S),
            "url": f"{path}?{query}",
        },
    }


def _nanos(first_s: float, last_s: float) -> tuple[int, int]:
    return max(0, round(first_s * NS_PER_S)), max(0, round(last_s * NS_PER_S))


def _values(attributes: Attributes, origin: SpanOrigin) -> dict[str, object]:
    convert = partial(canonical_value, is_stringified=origin.is_stringified)
    return {k: value if k in _TEXT_KEYS else convert(value) for k, value in attributes}


def _details(traces: Iterable[Trace], flags: _Flags) -> dict[int, list[SpanDetail]]:
    """Return the spans of each trace by start, by the last 64 bits of its id."""
    resources: dict[int, tuple[Origin, dict[str, object]]] = {}
    found = {}
    for trace in traces:
        rows = sorted(
            trace.spans,
            key=lambda row: (row.span.start_ns, -row.span.end_ns),
        )
        keys = keys_of([(row.span.trace_id, row.span.span_id) for row in rows])
        parents = keys_of(
            [(row.span.trace_id, row.span.parent_span_id) for row in rows]
        )
        spans = []
        for row, key, parent in zip(rows, keys.tolist(), parents.tolist(), strict=True):
            if id(row.origin) not in resources:
                attributes = _values(row.origin.resource.attributes, row.origin)
                resources[id(row.origin)] = (
                    Origin.of(row.origin.service_name, attributes),
                    attributes,
                )
            origin, resource = resources[id(row.origin)]
            standard = standard_span(row).span
            failed = standard.status.code == StatusCode.ERROR
            events = [
                (e.name, _values(e.attributes, row.origin)) for e in standard.events
            ]
            spans.append(
                SpanDetail(
                    key,
                    parent,
                    row.span.name,
                    origin,
                    failed,
                    _values(row.span.attributes, row.origin),
                    resource,
                    events,
                    flags.get((row.span.trace_id, row.span.span_id), ()),
                    is_request=standard.kind == SpanKind.SERVER,
                    is_implied_failure=standard.status.code != row.span.status.code,
                )
            )
        found[int.from_bytes(rows[0].span.trace_id[-8:])] = spans
    return found
