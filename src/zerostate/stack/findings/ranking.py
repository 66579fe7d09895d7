"""The findings of one stored trace, and those of a time range, ranked."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, final

import pyarrow as pa
import pyarrow.compute as pc

from zerostate._base.caches import LruCache
from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.stack.findings.endpoints import RequestFilter, endpoint_durations
from zerostate.stack.findings.latency_findings import LatencyAnalyser
from zerostate.stack.findings.schemas import (
    Finding,
    RankedFinding,
    RankedFindings,
    TraceFindings,
)
from zerostate.stack.findings.tally import (
    RequestTally,
    StoredTally,
    Tally,
    TraceTally,
    tally_of,
)
from zerostate.stack.findings.trace_findings import AnalysedTrace
from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection.fitting import (
    LARGE_TRACES,
    MAX_READ_SPANS,
    fitting_sample,
    in_batches,
    within_budget,
)
from zerostate.stack.selection.window import Window
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import OperationMetrics, Reader, StoredSpan, Trace
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.capabilities.analysis import Analysis, Sample, TraceSize
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.context.result_memory import ResultTooLargeError, attempt
from zerostate.stack.traceql.parser import condition_of
from zerostate.trace_analysis.findings.detectors import DROPPED_SPANS, SLOW_QUERY_NS
from zerostate.trace_analysis.findings.finding import FindingKind
from zerostate.trace_analysis.reading.roles import operation_name

if TYPE_CHECKING:
    from zerostate.stack.derived.schemas import Precision
    from zerostate.stack.store.model.service_identity import Service

SAMPLED_TRACES: Final = 200

RECENT_TRACES: Final = 40
"""The newest traces, which show a new problem long before a sample of the range does."""

MAX_SLOWEST_TRACES: Final = 40
"""Maximum number of operations whose slowest trace is analysed, by total time."""

_MIN_ANALYSED: Final = 3
"""A stored tally with fewer of an operation's requests does not represent the operation."""

_OUTLIER_RATIO: Final = 20
"""Nor does it represent a request that takes this many times the mean of the others."""

MAX_FINDINGS: Final = 100

_MAX_MARKERS: Final = 100
"""Reports of dropped spans that are read from a large trace, each with its own query."""

_CACHE_BYTES: Final = 6 * 10**6
"""Enough for the samples of a few views, which change little from one refresh to the next."""


async def findings_of_trace(
    reader: Reader, trace_id: bytes, clock: Clock
) -> TraceFindings:
    """Analyse one trace. Of one that is too large, report only the dropped spans.

    Raises:
        TraceNotFoundError: The trace is not stored.
    """
    outlines = await reader.outline_table(trace_id)
    is_analysed = len(outlines) <= MAX_READ_SPANS
    try:
        trace = await reader.trace(trace_id) if is_analysed else None
    except ResultTooLargeError:
        trace, is_analysed = None, False
    if not is_analysed:
        trace = await _loss_markers(reader, trace_id, outlines)
    if trace is None:
        raise TraceNotFoundError("No traces found")

    def analyse() -> list[Finding]:
        with CPU_LIMITER:
            analysed = AnalysedTrace.of(trace)
            findings = analysed.findings(clock.wall_ns())[:MAX_FINDINGS]
            return list(map(analysed.finding_json, findings))

    found = await asyncio.to_thread(analyse) if trace.spans else []
    return {"traceId": trace_id.hex(), "findings": found, "analysed": is_analysed}


async def _loss_markers(reader: Reader, trace_id: bytes, outlines: pa.Table) -> Trace:
    markers = outlines.filter(pc.equal(outlines["name"], DROPPED_SPANS))
    spans: list[StoredSpan] = []
    for span_id in markers["stored_id"][:_MAX_MARKERS].to_pylist():
        spans += await reader.spans(trace_id, span_id)
    return Trace(trace_id, tuple(spans))


@final
class FindingRanker:
    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._clock = clock
        self._analysis = reader.analysis
        self._latency = LatencyAnalyser(reader, self._analysis, clock)
        self._cache = LruCache[tuple[int, bytes, TraceSize], TraceTally](_CACHE_BYTES)

    async def findings(
        self,
        window: Window,
        served: RequestFilter,
        service: str = "",
        stored: StoredTally | None = None,
        *,
        allows_preview: bool = False,
        supplements: bool = True,
    ) -> RankedFindings:
        """Rank the findings of a window. A `stored` tally takes the place of its sample.

        With `supplements`, the newest traces and the slowest ones of rare operations are
        analysed in addition to a stored tally. A preview omits the slowest ones. Without
        `supplements`, the result states what the tally lacks.
        """
        services = window.named(service)
        rows = [row for row in window.rows if row.identity in services]
        if not rows:
            return {"findings": [], "analysedTraces": 0, "preview": False}
        in_service = " || ".join(
            f"({window.of_service(each)})" for each in sorted(services)
        )
        spans = window.spans(
            # Traces of only client spans are background noise, such as polling.
            condition_of("kind != client"),
            condition_of(in_service) if service else None,
        )
        sample = Sample([], math.inf)
        if stored is None:
            sample = await self._analysis.sampled_traces(spans, SAMPLED_TRACES)
        known, other_ids = set(sample.trace_ids), []
        if stored:
            # Otherwise each range would add other traces of the minutes that it shares.
            spans = spans._replace(first_ns=stored.end_ns)
        supplements |= stored is None
        if supplements and not sample.is_complete and spans.first_ns <= spans.last_ns:
            newest = await self._analysis.newest_traces(spans, RECENT_TRACES)
            other_ids = [key for key in newest if key not in known]
        uncovered = rows if stored is None else _uncovered(rows, stored.tally)
        slowest = _slowest(uncovered, {*known, *other_ids}) if supplements else []
        omits_slowest = bool(allows_preview and stored and slowest)
        if not omits_slowest:
            other_ids = slowest + other_ids
        sizes = await self._analysis.sizes(sample.trace_ids + other_ids)
        _report_large_traces(sizes)
        sampled, others = [
            await self._tallies(within_budget(ids, sizes, MAX_READ_SPANS))
            for ids in (sample.trace_ids, other_ids)
        ]
        # Rollups have whole minutes, and so exceed the window.
        inside = [
            each.tally.weighted(0)
            for each in others.values()
            if each.first_ns < window.end_ns and each.last_ns >= window.start_ns
        ]
        inside = inside if stored is None else _additions(inside, stored.tally)
        is_exact = sample.is_complete and len(sampled) == len(known)
        parts = [
            stored.tally if stored else Tally(),
            *(each.tally for each in sampled.values()),
            *inside,
        ]
        tally = await asyncio.to_thread(Tally.sum, parts)
        findings = await asyncio.to_thread(
            _ranked,
            window,
            rows,
            tally,
            is_exact=is_exact,
            min_analysed=_MIN_ANALYSED if stored else 0,
        )
        endpoints = await asyncio.to_thread(endpoint_durations, rows, served)
        # The investigation of slow operations can take seconds.
        slowdowns, is_preview = await self._latency.findings(
            window, service, endpoints, investigates=not allows_preview
        )
        findings += slowdowns
        findings.sort(
            key=lambda each: (-int(each["totalNano"]), each["service"], each["subject"])
        )
        body: RankedFindings = {
            "findings": findings[:MAX_FINDINGS],
            "analysedTraces": _trace_count(tally, rows),
            "preview": is_preview or omits_slowest,
        }
        if supplements:
            return body
        if window.start_ns < spans.first_ns < window.end_ns:
            body["sampleEndUnixNano"] = str(spans.first_ns)
        # A tally lists only requests, so it does not show whether it has the other spans.
        received = (row for row in uncovered if row.kind in RECEIVERS)
        if operations := {(row.identity, row.operation) for row in received}:
            body["undersampledOperations"] = len(operations)
        return body

    async def _tallies(
        self, sizes: Mapping[bytes, TraceSize]
    ) -> dict[bytes, TraceTally]:
        """Return the tallies of traces in their order. A trace that changes gets a new key."""
        generation, now_ns = self._analysis.generation, self._clock.wall_ns()
        cached = {key: self._cache.get((generation, key, sizes[key])) for key in sizes}
        found = {key: e for key, e in cached.items() if e and now_ns < e.expires_ns}
        missing = {key: size for key, size in sizes.items() if key not in found}
        for key, each in (await tallies_of(self._analysis, missing, now_ns)).items():
            self._cache.put((generation, key, sizes[key]), each)
            found[key] = each
        return {key: found[key] for key in sizes if key in found}


async def tallies_of(
    analysis: Analysis, sizes: Mapping[bytes, TraceSize], now_ns: int
) -> dict[bytes, TraceTally]:
    """Analyse those of the traces that are still stored, and that fit into memory."""

    def analyse(traces: Mapping[bytes, Trace]) -> dict[bytes, TraceTally]:
        return {key: tally_of(trace, now_ns) for key, trace in traces.items()}

    tallies: dict[bytes, TraceTally] = {}
    for batch in in_batches(sizes):
        with attempt(keep=False):
            traces = await fitting_sample(analysis, batch)
            tallies |= await asyncio.to_thread(analyse, traces)
    return tallies


def _report_large_traces(sizes: Mapping[bytes, TraceSize]) -> None:
    large = [key for key, size in sizes.items() if size.span_count > MAX_READ_SPANS]
    if large:
        report_omission(
            LARGE_TRACES,
            f"traces with more than {MAX_READ_SPANS:,} spans are too large to analyse,"
            f" such as {large[0].hex()}",
        )


def _slowest(rows: Iterable[OperationMetrics], known: set[bytes]) -> list[bytes]:
    """Return the slowest trace of each operation, which covers those that are rare."""
    candidates = [
        row
        for row in rows
        if row.kind != SpanKind.CLIENT or row.slowest.duration_ns >= SLOW_QUERY_NS
    ]
    candidates.sort(
        key=lambda row: (row.kind == SpanKind.INTERNAL, -row.durations.total_ns)
    )
    ids = dict.fromkeys(row.slowest.trace_id for row in candidates)
    return [each for each in ids if each not in known][:MAX_SLOWEST_TRACES]


def _uncovered(
    rows: Iterable[OperationMetrics], stored: Tally
) -> list[OperationMetrics]:
    """Return the operations whose slowest trace may show what a stored sample lacks."""
    analysed = {
        (each.service, each.operation): each.analysed for each in stored.requests
    }
    uncovered = []
    for row in rows:
        count = row.durations.span_count
        known = analysed.get((row.identity, operation_name(row.operation)), 0)
        is_missed = known < min(count, _MIN_ANALYSED)
        if row.kind in RECEIVERS:
            is_uncovered = is_missed or _has_outlier(row)
        else:
            # It may be the root of a job. A tally does not list the other spans.
            is_uncovered = (
                is_missed and count <= SAMPLED_TRACES and row.kind != SpanKind.CLIENT
            )
        if is_uncovered:
            uncovered.append(row)
    return uncovered


def _has_outlier(row: OperationMetrics) -> bool:
    others = row.durations.weight - 1
    if others < _MIN_ANALYSED:
        return False
    mean_ns = (row.durations.total_ns - row.slowest.duration_ns) / others
    return row.slowest.duration_ns > mean_ns * _OUTLIER_RATIO


def _additions(tallies: Iterable[Tally], stored: Tally) -> list[Tally]:
    """Keep only new problems, because `stored` may have counted the same traces."""
    known = {each.key for each in stored.problems}
    return [
        tally._replace(problems=new)
        for tally in tallies
        if (new := [each for each in tally.problems if each.key not in known])
    ]


def _trace_count(tally: Tally, rows: Iterable[OperationMetrics]) -> int:
    services = {row.identity for row in rows}
    return sum(count for own, count in tally.traces if not services.isdisjoint(own))


def _ranked(
    window: Window,
    rows: Sequence[OperationMetrics],
    tally: Tally,
    *,
    is_exact: bool,
    min_analysed: int,
) -> list[RankedFinding]:
    """Extrapolate the problems of the services of `rows`, unless `tally` has every trace."""
    calls: defaultdict[tuple[Service, str], float] = defaultdict(float)
    for row in rows:
        is_call = row.kind == SpanKind.CLIENT
        calls[row.identity, operation_name(row.operation)] += (
            0 if is_call else row.durations.weight
        )
    services = {service for service, _ in calls}
    weighted = {row.identity for row in rows if row.durations.is_estimate}
    requests = {(each.service, each.operation): each for each in tally.requests}
    ranked: list[RankedFinding] = []
    for problem in (each for each in tally.problems if each.service in services):
        service, operation, kind, _ = problem.key
        own = requests.get((service, operation), RequestTally(service, operation, 0, 0))
        total, analysed = float(problem.analysed), own.analysed
        precision: Precision = "lower_bound"
        if problem.weight and is_exact and service not in weighted:
            precision = "exact"
        elif (
            problem.weight
            and own.weight
            and own.analysed >= min_analysed
            and kind != FindingKind.INCOMPLETE_TRACE
        ):
            # Span metrics lack an operation that is named by its attributes.
            count = calls[service, operation] or own.weight
            total = max(total, count * problem.weight / own.weight)
            if calls[service, operation] or own.weight > own.analysed:
                precision = "estimated"
        if kind == FindingKind.INCOMPLETE_TRACE:
            analysed = _trace_count(tally, rows)
        ranked.append(
            {
                **problem.example,  # type: ignore[typeddict-item]  # it lacks the optional keys
                "service": window.name_of(service),
                "affected": problem.analysed,
                "analysed": max(problem.analysed, analysed),
                "count": round(total),
                "precision": precision,
                "totalNano": str(round(total * problem.cost_ns)),
                "timesUnixNano": list(map(str, problem.times_ns)),
            }
        )
    return ranked
