"""Estimation of the clock skew between the hosts of a trace.

The estimate assumes symmetric network latency and is at most twice the proven skew. It
applies to all spans of the host in that trace; if no single offset fits, none is
applied.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.tables.conventions import MIN_WAIT_NS
from zerostate.trace_analysis.reading.timed_spans import TimedSpan

MIN_SKEW_NS: Final = 2_000_000
"""Smaller inconsistencies are rounding: JavaScript SDKs truncate start times to 1 ms."""

_MIN_SKEW_RATIO: Final = 0.01
"""Inconsistencies below this fraction of the parent's duration are invisible in a timeline."""

_HOST_KEYS: Final = ("host.id", "host.ip", "host.name")
"""Resource attributes that identify a span's host, in order of preference."""


def host_of(resource: Mapping[str, object]) -> str | None:
    """Return the host identifier from resource attributes, or None."""
    for key in _HOST_KEYS:
        value = resource.get(key)
        first = value[0] if isinstance(value, (tuple, list)) and value else value
        if isinstance(first, str) and first:
            return first
    return None


def clock_offsets(
    spans: Sequence[TimedSpan], parents: Mapping[int, int | None]
) -> dict[int, int]:
    """Return the offset that aligns each span with the clock of the root span.

    All spans of a clock get the same offset. It is 0 unless the timestamps violate
    causality (see `_bounds`) and a single offset resolves every violation. A span that
    merely ends after its parent is no evidence: it may be asynchronous.

    Args:
        spans: The spans of one trace.
        parents: The result of `parents_first`.
    """
    bounds: defaultdict[Hashable, list[tuple[Hashable, _Bound]]] = defaultdict(list)
    tightest: dict[tuple[Hashable, Hashable, int], _Bound] = {}
    clocks = [span.clock for span in spans]
    for index, parent_index in parents.items():
        if parent_index is None or clocks[index] == clocks[parent_index]:
            continue
        child, parent = spans[index], spans[parent_index]
        for bound in _bounds(child, parent):
            # Most bounds of a large trace are redundant, and would take 400 bytes each.
            key = child.clock, parent.clock, bound.sign
            if key in tightest and tightest[key].implies(bound):
                continue
            if key not in tightest or bound.is_tighter_than(tightest[key]):
                tightest[key] = bound
            bounds[child.clock].append((parent.clock, bound))
            bounds[parent.clock].append((child.clock, bound.inverted()))
    if not any(
        bound.is_violated_by(0) for each in bounds.values() for _, bound in each
    ):
        return dict.fromkeys(parents, 0)
    offsets: dict[Hashable, int] = {}
    # A real root is a better reference than an orphan.
    for index in sorted(parents, key=lambda index: not spans[index].is_root):
        queue = [clocks[index]]
        for clock in queue:
            if clock not in offsets:
                offsets[clock] = _offset_ns(
                    [
                        bound.shifted(offsets[other])
                        for other, bound in bounds[clock]
                        if other in offsets
                    ]
                )
                queue += (other for other, _ in bounds[clock])
    return {index: offsets[clocks[index]] for index in parents}


class _Bound(NamedTuple):
    """A limit on the offset of one clock relative to another."""

    sign: int
    """1 for a lower bound, -1 for an upper bound."""
    limit_ns: int
    estimate_ns: int
    tolerance_ns: int

    def inverted(self) -> "_Bound":
        return _Bound(-self.sign, -self.limit_ns, -self.estimate_ns, self.tolerance_ns)

    def shifted(self, by_ns: int) -> "_Bound":
        return self._replace(
            limit_ns=self.limit_ns + by_ns, estimate_ns=self.estimate_ns + by_ns
        )

    def is_tighter_than(self, other: "_Bound") -> bool:
        return self.sign * (self.limit_ns - other.limit_ns) > 0

    def implies(self, other: "_Bound") -> bool:
        """Return whether this bound is at least as tight, with and without tolerances."""
        margin_ns = self.sign * (self.limit_ns - other.limit_ns)
        return margin_ns >= max(0, self.tolerance_ns - other.tolerance_ns)

    def is_violated_by(self, offset_ns: int) -> bool:
        return self.sign * (self.limit_ns - offset_ns) > self.tolerance_ns


def _bounds(child: TimedSpan, parent: TimedSpan) -> Iterator[_Bound]:
    """Yield the bounds that causality puts on the child's offset relative to the parent's."""
    early_ns = parent.start_ns - child.start_ns
    tolerance_ns = max(MIN_SKEW_NS, int(parent.duration_ns * _MIN_SKEW_RATIO))
    if child.is_consumer:
        # A consumer may start polling before the message is sent, but cannot finish.
        yield _Bound(1, early_ns - child.duration_ns, early_ns, tolerance_ns)
        return
    # Assume that network latency is symmetric.
    centred_ns = early_ns + max(0, parent.duration_ns - child.duration_ns) // 2
    yield _Bound(1, early_ns, centred_ns, tolerance_ns)
    if not parent.duration_ns:
        return  # It may be unfinished.
    # A call that waited for more than its server may have been cancelled without an error status.
    if parent.has_response and parent.duration_ns - child.duration_ns < MIN_WAIT_NS:
        yield _Bound(-1, early_ns + parent.duration_ns, centred_ns, tolerance_ns)


def _offset_ns(bounds: Sequence[_Bound]) -> int:
    violated = [bound for bound in bounds if bound.is_violated_by(0)]
    if not violated:
        return 0
    sign, proven_ns, estimate_ns, _ = max(violated, key=lambda b: abs(b.limit_ns))
    opposite = [bound for bound in bounds if bound.sign != sign]
    if any(bound.is_violated_by(proven_ns) for bound in opposite):
        return 0
    # Centring a short span in a long parent would turn a small skew into a large one.
    limits = (estimate_ns, 2 * proven_ns, *(bound.limit_ns for bound in opposite))
    return sign * max(abs(proven_ns), min(sign * limit for limit in limits))
