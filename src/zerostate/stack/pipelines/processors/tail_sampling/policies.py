"""Policies: which of some traces to keep, decided for all of them at once."""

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
    SpanTest,
    span_test,
)
from zerostate.units import NS_PER_MS, NS_PER_S

_DEFAULT_SALT: Final = b"default-hash-seed"
"""The Collector's, so that both keep the same traces."""

_FNV_BASIS: Final = 0xCBF29CE484222325
_FNV_PRIME: Final = 0x100000001B3
_HASHES: Final = 2**64

_ALL_PERCENT: Final = 100


@dataclass(frozen=True, slots=True, eq=False)
class Traces:
    """What policies know of some traces, a row each.

    Attributes:
        ids: Their ids, a byte a column.
        first_start_ns: When the first span started.
        last_end_ns: When the last one ended.
        span_count: How many spans there are.
        size_bytes: Their length in OTLP.
        is_met: Whether one of the spans meets each of `Policies.tests`, a column each.
    """

    ids: Numbers
    first_start_ns: Numbers
    last_end_ns: Numbers
    span_count: Numbers
    size_bytes: Numbers
    is_met: Numbers

    def __len__(self) -> int:
        return len(self.ids)

    def __getitem__(self, rows: Numbers) -> "Traces":
        return Traces(
            self.ids[rows],
            self.first_start_ns[rows],
            self.last_end_ns[rows],
            self.span_count[rows],
            self.size_bytes[rows],
            self.is_met[rows],
        )


_Rule: TypeAlias = Callable[[Traces, int], Numbers]
"""Tells for each trace whether it is sampled, at a time in nanoseconds."""


@final
class Policies:
    """Decides about traces as the Collector does.

    A trace is kept if one policy samples it and no ``drop`` policy does.

    Attributes:
        tests: What must be known of each span.
    """

    def __init__(
        self, policies: Sequence[Policy], *, stops_at_first: bool = False
    ) -> None:
        """Prepare `policies`; with `stops_at_first`, none is asked after one has sampled."""
        self.tests: Final[list[SpanTest]] = []
        self._stops_at_first = stops_at_first
        self._drops: list[_Rule] = []
        self._samples: list[_Rule] = []
        for one in policies:
            kind = self._drops if one.type == "drop" else self._samples
            kind.append(self._rule(one))

    def decide(self, traces: Traces, now_ns: int) -> Numbers:
        """Return for each trace whether it is kept."""
        is_dropped = np.zeros(len(traces), bool)
        for rule in self._drops:
            is_dropped |= rule(traces, now_ns)
        is_kept = np.zeros(len(traces), bool)
        for rule in self._samples:
            asked = (
                ~(is_dropped | is_kept) if self._stops_at_first else ~is_dropped
            ).nonzero()[0]
            is_kept[asked] |= rule(traces[asked], now_ns)
        return is_kept

    def _rule(self, policy: Policy) -> _Rule:
        match policy.type:
            case "drop":
                return self._all_of(policy.drop.drop_sub_policy)
            case "not" if policy.not_:
                inner = self._simple(policy.not_.not_sub_policy)
                return lambda traces, now_ns: ~inner(traces, now_ns)
            case "composite":
                return self._composite(policy.composite)
        return self._sub_rule(policy)

    def _sub_rule(self, policy: CompositeSubPolicy) -> _Rule:
        if policy.type == "and":
            return self._all_of(policy.and_.and_sub_policy)
        return self._simple(policy)

    def _all_of(self, policies: Sequence[SimplePolicy]) -> _Rule:
        rules = [self._simple(one) for one in policies]

        def rule(traces: Traces, now_ns: int) -> Numbers:
            rows = np.arange(len(traces))
            for one in rules:
                # A limit is only used up by what gets so far.
                rows = rows[one(traces[rows], now_ns)]
            return _at(rows, len(traces))

        return rule

    def _composite(self, settings: Composite) -> _Rule:
        total = settings.max_total_spans_per_second
        by_name = {one.name: one for one in settings.composite_sub_policy}
        # As in the Collector, a policy that the order omits is still evaluated.
        order = dict.fromkeys((*settings.policy_order, *by_name))
        percents = {one.policy: one.percent for one in settings.rate_allocation}
        rules = []
        for name in order:
            equal = total / len(by_name)
            percent = percents.get(name, 0)
            rate = total * percent / _ALL_PERCENT if percent > 0 else equal
            rules.append(
                (self._sub_rule(by_name[name]), _SecondLimit(min(rate, total)))
            )

        def rule(traces: Traces, now_ns: int) -> Numbers:
            is_kept = np.zeros(len(traces), bool)
            rows = np.arange(len(traces))
            for one, limit in rules:
                is_sampled = one(traces[rows], now_ns)
                mine = rows[is_sampled]
                is_kept[mine] = limit.take(traces.span_count[mine], now_ns)
                # The first that samples a trace has the last word on it.
                rows = rows[~is_sampled]
            return is_kept

        return rule

    def _simple(self, policy: SimplePolicy) -> _Rule:
        if test := span_test(policy):
            place = len(self.tests)
            self.tests.append(test)
            settings = getattr(policy, policy.type, None)
            is_wanted = not getattr(settings, "invert_match", False)
            return lambda traces, _: traces.is_met[:, place] == is_wanted
        return _trace_rule(policy)


def _trace_rule(policy: SimplePolicy) -> _Rule:
    """Return a rule that needs to know nothing of single spans."""
    rule: _Rule = lambda traces, _: np.ones(len(traces), bool)  # noqa: E731  # always_sample
    match policy.type:
        case "latency":
            latency = policy.latency
            rule = partial(_lasts, latency.threshold_ms, latency.upper_threshold_ms)
        case "probabilistic":
            salt = policy.probabilistic.hash_salt.encode() or _DEFAULT_SALT
            share = policy.probabilistic.sampling_percentage / _ALL_PERCENT
            rule = partial(_is_in_share, salt, share)
        case "span_count":
            rule = partial(_has_count, policy.span_count)
        case "rate_limiting":
            limit = policy.rate_limiting
            rule = _Bucket(limit.spans_per_second, limit.burst_capacity).take_spans
        case "bytes_limiting":
            size = policy.bytes_limiting
            rule = _Bucket(size.bytes_per_second, size.burst_capacity).take_bytes
    return rule


@final
class _Bucket:
    """So much a second, and twice as much at once unless another burst is given."""

    def __init__(self, per_second: int, burst: int) -> None:
        self._per_second = per_second
        self._burst = burst or 2 * per_second
        self._left = float(self._burst)
        self._at_ns = 0

    def take_spans(self, traces: Traces, now_ns: int) -> Numbers:
        """Return which traces, in order, there is still room for, by their spans."""
        return self._take(traces.span_count, now_ns)

    def take_bytes(self, traces: Traces, now_ns: int) -> Numbers:
        """Return the same by their size."""
        return self._take(traces.size_bytes, now_ns)

    def _take(self, amounts: Numbers, now_ns: int) -> Numbers:
        new = self._per_second * (now_ns - self._at_ns) / NS_PER_S
        self._left, self._at_ns = min(self._burst, self._left + new), now_ns
        is_taken = np.zeros(len(amounts), bool)
        for place, amount in enumerate(amounts.tolist()):
            if amount <= self._left:
                self._left -= amount
                is_taken[place] = True
        return is_taken


@final
class _SecondLimit:
    """So many spans in each second of the clock."""

    def __init__(self, most: float) -> None:
        self._most = int(most)
        self._used = 0
        self._second = 0

    def take(self, counts: Numbers, now_ns: int) -> Numbers:
        """Return which of `counts`, in order, can still be taken, and take them."""
        if now_ns // NS_PER_S != self._second:
            self._second, self._used = now_ns // NS_PER_S, 0
        is_taken = np.zeros(len(counts), bool)
        for place, count in enumerate(counts.tolist()):
            if self._used + count <= self._most:
                self._used += count
                is_taken[place] = True
        return is_taken


def _lasts(least_ms: int, most_ms: int, traces: Traces, _now_ns: int) -> Numbers:
    took_ns = traces.last_end_ns.astype(np.int64) - traces.first_start_ns.astype(
        np.int64
    )
    took_ms = took_ns // NS_PER_MS
    if most_ms:
        return (least_ms < took_ms) & (took_ms <= most_ms)
    found: Numbers = took_ms >= least_ms
    return found


def _has_count(settings: SpanCount, traces: Traces, _now_ns: int) -> Numbers:
    found: Numbers = traces.span_count >= settings.min_spans
    if settings.max_spans:
        found &= traces.span_count <= settings.max_spans
    return found


def _is_in_share(salt: bytes, share: float, traces: Traces, _now_ns: int) -> Numbers:
    """Compare the FNV-1a hash of salt and trace id, as the Collector does."""
    basis = _FNV_BASIS
    for byte in salt:
        basis = (basis ^ byte) * _FNV_PRIME % _HASHES
    hashes = np.full(len(traces), basis, np.uint64)
    for column in traces.ids.T:
        hashes = (hashes ^ column) * np.uint64(_FNV_PRIME)
    most = min(int((_HASHES - 1) * share), _HASHES - 1)
    found: Numbers = hashes <= np.uint64(most)
    return found


def _at(rows: Numbers, count: int) -> Numbers:
    found = np.zeros(count, bool)
    found[rows] = True
    return found
