"""Findings across traces: a version or an attribute value that makes an operation slow.

Rollups reveal operations with a slow mode. Samples of slow and fast requests suggest an
attribute and show where the time goes. A query over all requests then has to confirm it.
The samples are reused while the operation is steady; the confirmation is always current.
"""

import asyncio
import math
import re
from collections import Counter
from collections.abc import Hashable, Mapping
from statistics import NormalDist
from typing import Final, NamedTuple, final

from zerostate._base.caches import LruCache
from zerostate.clock import Clock
from zerostate.stack.findings.endpoints import Operation, endpoint_condition
from zerostate.stack.findings.latency_comparison import (
    Comparison,
    Suspect,
    has_suspects,
)
from zerostate.stack.findings.population import population_of
from zerostate.stack.findings.schemas import RankedFinding
from zerostate.stack.selection.fitting import sample_traces
from zerostate.stack.selection.window import Window
from zerostate.stack.store import Durations, Reader, Trace
from zerostate.stack.store.aggregates.failure_shapes import VERSION_KEY
from zerostate.stack.store.aggregates.span_metrics import MAX_DURATION_NS, MINUTE_NS
from zerostate.stack.store.capabilities.analysis import (
    TIMEOUT,
    Analysis,
    Population,
    SpanRange,
)
from zerostate.stack.store.context.omissions import has_omission
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Filter, Relation, Structural, StructuralMode
from zerostate.trace_analysis.findings.finding import MAX_SUBJECT_CHARS
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.scales import Scale
from zerostate.trace_analysis.incidents.measure.statistics import is_increase
from zerostate.trace_analysis.reading.query_text import quoted
from zerostate.units import NS_PER_MS, NS_PER_S, format_duration

MAX_OPERATIONS: Final = 8
"""Maximum number of slow modes of operations to investigate, by the time that they cost.

A request counts with at most a second, so that one stall cannot take all places.
"""

MIN_REQUESTS: Final = 5

_SLOWDOWN_NS: Final = Scale(margin=100 * NS_PER_MS, ratio=3)
"""The smallest difference between the medians with and without the value."""

_QUANTILES: Final = (0.1, 0.5, 0.7, 0.8, 0.9, 0.94, 0.97)
"""The fast mode, and the durations at which to look for slow ones."""

_MIN_FAR_RATIO: Final = 0.2
"""Share of a slow mode that must exceed the fast one by the margin of `_SLOWDOWN_NS`.

Half of the mode must have a suspect's value, and half of those must be that slow for their
median to confirm it. The rest is a margin for sampling. A mere long tail falls short.
"""

_SIGNIFICANCE: Final = 0.05
"""The level of the approximate test in `_is_chance`, which the endpoints of a ranking share."""

_MAX_TAIL_RATIO: Final = 0.25
_MIN_SPREAD_RATIO: Final = 2.5
"""Durations have a long tail if their 70th percentile is this many times their 10th."""

_PEAK_RATIO: Final = 1.5
"""A rare mode consists of the durations within this factor of its middle."""

_MIN_PROMINENCE: Final = 4
"""It has this many times the requests of the durations below it, whereas a tail thins out."""

_SLOW_TRACES: Final = 20
_FAST_TRACES: Final = 30
_MAX_TRIALS: Final = 3

_CACHE_BYTES: Final = 10**6
"""Enough for the investigations of dozens of views."""

_RESAMPLE_NS: Final = 5 * MINUTE_NS
"""Age from which a request samples an operation again. At twice this age, all must be."""

_MAX_DRIFT_RATIO: Final = 0.25
"""Change of an operation's `_Modes.shape`, or shift of the range, that renews its sample."""


class _Modes(NamedTuple):
    """The range of a slow mode of an operation, and its requests in and below that range."""

    threshold_ns: int
    ceiling_ns: int
    slow: float
    fast: float

    @property
    def shape(self) -> tuple[float, ...]:
        """What a sample depends on. More of the same requests do not change a full one."""
        sizes = min(self.slow, _SLOW_TRACES), min(self.fast, _FAST_TRACES)
        return self.threshold_ns, self.ceiling_ns, self.slow / max(1, self.fast), *sizes


class _Explanation(NamedTuple):
    """A suspect, with the result of `Comparison` and a span of a slow request."""

    suspect: Suspect
    chain: list[Operation]
    evidence: str
    min_median_ns: float
    trace_id: bytes
    span_id: bytes
    start_ns: int


class _Investigation(NamedTuple):
    at_ns: int
    start_ns: int
    end_ns: int
    modes: _Modes
    explanation: _Explanation | None


@final
class LatencyAnalyser:
    def __init__(self, reader: Reader, analysis: Analysis, clock: Clock) -> None:
        self._reader = reader
        self._analysis = analysis
        self._clock = clock
        self._investigations = LruCache[Hashable, _Investigation](_CACHE_BYTES)

    async def findings(
        self,
        window: Window,
        service: str,
        endpoints: Mapping[Operation, Durations],
        *,
        investigates: bool,
    ) -> tuple[list[RankedFinding], bool]:
        """Return the findings of `endpoints`, and whether an investigation was left out.

        The endpoints are those of `service` unless it is empty.
        """
        findings, now_ns, has_skipped = [], self._clock.wall_ns(), False
        scale = (window.end_ns - window.requested_start_ns).bit_length()
        scope = self._analysis.generation, window.environment, service, scale
        explained: set[Operation] = set()
        max_age_ns, ranks = _RESAMPLE_NS, Counter[Operation]()
        for operation, modes in _bimodal(endpoints)[:MAX_OPERATIONS]:
            ranks[operation] += 1
            if operation in explained:
                continue
            key = *scope, operation, ranks[operation]
            finding = explanation = None
            earlier = self._investigations.get(key)
            is_valid = False
            if earlier and _is_steady(earlier, window, modes):
                ages_ns = now_ns - earlier.at_ns, window.end_ns - earlier.end_ns
                is_valid = max(map(abs, ages_ns)) < max_age_ns
                if is_valid and (explanation := earlier.explanation):
                    finding = await self._reconfirm(window, explanation)
                    is_valid = finding is not None
            if not is_valid:
                has_skipped |= not investigates
                if has_skipped or has_omission(TIMEOUT):
                    continue
                max_age_ns = 2 * _RESAMPLE_NS
                result = await self._investigate(window, endpoints, operation, modes)
                if result is None and has_omission(TIMEOUT):
                    continue
                explanation, finding = result or (None, None)
                investigation = _Investigation(
                    now_ns, window.requested_start_ns, window.end_ns, modes, explanation
                )
                self._investigations.put(key, investigation)
            if explanation and finding:
                findings.append(finding)
                explained.update(explanation.chain)
        return findings, has_skipped

    async def _reconfirm(
        self, window: Window, explanation: _Explanation
    ) -> RankedFinding | None:
        if window.start_ns <= explanation.start_ns < window.end_ns and (
            await self._analysis.sizes([explanation.trace_id])
        ):
            return await self._confirm(window, explanation)
        return None

    async def _confirm(
        self, window: Window, explanation: _Explanation
    ) -> RankedFinding | None:
        suspect = explanation.suspect
        has_value = f"{suspect.scope}.{quoted(suspect.key)} = {quoted(suspect.value)}"
        spans = window.spans(
            condition_of(endpoint_condition(window, suspect.operation))
        )
        if not suspect.is_on_entry:
            slow, fast = await self._analysis.split(spans, condition_of(has_value))
            return _finding(window, explanation, slow, fast)
        in_service = window.of_service(suspect.operation[0])
        entries = Filter(condition_of(f"{in_service} && kind = server && {has_value}"))
        populations = []
        for mode in (StructuralMode.RIGHT, StructuralMode.NEITHER):
            below = Structural(
                Relation.DESCENDANT, mode, entries, Filter(spans.condition)
            )
            populations.append(
                await population_of(self._reader, below, spans.first_ns, spans.last_ns)
            )
        return _finding(window, explanation, *populations)

    async def _investigate(
        self,
        window: Window,
        endpoints: Mapping[Operation, Durations],
        operation: Operation,
        modes: _Modes,
    ) -> tuple[_Explanation, RankedFinding] | None:
        lasted = f"{endpoint_condition(window, operation)} && duration"
        slow, fast = (
            window.spans(condition_of(f"{lasted} {test}"))
            for test in (
                f">= {modes.threshold_ns}ns && duration < {modes.ceiling_ns}ns",
                f"< {modes.threshold_ns}ns",
            )
        )
        samples = await self._samples(slow, fast)
        if not await asyncio.to_thread(has_suspects, *samples):
            return None
        comparison = await asyncio.to_thread(Comparison, operation, *samples)
        suspects = [each for each in comparison.suspects if each.operation in endpoints]
        for suspect in suspects[:_MAX_TRIALS]:
            explanation = _explain(suspect, comparison, modes)
            if finding := await self._confirm(window, explanation):
                return explanation, finding
        return None

    async def _samples(
        self, slow: SpanRange, fast: SpanRange
    ) -> tuple[list[Trace], list[Trace]]:
        """Return slow and fast traces. Up to half of the fast ones are chosen to be concurrent."""
        # The newest slow requests may all stem from one stall.
        sample = await self._analysis.sampled_traces(slow, _SLOW_TRACES)
        slow_traces = await sample_traces(self._analysis, sample.trace_ids)
        if not (starts_ns := [each.start_ns for each in slow_traces]):
            return [], []
        # Only concurrent requests single out an instance, which may have run only briefly.
        concurrent = fast._replace(first_ns=min(starts_ns), last_ns=max(starts_ns))
        ids: list[bytes] = []
        for spans, count in ((concurrent, _FAST_TRACES // 2), (fast, _FAST_TRACES)):
            ids += (await self._analysis.sampled_traces(spans, count)).trace_ids
        chosen = list(dict.fromkeys(ids))[:_FAST_TRACES]
        return slow_traces, await sample_traces(self._analysis, chosen)


def _is_steady(old: _Investigation, window: Window, new: _Modes) -> bool:
    start_ns, shapes = window.requested_start_ns, (old.modes.shape, new.shape)
    shift_ns = max(abs(start_ns - old.start_ns), abs(window.end_ns - old.end_ns))
    return shift_ns <= (old.end_ns - old.start_ns) * _MAX_DRIFT_RATIO and all(
        abs(a - b) <= a * _MAX_DRIFT_RATIO for a, b in zip(*shapes, strict=True)
    )


def _bimodal(
    endpoints: Mapping[Operation, Durations],
) -> list[tuple[Operation, _Modes]]:
    """Return the operations with a slow mode, by the time that it costs. Rare modes are last."""
    ranked = []
    rare = []
    for operation, durations in endpoints.items():
        fast_ns, *levels_ns = durations.quantiles_ns(_QUANTILES)
        if durations.weight < 2 * MIN_REQUESTS:
            continue
        # Each slow mode is sampled separately, so that a stall cannot hide a regression.
        ceiling_ns = None
        for slow_ns in reversed(levels_ns):
            is_slower = is_increase(slow_ns, fast_ns, _SLOWDOWN_NS)
            if is_slower and slow_ns < (ceiling_ns or math.inf):
                # Nearer to the slow mode, so that ordinary jitter stays below it.
                floor_ns = round(
                    max(math.sqrt(fast_ns * slow_ns), slow_ns / _SLOWDOWN_NS.ratio)
                )
                top_ns = ceiling_ns or MAX_DURATION_NS
                bounds_ns = floor_ns, round(fast_ns + _SLOWDOWN_NS.margin), top_ns
                fast, near, below = durations.up_to(bounds_ns)
                modes = _Modes(floor_ns, top_ns, below - fast, fast)
                if below - near < max(modes.slow * _MIN_FAR_RATIO, MIN_REQUESTS / 2):
                    continue
                if _is_chance(durations, modes, _SIGNIFICANCE / len(endpoints)):
                    continue
                ranked.append((-modes.slow * min(slow_ns, NS_PER_S), operation, modes))
                ceiling_ns = floor_ns
        if ceiling_ns is None and (peak := _rare_mode(durations, fast_ns)):
            rare.append(
                (-peak.slow * min(peak.threshold_ns, NS_PER_S), operation, peak)
            )
    return [(operation, modes) for _, operation, modes in sorted(ranked) + sorted(rare)]


def _rare_mode(durations: Durations, fast_ns: float) -> _Modes | None:
    """Return the largest slow mode beyond `_QUANTILES`.

    The other requests of a week must not hide the regression of its last hour.
    """
    total = durations.weight
    ratios = []
    slower = total * (1 - _QUANTILES[-1])
    while slower >= MIN_REQUESTS:
        slower /= 2
        ratios.append(1 - slower / total)
    for slow_ns in durations.quantiles_ns(ratios):
        if not is_increase(slow_ns, fast_ns, _SLOWDOWN_NS):
            continue
        floor_ns = round(slow_ns / _PEAK_RATIO)
        ceiling_ns = round(slow_ns * _PEAK_RATIO)
        far, fast, below = durations.up_to(
            (round(floor_ns / _PEAK_RATIO), floor_ns, ceiling_ns)
        )
        if below - fast >= MIN_REQUESTS + _MIN_PROMINENCE * (fast - far):
            return _Modes(floor_ns, ceiling_ns, below - fast, fast)
    return None


def _is_chance(durations: Durations, modes: _Modes, significance: float) -> bool:
    """Return whether chance explains the slow requests among widely spread durations."""
    ratios = 0.1, 0.7, modes.fast / durations.weight / 2
    low_ns, high_ns, fast_median_ns = durations.quantiles_ns(ratios)
    if high_ns < low_ns * _MIN_SPREAD_RATIO:
        return False
    limit_ns = round(float(_SLOWDOWN_NS.limit(fast_median_ns)))
    near, below = durations.up_to((limit_ns, modes.ceiling_ns))
    expected = modes.slow * _MIN_FAR_RATIO
    deviation = math.sqrt(expected * (1 - _MIN_FAR_RATIO))
    by_chance = expected + NormalDist().inv_cdf(1 - significance) * deviation
    return below - near < min(by_chance, durations.weight * _MAX_TAIL_RATIO)


def _explain(suspect: Suspect, comparison: Comparison, modes: _Modes) -> _Explanation:
    trace, index = comparison.example(suspect)
    span, cause = trace.rows[index].span, comparison.cause
    assert cause is not None  # noqa: S101  # suspects come from it
    where = {
        Signal.OWN: f"as self time of {cause.step}",
        Signal.TRANSIT: f"in transit to {cause.series.subsystem}",
    }.get(cause.series.signal, f"waiting for {cause.step}")
    evidence = (
        f"About {format_duration(round(cause.added_s * NS_PER_S))} more is spent in"
        f" {cause.series.service}, {where[:MAX_SUBJECT_CHARS]}."
    )
    # A stall that is far slower than the typical request says nothing about it.
    least_ns = modes.threshold_ns / 2
    return _Explanation(
        suspect,
        comparison.chain,
        evidence,
        least_ns,
        span.trace_id,
        span.span_id,
        span.start_ns,
    )


def _finding(
    window: Window, explanation: _Explanation, slow: Population, fast: Population
) -> RankedFinding | None:
    suspect = explanation.suspect
    affected, others = round(slow.weight), round(fast.weight)
    if (
        min(affected, others) < MIN_REQUESTS
        or slow.median_ns < explanation.min_median_ns
        or not is_increase(slow.median_ns, fast.median_ns, _SLOWDOWN_NS)
    ):
        return None
    is_version = suspect.scope == "resource" and suspect.key == VERSION_KEY
    if is_version and slow.mean_start_ns < fast.mean_start_ns:
        # The slow version has been replaced.
        return None
    # ClickHouse stores an array, such as a header's values, as JSON text.
    value = re.sub(r'\A\["([^"\\]*)"\]\Z', r"\1", suspect.value)
    added_ns = slow.median_ns - fast.median_ns
    return {
        "kind": "latency_regression" if is_version else "slow_attribute",
        "title": "Latency regression" if is_version else "Slow subset",
        "service": window.name_of(suspect.operation[0]),
        "operation": suspect.operation[1],
        "subject": f"{suspect.key} = {value}",
        "evidence": f"Median {format_duration(slow.median_ns)}, against"
        f" {format_duration(fast.median_ns)} for other"
        f" {'versions' if is_version else 'requests'}. {explanation.evidence}",
        "criticalPathNano": str(added_ns),
        "traceId": explanation.trace_id.hex(),
        "spanIds": [explanation.span_id.hex()],
        "affected": affected,
        "analysed": affected + others,
        "count": affected,
        "precision": "estimated",
        "totalNano": str(added_ns * affected),
        "timesUnixNano": [str(explanation.start_ns)],
    }
