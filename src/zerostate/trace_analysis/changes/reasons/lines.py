"""The line of code whose time per request grew, according to stack samples."""

from collections.abc import Iterator, Sequence
from typing import Final

from zerostate.trace_analysis.changes.charges import Signal
from zerostate.trace_analysis.changes.reasons.case import Case, SpanDetail, literal
from zerostate.trace_analysis.changes.records import Reason
from zerostate.trace_analysis.changes.sentences import seconds, shorten
from zerostate.trace_analysis.changes.spans import Array
from zerostate.trace_analysis.changes.thresholds import CERTAIN_SHARE, MIN_AFFECTED
from zerostate.trace_analysis.changes.tracks import Effect
from zerostate.trace_analysis.profiles import (
    PROFILE_EVENT,
    Profile,
    decode_profile,
    grown_line,
)

_MAX_SOURCE_CHARS: Final = 60


def slower_line(case: Case) -> Iterator[Reason]:
    main = case.main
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
    if (
        line
        and sum(each is not None for each in now) >= MIN_AFFECTED
        and line.now_s - line.before_s >= CERTAIN_SHARE * main.added_s
    ):
        frame = line.frame
        source = f": {shorten(frame.source, _MAX_SOURCE_CHARS)}" if frame.source else ""
        yield Reason(
            "line",
            f"The added time is spent at {shorten(frame.location)}{source}",
            f"about {seconds(line.now_s)} per request instead of {seconds(line.before_s)}",
            case.query(f"event:name = {literal(PROFILE_EVENT)}"),
        )


def _profiles(case: Case, rows: Array) -> list[Profile | None]:
    return [
        Profile.merge(
            decode_profile(attributes)
            for span in _inside(spans, request)
            for name, attributes in span.events
            if name == PROFILE_EVENT
        )
        for request, spans in zip(
            rows["request"].tolist(), case.spans_of(rows), strict=True
        )
        if spans
    ]


def _inside(spans: Sequence[SpanDetail], request: int) -> list[SpanDetail]:
    """Return the spans of a request in its own process, given those of its trace by start."""
    found = {each.key: each for each in spans if each.key == request}
    for span in spans:
        if span.parent in found and span.origin == found[span.parent].origin:
            found[span.key] = span
    return list(found.values())
