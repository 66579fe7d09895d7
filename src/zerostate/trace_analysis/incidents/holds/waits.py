"""The holds for requests that wait by design, although their attributes do not show it."""

from collections.abc import Iterator
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.statistics import quantile
from zerostate.trace_analysis.incidents.measure.summaries import Flag, has_flag
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define

_POLL: Final = define(
    "held_as_long_poll",
    "Requests often took up to {time_s:time} before, like long polls. It becomes an"
    " incident if they take more than {limit_s:time}, or far more of them wait.",
)
_STREAM: Final = define(
    "held_as_stream",
    "Its requests have always been long and varied, like streams. It becomes an incident"
    " if they take more than {limit_s:time}, or stay long for {length_s:length}.",
)

_PLATEAU_SHARE: Final = 0.02
"""If this share of the usual requests lasts as long as the longest, that is their timeout."""

_MAX_SHARE_RATIO: Final = 5
"""Polls wait more often when there is no news, but rare waits that become the rule are timeouts."""

_TIMEOUT_RATIO: Final = 1.5
_MAX_STREAM_S: Final = 1_800


@rule
def judge(context: HoldContext) -> Iterator[BoundedHold]:
    """Yield holds for slow requests that resemble the operation's usual long polls or streams."""
    change, usual = context.change, context.baseline
    times_s, weights = usual["time_s"], usual["weight"]
    longest_s = float(times_s.max(initial=0))
    is_queue = change.track.series.signal is Signal.QUEUE
    if is_queue or longest_s < thresholds.LONG_WAIT_S:
        return
    median_s, high_s = quantile(times_s, weights), quantile(times_s, weights, 0.9)
    is_at_top = usual["level"] >= usual["level"].max() - 1
    has_timeout = (
        weights[is_at_top].sum() >= _PLATEAU_SHARE * weights.sum()
        and usual["count"][is_at_top].sum() >= thresholds.MIN_AFFECTED
    )
    is_varied = high_s >= max(thresholds.LONG_WAIT_S, 2 * median_s)
    limit_s = _TIMEOUT_RATIO * longest_s
    if has_timeout or is_varied:
        until_s = change.start_s + thresholds.ADOPTION_S
        reason = _POLL(time_s=longest_s, limit_s=limit_s)
        hold = Hold("long_poll", reason, until_s, is_final=True)
        long_share = weights[times_s >= thresholds.LONG_WAIT_S].sum() / weights.sum()
        cells = context.observations(change.start_s, context.now_s)
        weight = _MAX_SHARE_RATIO * long_share * cells["weight"].sum()
        yield BoundedHold(hold, time_s=limit_s, weight=weight)
    # A client decides how long a stream lasts, but not how long a job does.
    is_stream = is_varied and median_s >= thresholds.LONG_WAIT_S
    limit_s = thresholds.HEAVY_TAIL_RATIO * high_s
    if is_stream and not has_flag(usual, Flag.IS_JOB).any():
        reason = _STREAM(limit_s=limit_s, length_s=_MAX_STREAM_S)
        hold = Hold("stream", reason, change.start_s + _MAX_STREAM_S)
        yield BoundedHold(hold, time_s=limit_s)
