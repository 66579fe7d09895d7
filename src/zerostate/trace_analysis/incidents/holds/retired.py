"""The sentences of holds whose rules were removed. Stored holds may still refer to them."""

from typing import Final

from zerostate.trace_analysis.incidents.shared.facts import define

_TEMPLATES: Final = {
    "held_as_batch": "It ran only jobs, for less than {limit_s:length} since a pause, so a batch may have"
    " finished.",
    "held_as_short_lived": "It had been running for only {length_s:length}, so it is taken for a program that"
    " has finished.",
    "held_as_usual_pause": "{count:?It has paused {count} time{count:s} before, for up to {longest_s:length}}"
    "{count:^It is still running, and so new that its usual pauses are unknown}. A pause"
    " may last {limit_s:length}.",
    "held_as_session": "It has paused {count} times before, so its rate follows the sessions of a few users.",
    "held_by_schedule": "{days:?It was also quiet at this time {days} day{days:s} earlier}{days:^It may be used"
    " in sessions, and this may be its first night}. The pause may last"
    " {length_s:length}.",
    "held_for_day_off": "It is still running, and is used in a few sessions, of which a day may have none."
    " The pause may last {length_s:length}.",
    "held_as_sampled_job": "Its runs became rare together with all other requests, so most of their traces are"
    " probably not being sampled.",
}

REASONS: Final = {kind: define(kind, text) for kind, text in _TEMPLATES.items()}
