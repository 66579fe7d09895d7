"""Location of the span in which a trace's error originated."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, final

from zerostate.trace_analysis.reading.timed_spans import TimedSpan, parents_first
from zerostate.trace_analysis.timing.clock_skew import MIN_SKEW_NS, clock_offsets


class Step(NamedTuple):
    """What the attempts of a call have in common."""

    dependency: str
    template: str


@dataclass(frozen=True, slots=True)
class SpanOutcome:
    """The timing of a span and the evidence that it failed."""

    timed: TimedSpan
    service: Hashable
    is_client: bool = False
    is_failed: bool = False
    has_exception: bool = False
    """Whether an event or a log record reports an exception in the span."""
    error_type: str = ""
    """The ``error.type``, if it identifies an error well enough to follow its propagation."""
    is_entry: bool = False
    """Whether it is a server or consumer span."""
    step: Step | None = None
    """None unless the span is a call whose attributes are known."""
    is_rejected: bool = False
    fails_request: bool = False
    """Whether it fails a request whose own span has succeeded, as a resolver does."""
    message: str = ""
    """The message of its exception or status, or else its status code."""

    def quotes(self, other: "SpanOutcome") -> bool:
        """Return whether this span's exception repeats the error of another span."""
        return (
            self.has_exception and bool(other.message) and other.message in self.message
        )


class _Evidence(NamedTuple):
    """What a span and its descendants contain, in order of precedence."""

    has_failure: bool
    has_exception: bool
    leaves_service: bool


def error_origin(spans: Sequence[SpanOutcome]) -> int | None:
    """Return the index of the span that caused the trace's error, or None without errors.

    The search descends from the outermost failed span, through any spans that are not
    marked as failed. Among siblings it prefers exceptions, then outgoing calls, then the
    last to end, because it ended the request. If a child has its
    parent's error type, those with another type, such as failed recoveries, are skipped.
    In the service where it ends, the deepest span with an exception wins. An exception in
    a calling service never does, since callers commonly turn an error response into one.

    Calls with a `step` have the precedence of `incidents.measure.forest`: the origin is the
    first one from which the request did not recover, even below an exception.
    """
    timed = [span.timed for span in spans]
    parents = parents_first(timed)
    offsets = clock_offsets(timed, parents)
    starts = {index: timed[index].start_ns + offsets[index] for index in parents}
    affected = _affected(spans, parents, starts)
    calls = _Calls(spans, parents, starts, affected)
    affected = {
        index: None if calls.is_repaired(index) else ancestor
        for index, ancestor in affected.items()
    }
    causes: defaultdict[int | None, list[int]] = defaultdict(list)
    evidence: dict[int, _Evidence] = {}
    for index, ancestor in reversed(affected.items()):
        span = spans[index]
        is_remote = ancestor is not None and spans[ancestor].service != span.service
        own = span.is_failed, span.has_exception, span.is_client or is_remote
        below = (evidence[cause] for cause in causes[index])
        evidence[index] = _Evidence(*map(any, zip(own, *below, strict=True)))
        causes[ancestor].append(index)

    def rank(index: int) -> tuple[bool, bool, _Evidence, int]:
        end_ns = starts[index] + timed[index].duration_ns
        return (
            timed[index].is_root or spans[index].fails_request,
            not calls.is_repaired(index),
            evidence[index],
            end_ns,
        )

    origin = None
    candidates = [index for index in causes[None] if evidence[index].has_failure]
    while candidates:
        last = max(candidates, key=rank)
        index = calls.first_failure(last)
        span = spans[index]
        if (
            origin is None
            or span.service != spans[origin].service
            or not spans[origin].has_exception
            # Below an exception, one without any failed span was probably handled.
            or any(
                spans[at].has_exception and evidence[at].has_failure
                for at in (index, last)
            )
            or calls.explains(last, origin)
        ):
            origin = index
        candidates = causes[index]
        if span.error_type in {spans[cause].error_type for cause in candidates} - {""}:
            propagated = (span.error_type, "")
            candidates = [c for c in candidates if spans[c].error_type in propagated]
    return origin


@final
class _Calls:
    """The calls of each request, and the failures among them from which it recovered."""

    def __init__(
        self,
        spans: Sequence[SpanOutcome],
        parents: Mapping[int, int | None],
        starts: Mapping[int, int],
        affected: Mapping[int, int | None],
    ) -> None:
        self._spans = spans
        self._starts = starts
        self._affected = affected
        self._owners = _owners(spans, parents)
        self._failures: defaultdict[int, list[int]] = defaultdict(list)
        self._success_starts: defaultdict[int, list[int]] = defaultdict(list)
        self._last_attempts: dict[tuple[int, Step | None], int] = {}
        for index in sorted(self._owners, key=starts.__getitem__):
            span = spans[index]
            owner = self._owners[index]
            if span.step:
                self._last_attempts[owner, span.step] = index
            if span.step and span.is_failed:
                self._failures[owner].append(index)
            elif span.is_client and not span.is_failed:
                self._success_starts[owner].append(starts[index])

    def is_repaired(self, call: int) -> bool:
        """Return whether a retry succeeded before the failure could affect an ancestor."""
        retry = self._successful_retry(call)
        if retry is None or self._is_quoted(call):
            return False
        ancestor = self._affected[call]
        return ancestor is None or self._starts[retry] < self._end_ns(ancestor)

    def first_failure(self, last: int) -> int:
        """Return the failed call that led to the failure `last`, or else `last` itself."""
        if last not in self._owners or not self._spans[last].step:
            return last
        failures = [
            call
            for call in self._failures[self._owners[last]]
            if self._successful_retry(call) is None
        ]
        if last not in failures:
            return last
        first = next(call for call in failures if self._leads_to(call, last))
        # A dependency's first failure causes its later ones, as in an aborted transaction.
        dependency = self._dependency(first)
        return next(call for call in failures if self._dependency(call) == dependency)

    def explains(self, call: int, ancestor: int) -> bool:
        """Return whether a failed call is the reason for the exception of an ancestor."""
        span = self._spans[call]
        # The caller is at fault for a rejection, so its exception is more informative.
        if not (span.step and span.is_failed) or span.is_rejected:
            return False
        return self._spans[ancestor].quotes(span) or not self._continues(
            call, self._end_ns(ancestor)
        )

    def _leads_to(self, call: int, last: int) -> bool:
        if call == last:
            return True
        return (
            self._affected[call] == self._affected[last]
            and not self._spans[call].is_rejected
            and not self._is_quoted(last)
            and not self._continues(call, self._starts[last])
        )

    def _successful_retry(self, call: int) -> int | None:
        step = self._spans[call].step
        if step is None or call not in self._owners:
            return None
        last = self._last_attempts[self._owners[call], step]
        is_later = self._starts[last] >= self._end_ns(call)
        return last if is_later and not self._spans[last].is_failed else None

    def _continues(self, call: int, until_ns: int) -> bool:
        """Return whether the request started a successful call between a call and a time."""
        starts = self._success_starts[self._owners[call]]
        return bisect_left(starts, self._end_ns(call)) < bisect_left(starts, until_ns)

    def _is_quoted(self, call: int) -> bool:
        """Return whether the nearest failed ancestor reports the error of a call."""
        if (ancestor := self._affected[call]) is None:
            return False
        inner = self._spans[call]
        outer = self._spans[ancestor]
        has_same_type = bool(inner.error_type) and inner.error_type == outer.error_type
        return has_same_type or outer.quotes(inner)

    def _dependency(self, call: int) -> str | None:
        step = self._spans[call].step
        return step.dependency if step else None

    def _end_ns(self, index: int) -> int:
        return self._starts[index] + self._spans[index].timed.duration_ns


def _owners(
    spans: Sequence[SpanOutcome], parents: Mapping[int, int | None]
) -> dict[int, int]:
    """Map each span that has a parent to the nearest request or call above it."""
    owners: dict[int, int] = {}
    for index, parent in parents.items():
        if parent is None:
            continue
        span = spans[parent]
        owner = owners.get(parent, parent)
        is_boundary = span.is_entry or span.is_client or span.step is not None
        is_foreign = span.service != spans[owner].service
        owners[index] = parent if is_boundary or is_foreign else owner
    return owners


def _affected(
    spans: Sequence[SpanOutcome],
    parents: Mapping[int, int | None],
    starts: Mapping[int, int],
) -> dict[int, int | None]:
    """Map each span with a failure or exception to the ancestor it may have caused to fail.

    The result is in topological order.
    """
    affected: dict[int, int | None] = {}
    nearest: dict[int | None, int | None] = {None: None}
    for index, parent in parents.items():
        ancestor = nearest[index] = nearest[parent]
        if not (spans[index].is_failed or spans[index].has_exception):
            continue
        if ancestor is not None:
            end_ns = starts[ancestor] + spans[ancestor].timed.duration_ns
            if starts[index] > end_ns + MIN_SKEW_NS:
                ancestor = None
        affected[index] = ancestor
        nearest[index] = index
    return affected
