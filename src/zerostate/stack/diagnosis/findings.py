"""The findings of one stored trace, and those of a time range, ranked."""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias, final

from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.stack.diagnosis.fitting import fitting_sample
from zerostate.stack.diagnosis.latency_findings import LatencyAnalyser
from zerostate.stack.diagnosis.schemas import (
    Finding,
    Precision,
    RankedFinding,
    RankedFindings,
    TraceFindings,
)
from zerostate.stack.diagnosis.trace_findings import AnalysedTrace
from zerostate.stack.diagnosis.trace_sample import (
    MAX_READ_SPANS,
    Window,
    condition_of,
    within_budget,
)
from zerostate.stack.otlp import SpanKind
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import OperationMetrics, Reader, Trace
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.analysis import TraceSize
from zerostate.stack.store.capabilities.stored_results import Result
from zerostate.stack.store.context.result_memory import ResultTooLargeError, attempt
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.reader_adapter import adapt_reader
from zerostate.trace_analysis.finding import FindingKind
from zerostate.trace_analysis.findings import SLOW_QUERY_NS

SAMPLED_TRACES: Final = 200

RECENT_TRACES: Final = 40
"""The newest traces, which show a new problem long before a sample of the range does."""

MAX_SLOWEST_TRACES: Final = 40
"""Maximum number of operations whose slowest trace is analysed, by total time."""

MAX_FINDINGS: Final = 100

MAX_TIMES: Final = 20
"""Maximum number of a finding's request times, which are evenly spaced by rank."""

_Key: TypeAlias = tuple[Service, str, str, str]
"""Service, operation, kind and subject."""


class _Digest(NamedTuple):
    """What a ranking needs of a trace.

    Attributes:
        first_ns: The earliest span start time.
        last_ns: The latest span start time.
        requests: The number of requests of each service and operation.
        expires_ns: When missing spans become a finding.
    """

    first_ns: int
    last_ns: int
    requests: list[tuple[tuple[Service, str], int]]
    findings: list[tuple[Service, Finding]]
    expires_ns: float

    @property
    def minutes(self) -> range:
        return range(self.first_ns // MINUTE_NS, self.last_ns // MINUTE_NS + 1)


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
    """Ranks the findings of a window, and adds to its stored results."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._clock = clock
        self._analysis = adapt_reader(reader).analysis
        self._latency = LatencyAnalyser(self._analysis, clock)

    async def findings(self, window: Window, service: str = "") -> RankedFindings:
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
        sample = await self._analysis.sampled_traces(spans, SAMPLED_TRACES)
        known, other_ids = set(sample.trace_ids), []
        if not sample.is_complete:
            newest = await self._analysis.newest_traces(spans, RECENT_TRACES)
            other_ids = [key for key in newest if key not in known]
        other_ids = _slowest(rows, {*known, *other_ids}) + other_ids
        sizes = await self._analysis.sizes(sample.trace_ids + other_ids)
        sampled, others = [
            await self._digests(window, within_budget(ids, sizes, MAX_READ_SPANS))
            for ids in (sample.trace_ids, other_ids)
        ]
        # Rollups have whole minutes, and so exceed the window.
        inside = [
            each
            for each in others.values()
            if each.first_ns < window.end_ns and each.last_ns >= window.start_ns
        ]
        is_exact = sample.is_complete and len(sampled) == len(known)
        findings = await asyncio.to_thread(
            _aggregate, window, rows, list(sampled.values()), inside, is_exact=is_exact
        )
        findings += await self._latency.findings(window, service, rows)
        findings.sort(
            key=lambda each: (-int(each["totalNano"]), each["service"], each["subject"])
        )
        return {
            "findings": findings[:MAX_FINDINGS],
            "analysedTraces": len(sampled) + len(inside),
            "preview": False,
        }

    async def _digests(
        self, window: Window, sizes: Mapping[bytes, TraceSize]
    ) -> dict[bytes, _Digest]:
        """Return the digests of traces in their order. A trace that changes gets a new key."""
        results, now_ns = window.results, self._clock.wall_ns()
        keys = {
            trace_id: ("digest", trace_id, *size) for trace_id, size in sizes.items()
        }
        stored = (
            await asyncio.to_thread(results.load, keys.values(), _Digest)
            if results
            else {}
        )
        digests = {
            trace_id: digest
            for trace_id, key in keys.items()
            if (digest := stored.get(key)) and now_ns < digest.expires_ns
        }

        def analyse(traces: Mapping[bytes, Trace]) -> dict[bytes, _Digest]:
            new = {key: _digest_of(trace, now_ns) for key, trace in traces.items()}
            if results:
                results.save(
                    {keys[key]: Result(each, each.minutes) for key, each in new.items()}
                )
            return new

        if missing := [each for each in sizes if each not in digests]:
            with attempt(keep=False):
                traces = await fitting_sample(self._analysis, missing)
                digests |= await asyncio.to_thread(analyse, traces)
        return {each: digests[each] for each in sizes if each in digests}


def _digest_of(trace: Trace, now_ns: int) -> _Digest:
    with CPU_LIMITER:
        analysed = AnalysedTrace.of(trace)
        findings = analysed.findings(now_ns)
    # A request counts once per problem, with the first and costliest of its findings.
    entries = analysed.tree.entries
    distinct = {(entries[f.spans[0]], f.kind, f.subject): f for f in reversed(findings)}
    starts = [row.span.start_ns for row in analysed.rows]
    requests = Counter(
        (analysed.services[index], analysed.rows[index].span.name)
        for index in set(entries.values())
    )
    has_orphans = any(
        parent is None and analysed.rows[index].span.parent_span_id
        for index, parent in analysed.tree.parents.items()
    )
    is_pending = has_orphans and now_ns < analysed.settled_ns
    return _Digest(
        min(starts),
        max(starts),
        list(requests.items()),
        [
            (analysed.services[entry], analysed.finding_json(finding))
            for (entry, _, _), finding in distinct.items()
        ],
        float(analysed.settled_ns) if is_pending else math.inf,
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


def _aggregate(
    window: Window,
    rows: Sequence[OperationMetrics],
    sample: Sequence[_Digest],
    others: Sequence[_Digest],
    *,
    is_exact: bool,
) -> list[RankedFinding]:
    """Group findings across traces. Only `sample` is extrapolated: `others` are biased.

    `is_exact` means that `sample` has every stored trace.
    """
    calls: defaultdict[tuple[Service, str], float] = defaultdict(float)
    for row in rows:
        calls[row.identity, row.operation] += row.durations.weight
    services = {service for service, _ in calls}
    weighted = {row.identity for row in rows if row.durations.is_estimate}
    requests: Counter[tuple[Service, str, bool]] = Counter()
    groups: defaultdict[_Key, list[tuple[Finding, bool]]] = defaultdict(list)
    times: defaultdict[_Key, list[int]] = defaultdict(list)
    for position, digest in enumerate([*sample, *others]):
        is_sampled = position < len(sample)
        for entry, count in digest.requests:
            requests[*entry, is_sampled] += count
        for service, finding in digest.findings:
            if service in services:
                key = service, finding["operation"], finding["kind"], finding["subject"]
                groups[key].append((finding, is_sampled))
                times[key].append(digest.first_ns)
    ranked: list[RankedFinding] = []
    for key, members in groups.items():
        service, operation, kind, _ = key
        spaced = sorted(times[key])[:: math.ceil(len(members) / MAX_TIMES)]
        typical = [member for member in members if member[1]] or members
        typical.sort(key=lambda member: int(member[0]["criticalPathNano"]))
        finding, is_sampled = typical[len(typical) // 2]
        sampled = requests[service, operation, True]
        total = float(len(members))
        precision: Precision = "lower_bound"
        analysed = sampled + requests[service, operation, False]
        if is_sampled and is_exact and service not in weighted:
            precision = "exact"
        elif is_sampled and sampled and kind != FindingKind.INCOMPLETE_TRACE:
            total = max(total, calls[service, operation] * len(typical) / sampled)
            precision = "estimated"
        if kind == FindingKind.INCOMPLETE_TRACE:
            analysed = len(sample) + len(others)
        ranked.append(
            {
                **finding,  # type: ignore[typeddict-item]  # it lacks the optional keys
                "service": window.name_of(service),
                "affected": len(members),
                "analysed": max(len(members), analysed),
                "count": round(total),
                "precision": precision,
                "totalNano": str(round(total * int(finding["criticalPathNano"]))),
                "timesUnixNano": list(map(str, spaced)),
            }
        )
    return ranked
