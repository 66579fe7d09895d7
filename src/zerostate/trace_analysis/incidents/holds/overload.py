"""The hold for changes that the stack may have caused itself, by rejecting exports."""

from collections.abc import Iterable
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Change, Hold
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.facts import define

RULE: Final = "overload"

_REASON: Final = define(
    "held_during_overload",
    "The stack was overloaded, so spans may be late or missing. It becomes an incident if"
    " requests fail or slow down, or if it lasts.",
)

_LEAD_S: Final = 30
"""The age of the spans in the first rejected export."""

_RETRY_S: Final = 120
"""How long senders take to deliver their queues after the last rejection."""

_MAX_SILENCE_S: Final = 120
"""Some exports of a running service are accepted within this time."""


_MAX_HELD_S: Final = 1_800
"""A lasting overload must not hide a fault for ever."""


def judge(change: Change, periods_s: Iterable[tuple[float, float]]) -> Hold | None:
    """Return a hold if an anomaly began while the stack was rejecting exports, in `periods_s`.

    Missing spans resemble missing requests, and make a call seem responsible for the errors and
    the time of its callee. The caller's own requests are still judged, and reveal a real fault.
    """
    track = change.track
    is_silent = track.effect is Effect.SILENT
    is_call = track.series.signal in (Signal.CALL, Signal.TRANSIT)
    # A database, which is named by a URL, has no spans to lose.
    if not (is_silent or (is_call and "://" not in track.series.server)):
        return None
    for first_s, last_s in periods_s:
        is_found_later = change.alarm_s + change.step_s >= first_s
        if is_found_later and first_s - _LEAD_S <= change.start_s <= last_s:
            max_s = _MAX_SILENCE_S if is_silent and not track.symptom else _MAX_HELD_S
            until_s = min(last_s + _RETRY_S, change.start_s + max_s)
            return Hold(RULE, _REASON(), until_s)
    return None
