"""The line of code whose time per request grew, according to stack samples."""

from collections.abc import Sequence
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    SpanDetail,
    literal,
)
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact, shorten
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    MIN_AFFECTED,
)
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.timing.profiles import (
    PROFILE_EVENT,
    UNSAMPLED_S,
    Profile,
    decode_profile,
    grown_line,
)

_MAX_SOURCE_CHARS: Final = 60


@rule
def slower_line(context: ReasonContext) -> Reasons:
    main = context.main
    if context.suspect.mechanism in (Mechanism.STALLED_CALLER, Mechanism.MORE_LOAD):
        # The line that always took longest then grows most.
        return unmet("everything in the service is slower")
    if main.effect is not Effect.SLOW or main.series.signal not in (
        Signal.OWN,
        Signal.REQUEST,
    ):
        return unmet("the fault is no slowdown of a service's own code")
    now, before = (
        _profiles(context, rows[rows["series"] == main.code])
        for rows in (context.sample.affected, context.sample.healthy)
    )
    line = grown_line(now, before)
    sampled = sum(each is not None for each in now)
    if line is None or sampled < MIN_AFFECTED:
        return unmet("too few stack samples show a slower line", profiles=sampled)
    # An unchanged line seems to grow if it used to run before sampling began.
    unsampled_s = min(median(main.baseline["time_s"]), UNSAMPLED_S)
    least_s = max(CERTAIN_SHARE * main.added_s, unsampled_s)
    # A line that grew by more than all of the service's own work waits for a call.
    most_s = float(main.rows["time_s"].max())
    added_s = line.now_s - line.before_s
    if not least_s < added_s <= most_s:
        return unmet(
            "the growth of the line does not match the delay",
            added_s=added_s,
            least_s=least_s,
            most_s=most_s,
        )
    frame = line.frame
    source = shorten(frame.source, _MAX_SOURCE_CHARS)
    yield Reason(
        "line",
        fact("line", location=frame.location, source=source),
        fact("line_time", time_s=line.now_s, usual_s=line.before_s),
        context.query(f"event:name = {literal(PROFILE_EVENT)}"),
    )
    return None


def _profiles(context: ReasonContext, rows: Array) -> list[Profile | None]:
    return [
        _profile(spans, request)
        for request, spans in zip(
            rows["request"].tolist(), context.spans_of(rows), strict=True
        )
        if spans
    ]


def _profile(spans: Sequence[SpanDetail], request: int) -> Profile | None:
    """Return the call stack samples of a request's span, which include those of its descendants."""
    events = (event for span in spans if span.key == request for event in span.events)
    profiles = (values for name, values in events if name == PROFILE_EVENT)
    return decode_profile(next(profiles, {}))
