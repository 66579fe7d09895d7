"""The line of code whose time per request grew, according to stack samples."""

from collections.abc import Iterator, Sequence
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.spans import Array
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.reasons.case import Case, SpanDetail, literal
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import fact, shorten
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    MIN_AFFECTED,
)
from zerostate.trace_analysis.profiles import (
    PROFILE_EVENT,
    UNSAMPLED_S,
    Profile,
    decode_profile,
    grown_line,
)

_MAX_SOURCE_CHARS: Final = 60


@rule
def slower_line(case: Case) -> Iterator[Reason]:
    main = case.main
    if case.suspect.mechanism is Mechanism.STALLED_CALLER:
        return  # If everything is slower, the line that always took longest grows most.
    if main.effect is not Effect.SLOW or main.series.signal not in (
        Signal.OWN,
        Signal.REQUEST,
    ):
        return
    now, before = (
        _profiles(case, rows[rows["series"] == main.code])
        for rows in (case.sample.affected, case.sample.healthy)
    )
    line = grown_line(now, before)
    if line is None or sum(each is not None for each in now) < MIN_AFFECTED:
        return
    # An unchanged line seems to grow if it used to run before sampling began.
    unsampled_s = min(median(main.baseline["time_s"]), UNSAMPLED_S)
    least_s = max(CERTAIN_SHARE * main.added_s, unsampled_s)
    # A line that grew by more than all of the service's own work waits for a call.
    most_s = float(main.rows["time_s"].max())
    if least_s < line.now_s - line.before_s <= most_s:
        frame = line.frame
        source = shorten(frame.source, _MAX_SOURCE_CHARS)
        yield Reason(
            "line",
            fact("line", location=frame.location, source=source),
            fact("line_time", time_s=line.now_s, usual_s=line.before_s),
            case.query(f"event:name = {literal(PROFILE_EVENT)}"),
        )


def _profiles(case: Case, rows: Array) -> list[Profile | None]:
    return [
        _profile(spans, request)
        for request, spans in zip(
            rows["request"].tolist(), case.spans_of(rows), strict=True
        )
        if spans
    ]


def _profile(spans: Sequence[SpanDetail], request: int) -> Profile | None:
    """Return the call stack samples of a request's span, which include those of its descendants."""
    events = (event for span in spans if span.key == request for event in span.events)
    profiles = (values for name, values in events if name == PROFILE_EVENT)
    return decode_profile(next(profiles, {}))
