"""The findings of one stored trace, and those of a time range, ranked."""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple, TypeAlias, final

from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.stack.diagnosis.latency_findings import LatencyAnalyser
from zerostate.stack.diagnosis.schemas import (
    Finding,
    RankedFinding,
    RankedFindings,
    TraceFindings,
)
from zerostate.stack.diagnosis.trace_cache import TraceCache
from zerostate.stack.diagnosis.trace_findings import AnalysedTrace
from zerostate.stack.diagnosis.trace_sample import (
    MAX_READ_SPANS,
    AnalysisCache,
    Window,
    condition_of,
    within_budget,
)
from zerostate.stack.otlp import SpanKind
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import OperationMetrics, Reader, Trace
from zerostate.stack.store.analysis import TraceSize, analysis_of
from zerostate.stack.store.result_memory import ResultTooLargeError
from zerostate.stack.store.service_identity import Service
from zerostate.trace_analysis.finding import FindingKind
from zerostate.trace_analysis.findings import SLOW_QUERY_NS

RECENT_TRACES: Final = 200
PREVIEW_TRACES: Final = 40

MAX_SLOWEST_TRACES: Final = 40
"""Maximum number of operations whose slowest trace is analysed, by total time."""

MAX_FINDINGS: Final = 100

_Key: TypeAlias = tuple[Service, str, str, str]
"""Service, operation, kind and subject."""


class _Digest(NamedTuple):
    """What a ranking needs of a trace.

    Attributes:
        first_ns: The earliest span start time.
        last_ns: The latest span start time.
        requests: The number of requests by service and operation.
    """

    first_ns: int
    last_ns: int
    requests: Counter[tuple[Service, str]]
    findings: list[tuple[Service, Finding]]


async def findings_of_trace(
    reader: Reader, trace_id: bytes, clock: Clock
) -> TraceFindings:
    """Analyse one trace, unless it is too large.

    Raises:
        TraceNotFoundError: The trace is not stored.
    """
    body: TraceFindings = {"traceId": trace_id.hex(), "findings": [], "analysed": False}
    if len(await reader.outline_table(trace_id)) > MAX_READ_SPANS:
        return body
    try:
        trace = await reader.trace(trace_id)
    except ResultTooLargeError:
        return body
    if trace is None:
        raise TraceNotFoundError("No traces found")

    def analyse() -> list[Finding]:
        with CPU_LIMITER:
            analysed = AnalysedTrace.of(trace)
            findings = analysed.findings(clock.wall_ns())[:MAX_FINDINGS]
            return list(map(analysed.finding_json, findings))

    return body | {"findings": await asyncio.to_thread(analyse), "analysed": True}


@final
class FindingRanker:
    """Ranks the findings of a window, and caches the results."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._clock = clock
        self._analysis = analysis_of(reader)
        self._cache = AnalysisCache[RankedFindings](self._analysis, clock)
        self._digests = TraceCache[_Digest](self._analysis, clock)
        self._latency = LatencyAnalyser(self._analysis, clock)

    async def findings(self, window: Window, service: str = "") -> RankedFindings:
        body = await self._cache.get(
            window, service, partial(self._analyse, window, service)
        )
        return body | {"preview": window.is_preview}

    async def _analyse(self, window: Window, service: str) -> RankedFindings:
        services = {
            each
            for each, name in window.names.items()
            if service in ("", name, each.name, each.qualified_name)
        }
        rows = [row for row in window.rows if row.identity in services]
        if not rows:
            return {"findings": [], "analysedTraces": 0, "preview": False}
        in_service = " || ".join(
            f"({window.of_service(each)})" for each in sorted(services)
        )
        recent_ids = await self._analysis.newest_traces(
            window.spans(
                # Traces of only client spans are background noise, such as polling.
                condition_of("kind != client"),
                condition_of(in_service) if service else None,
            ),
            PREVIEW_TRACES if window.is_preview else RECENT_TRACES,
        )
        slowest_ids = [] if window.is_preview else _slowest(rows, set(recent_ids))
        sizes = await self._analysis.sizes(recent_ids + slowest_ids)
        recent, slowest = [
            await self._digests.results(
                within_budget(ids, sizes, MAX_READ_SPANS), self._digest
            )
            for ids in (recent_ids, slowest_ids)
        ]
        # Rollups have whole minutes, and so exceed the window.
        inside = [
            each
            for each in slowest.values()
            if each.first_ns < window.end_ns and each.last_ns >= window.start_ns
        ]
        findings = await asyncio.to_thread(
            _aggregate, window, rows, list(recent.values()), inside
        )
        if not window.is_preview:
            findings += await self._latency.findings(window, service, rows)
        findings.sort(
            key=lambda each: (-int(each["totalNano"]), each["service"], each["subject"])
        )
        return {
            "findings": findings[:MAX_FINDINGS],
            "analysedTraces": len(recent) + len(inside),
            "preview": window.is_preview,
        }

    async def _digest(
        self, sizes: dict[bytes, TraceSize]
    ) -> dict[bytes, tuple[_Digest, float]]:
        traces, now_ns = await self._analysis.traces(list(sizes)), self._clock.wall_ns()
        return await asyncio.to_thread(
            lambda: {key: _digest_of(trace, now_ns) for key, trace in traces.items()}
        )


def _digest_of(trace: Trace, now_ns: int) -> tuple[_Digest, float]:
    """Analyse a trace. The result expires when missing spans become a finding."""
    with CPU_LIMITER:
        analysed = AnalysedTrace.of(trace)
        findings = analysed.findings(now_ns)
    starts = [row.span.start_ns for row in analysed.rows]
    digest = _Digest(
        min(starts),
        max(starts),
        Counter(
            (analysed.services[index], analysed.rows[index].span.name)
            for index in set(analysed.tree.entries.values())
        ),
        [
            (
                analysed.services[analysed.tree.entries[finding.spans[0]]],
                analysed.finding_json(finding),
            )
            for finding in findings
        ],
    )
    has_orphans = any(
        parent is None and analysed.rows[index].span.parent_span_id
        for index, parent in analysed.tree.parents.items()
    )
    is_pending = has_orphans and now_ns < analysed.settled_ns
    return digest, analysed.settled_ns if is_pending else math.inf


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


def _aggregate(
    window: Window,
    rows: Sequence[OperationMetrics],
    recent: Sequence[_Digest],
    slowest: Sequence[_Digest],
) -> list[RankedFinding]:
    """Group findings across traces. Only `recent` is extrapolated: `slowest` is biased."""
    calls: defaultdict[tuple[Service, str], float] = defaultdict(float)
    for row in rows:
        calls[row.identity, row.operation] += row.durations.weight
    services = {service for service, _ in calls}
    requests: Counter[tuple[Service, str, bool]] = Counter()
    groups: defaultdict[_Key, list[tuple[Finding, bool]]] = defaultdict(list)
    for position, digest in enumerate([*recent, *slowest]):
        is_recent = position < len(recent)
        for entry, count in digest.requests.items():
            requests[*entry, is_recent] += count
        for service, finding in digest.findings:
            if service in services:
                key = service, finding["operation"], finding["kind"], finding["subject"]
                groups[key].append((finding, is_recent))
    ranked: list[RankedFinding] = []
    for (service, operation, kind, _), members in groups.items():
        typical = [member for member in members if member[1]] or members
        typical.sort(key=lambda member: int(member[0]["criticalPathNano"]))
        finding, is_recent = typical[len(typical) // 2]
        sampled = requests[service, operation, True]
        total = float(len(members))
        if is_recent and sampled:
            total = max(total, calls[service, operation] * len(typical) / sampled)
        is_request = kind != FindingKind.INCOMPLETE_TRACE
        ranked.append(
            {
                **finding,
                "service": window.name_of(service),
                "affected": len(members),
                "analysed": max(
                    len(members), sampled + requests[service, operation, False]
                )
                if is_request
                else len(recent) + len(slowest),
                "totalNano": str(round(total * int(finding["criticalPathNano"]))),
            }
        )
    return ranked
