"""Vectorised evaluation of tail sampling policies."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeAlias, final

import numpy as np

from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.processors.tail_sampling.settings import (
    Composite,
    CompositeSubPolicy,
    Policy,
    SimplePolicy,
    SpanCount,
)
from zerostate.stack.pipelines.processors.tail_sampling.span_predicates import (
    SpanPredicate,
    span_predicate,
)
from zerostate.units import NS_PER_MS, NS_PER_S

_DEFAULT_SALT: Final = b"default-hash-seed"
"""The Collector's default salt, so that both sample the same traces."""

_FNV_BASIS: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3
_HASH_RANGE: Final = 2**64

_ALL_PERCENT: Final = 100


@dataclass(frozen=True, slots=True, eq=False)
class TraceAggregates:
    """Per-trace aggregates for policy evaluation, one row per trace.

    Attributes:
        ids: Trace ids, one byte per column.
        first_start_ns: Earliest span start.
        last_end_ns: Latest span end.
        span_count: Number of spans.
        size_bytes: Size in OTLP protobuf.
        matches: One column per entry of `PolicyEvaluator.predicates`: whether any span matches it.
        has_failed_work: Known only if `PolicyEvaluator.reads_work`.
    """

    ids: Numbers
    first_start_ns: Numbers
    last_end_ns: Numbers
    span_count: Numbers
    size_bytes: Numbers
    matches: Numbers
    has_failed_work: Numbers

    def __len__(self) -> int:
        return len(self.ids)

    def __getitem__(self, rows: Numbers) -> "TraceAggregates":
        return TraceAggregates(
            self.ids[rows],
            self.first_start_ns[rows],
            self.last_end_ns[rows],
            self.span_count[rows],
            self.size_bytes[rows],
            self.matches[rows],
            self.has_failed_work[rows],
        )


_Rule: TypeAlias = Callable[[TraceAggregates, int], Numbers]
"""A sampling rule, which maps traces and the current time in nanoseconds to decisions.

A rule that samples at random returns its probability in place of True.
"""


@final
class PolicyEvaluator:
    """Policy evaluator with the Collector's semantics.

    A trace is kept if any policy samples it and no ``drop`` policy matches it.

    Attributes:
        predicates: The predicates to evaluate on each span.
        reads_work: Whether a policy depends on the outcomes of requests and jobs.
    """

    def __init__(
        self, policies: Sequence[Policy], *, stops_at_first: bool = False
    ) -> None:
        """Compile `policies`. With `stops_at_first`, evaluation ends at the first match."""
        self.predicates: Final[list[SpanPredicate]] = []
        self.reads_work = False
        self._stops_at_first = stops_at_first
        self._drops: list[_Rule] = []
        self._samples: list[tuple[_Rule, bool]] = []
        """Each sampling rule, and whether it has a rate limit."""
        for policy in policies:
            if policy.type == "drop":
                self._drops.append(self._rule(policy))
            else:
                self._samples.append((self._rule(policy), _is_limited(policy)))

    def drops(self, traces: TraceAggregates, now_ns: int) -> Numbers:
        """Return a mask of the traces that a ``drop`` policy matches."""
        is_dropped = np.zeros(len(traces), bool)
        for rule in self._drops:
            is_dropped |= rule(traces, now_ns) > 0
        return is_dropped

    def decide(self, traces: TraceAggregates, now_ns: int) -> Numbers:
        """Return each trace's sampling probability, or 0 if the trace is dropped."""
        is_dropped = self.drops(traces, now_ns)
        kept = np.zeros(len(traces))
        for rule, is_limited in self._samples:
            is_open = ~is_dropped
            if self._stops_at_first:
                # A later rule may show that a sampled trace would have been kept anyway.
                is_open &= kept == 0 if is_limited else kept < 1
            rows = is_open.nonzero()[0]
            kept[rows] = np.maximum(kept[rows], rule(traces[rows], now_ns))
        return kept

    def _rule(self, policy: Policy) -> _Rule:
        match policy.type:
            case "drop":
                return self._all_of(policy.drop.drop_sub_policy)
            case "not" if policy.not_:
                inner = self._simple(policy.not_.not_sub_policy)
                return lambda traces, now_ns: inner(traces, now_ns) == 0
            case "composite":
                return self._composite(policy.composite)
        return self._sub_rule(policy)

    def _sub_rule(self, policy: CompositeSubPolicy) -> _Rule:
        if policy.type == "and":
            return self._all_of(policy.and_.and_sub_policy)
        return self._simple(policy)

    def _all_of(self, policies: Sequence[SimplePolicy]) -> _Rule:
        rules = [self._simple(policy) for policy in policies]

        def rule(traces: TraceAggregates, now_ns: int) -> Numbers:
            kept = np.ones(len(traces))
            for sub_rule in rules:
                # Short-circuit, so that rate limits are charged only for surviving
                # traces.
                rows = kept.nonzero()[0]
                kept[rows] = np.minimum(kept[rows], sub_rule(traces[rows], now_ns))
            return kept

        return rule

    def _composite(self, settings: Composite) -> _Rule:
        total = settings.max_total_spans_per_second
        by_name = {entry.name: entry for entry in settings.composite_sub_policy}
        # As in the Collector, a policy that the order omits is still evaluated.
        order = dict.fromkeys((*settings.policy_order, *by_name))
        percents = {entry.policy: entry.percent for entry in settings.rate_allocation}
        rules = []
        for name in order:
            equal_share = total / len(by_name)
            percent = percents.get(name, 0)
            rate = total * percent / _ALL_PERCENT if percent > 0 else equal_share
            rules.append(
                (self._sub_rule(by_name[name]), _FixedWindowLimit(min(rate, total)))
            )

        def rule(traces: TraceAggregates, now_ns: int) -> Numbers:
            kept = np.zeros(len(traces))
            rows = np.arange(len(traces))
            for sub_rule, limit in rules:
                probabilities = sub_rule(traces[rows], now_ns)
                is_sampled = probabilities > 0
                sampled_rows = rows[is_sampled]
                kept[sampled_rows] = probabilities[is_sampled] * limit.take(
                    traces.span_count[sampled_rows], now_ns
                )
                # The first sub-policy that samples a trace decides its outcome.
                rows = rows[~is_sampled]
            return kept

        return rule

    def _simple(self, policy: SimplePolicy) -> _Rule:
        if predicate := span_predicate(policy):
            column = len(self.predicates)
            self.predicates.append(predicate)
            settings = getattr(policy, policy.type, None)
            expected = not getattr(settings, "invert_match", False)
            return lambda traces, _: traces.matches[:, column] == expected
        if policy.type == "failed_work":
            self.reads_work = True
            return lambda traces, _: traces.has_failed_work
        return _trace_rule(policy)


def _is_limited(policy: Policy) -> bool:
    parts: list[SimplePolicy] = [policy, *policy.and_.and_sub_policy]
    parts += [policy.not_.not_sub_policy] if policy.not_ else []
    limited = ("composite", "rate_limiting", "bytes_limiting")
    return any(part.type in limited for part in parts)


def _trace_rule(policy: SimplePolicy) -> _Rule:
    rule: _Rule = lambda traces, _: np.ones(len(traces), bool)  # noqa: E731  # always_sample
    match policy.type:
        case "latency":
            latency = policy.latency
            rule = partial(
                _matches_latency, latency.threshold_ms, latency.upper_threshold_ms
            )
        case "probabilistic":
            salt = policy.probabilistic.hash_salt.encode() or _DEFAULT_SALT
            probability = policy.probabilistic.sampling_percentage / _ALL_PERCENT
            rule = partial(_matches_hash, salt, probability)
        case "span_count":
            rule = partial(_matches_span_count, policy.span_count)
        case "rate_limiting":
            limit = policy.rate_limiting
            rule = _TokenBucket(limit.spans_per_second, limit.burst_capacity).take_spans
        case "bytes_limiting":
            size = policy.bytes_limiting
            rule = _TokenBucket(size.bytes_per_second, size.burst_capacity).take_bytes
    return rule


@final
class _TokenBucket:
    """Token bucket. The burst capacity defaults to twice the rate."""

    def __init__(self, per_second: int, burst: int) -> None:
        self._per_second = per_second
        self._burst = burst or 2 * per_second
        self._tokens = float(self._burst)
        self._refilled_ns = 0

    def take_spans(self, traces: TraceAggregates, now_ns: int) -> Numbers:
        return self._take(traces.span_count, now_ns)

    def take_bytes(self, traces: TraceAggregates, now_ns: int) -> Numbers:
        return self._take(traces.size_bytes, now_ns)

    def _take(self, amounts: Numbers, now_ns: int) -> Numbers:
        refill = self._per_second * (now_ns - self._refilled_ns) / NS_PER_S
        self._tokens, self._refilled_ns = (
            min(self._burst, self._tokens + refill),
            now_ns,
        )
        is_admitted = np.zeros(len(amounts), bool)
        for index, amount in enumerate(amounts.tolist()):
            if amount <= self._tokens:
                self._tokens -= amount
                is_admitted[index] = True
        return is_admitted


@final
class _FixedWindowLimit:
    """Fixed-window limit on spans per second."""

    def __init__(self, limit: float) -> None:
        self._limit = int(limit)
        self._used = 0
        self._second = 0

    def take(self, counts: Numbers, now_ns: int) -> Numbers:
        """Admit `counts` in order while the window has capacity, and return which were admitted."""
        if now_ns // NS_PER_S != self._second:
            self._second, self._used = now_ns // NS_PER_S, 0
        is_admitted = np.zeros(len(counts), bool)
        for index, count in enumerate(counts.tolist()):
            if self._used + count <= self._limit:
                self._used += count
                is_admitted[index] = True
        return is_admitted


def _matches_latency(
    min_ms: int, max_ms: int, traces: TraceAggregates, _now_ns: int
) -> Numbers:
    duration_ns = traces.last_end_ns.astype(np.int64) - traces.first_start_ns.astype(
        np.int64
    )
    duration_ms = duration_ns // NS_PER_MS
    if max_ms:
        return (min_ms < duration_ms) & (duration_ms <= max_ms)
    is_match: Numbers = duration_ms >= min_ms
    return is_match


def _matches_span_count(
    settings: SpanCount, traces: TraceAggregates, _now_ns: int
) -> Numbers:
    is_match: Numbers = traces.span_count >= settings.min_spans
    if settings.max_spans:
        is_match &= traces.span_count <= settings.max_spans
    return is_match


def _matches_hash(
    salt: bytes, probability: float, traces: TraceAggregates, _now_ns: int
) -> Numbers:
    """Compare the FNV-1a hash of salt and trace id, as the Collector does."""
    basis = _FNV_BASIS
    for byte in salt:
        basis = (basis ^ byte) * _FNV_PRIME % _HASH_RANGE
    hashes = np.full(len(traces), basis, np.uint64)
    for column in traces.ids.T:
        hashes = (hashes ^ column) * np.uint64(_FNV_PRIME)
    threshold = min(int((_HASH_RANGE - 1) * probability), _HASH_RANGE - 1)
    return np.where(hashes <= np.uint64(threshold), min(probability, 1.0), 0.0)
