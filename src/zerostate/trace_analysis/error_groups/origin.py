"""Location of the span in which a trace's error originated."""

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from zerostate.trace_analysis.clock_skew import (
    MIN_SKEW_NS,
    TimedSpan,
    clock_offsets,
    parents_first,
)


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


class _Evidence(NamedTuple):
    """What a span and its descendants contain, in order of precedence."""

    has_failure: bool
    has_exception: bool
    leaves_service: bool


def error_origin(spans: Sequence[SpanOutcome]) -> int | None:
    """Return the index of the span that caused the trace's error, or None without errors.

    The search descends from the outermost failed span, through any spans that are not
    marked as failed. Among siblings it prefers exceptions, then outgoing calls, then the
    last to end, because earlier failures may have been retried. If a child has its
    parent's error type, those with another type, such as failed recoveries, are skipped.
    In the service where it ends, the deepest span with an exception wins. An exception in
    a calling service never does, since callers commonly turn an error response into one.
    """
    timed = [span.timed for span in spans]
    parents = parents_first(timed)
    offsets = clock_offsets(timed, parents)
    starts = {index: timed[index].start_ns + offsets[index] for index in parents}
    affected = _affected(spans, parents, starts)
    causes: defaultdict[int | None, list[int]] = defaultdict(list)
    evidence: dict[int, _Evidence] = {}
    for index, ancestor in reversed(affected.items()):
        span = spans[index]
        is_remote = ancestor is not None and spans[ancestor].service != span.service
        own = span.is_failed, span.has_exception, span.is_client or is_remote
        below = (evidence[cause] for cause in causes[index])
        evidence[index] = _Evidence(*map(any, zip(own, *below, strict=True)))
        causes[ancestor].append(index)

    def rank(index: int) -> tuple[bool, _Evidence, int]:
        end_ns = starts[index] + timed[index].duration_ns
        return timed[index].is_root, evidence[index], end_ns

    origin = None
    candidates = [index for index in causes[None] if evidence[index].has_failure]
    while candidates:
        index = max(candidates, key=rank)
        span = spans[index]
        if (
            origin is None
            or span.service != spans[origin].service
            or not spans[origin].has_exception
            # Below an exception, one without any failed span was probably handled.
            or (span.has_exception and evidence[index].has_failure)
        ):
            origin = index
        candidates = causes[index]
        if span.error_type in {spans[cause].error_type for cause in candidates} - {""}:
            propagated = (span.error_type, "")
            candidates = [c for c in candidates if spans[c].error_type in propagated]
    return origin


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
