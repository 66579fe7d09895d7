"""The alert state machine, as pure functions."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final

from zerostate.units import NS_PER_S

RESOLVED_RETENTION_NS: Final = 24 * 3600 * NS_PER_S
"""How long a resolved alert remains listed."""

_MAX_COUNTED_INTERVALS: Final = 2
"""Maximum number of intervals that one evaluation adds to an alert's pending time.

This tolerates one missed evaluation, but does not count time during which the stack was
down or the machine was suspended.
"""


class State(StrEnum):
    INACTIVE = "inactive"
    """The condition is false. Only rules are reported in this state, never alerts."""

    PENDING = "pending"
    """The condition is true, but the ``for`` duration has not elapsed."""

    FIRING = "firing"
    RESOLVED = "resolved"


@dataclass(frozen=True, slots=True, kw_only=True)
class Alert:
    """A series for which a rule's condition is, or recently was, true.

    Attributes:
        state: The current state, never `State.INACTIVE`.
        since_ns: When the alert entered this state.
        seen_ns: The last evaluation in which the condition was true.
        held_ns: How long the condition has been true.
        value: That of the last evaluation in which the alert was active. None if it had no
            value then, like a ratio without spans.
        labels: The labels that identify the alert.
        annotations: Annotations, rendered with the value at which it started firing.
        fired_ns: When it started firing, or 0 if it has not fired.
        reported: For an incident, the facts that its notifications have stated.
    """

    state: State
    since_ns: int
    seen_ns: int
    held_ns: int = 0
    value: float | None
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    fired_ns: int = 0
    reported: Mapping[str, str] = field(default_factory=dict)

    @property
    def is_active(self) -> bool:
        return self.state in (State.PENDING, State.FIRING)


def on_condition_true(
    before: Alert | None, now: Alert, *, hold_ns: int, interval_ns: int
) -> Alert:
    """Return the alert after an evaluation in which its condition was true.

    `now` is a new pending alert with the current value and labels.
    """
    if before is not None and before.state is State.FIRING:
        return replace(before, seen_ns=now.seen_ns, value=now.value)
    if before is not None and before.state is State.PENDING:
        elapsed_ns = min(
            now.seen_ns - before.seen_ns, _MAX_COUNTED_INTERVALS * interval_ns
        )
        held_ns = before.held_ns + max(0, elapsed_ns)
        now = replace(now, since_ns=before.since_ns, held_ns=held_ns)
    if now.held_ns < hold_ns:
        return now
    return replace(now, state=State.FIRING, since_ns=now.seen_ns, fired_ns=now.seen_ns)


def on_condition_false(before: Alert, now_ns: int) -> Alert | None:
    """Return the alert after an evaluation with a false condition, or None to drop it."""
    if before.state is State.FIRING:
        return replace(before, state=State.RESOLVED, since_ns=now_ns)
    is_shown = before.state is State.RESOLVED and (
        now_ns - before.since_ns < RESOLVED_RETENTION_NS
    )
    return before if is_shown else None
