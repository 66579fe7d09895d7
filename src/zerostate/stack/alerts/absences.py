"""The notifications that stay queued for a destination that may return to the configuration."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from zerostate.stack.alerts.destinations import environment_of
from zerostate.stack.alerts.notifications import Notification
from zerostate.units import NS_PER_S

MAX_WAIT_NS: Final = 7 * 86_400 * NS_PER_S
"""How long a resolution waits for a destination. This outlasts a long weekend."""


class Absence(NamedTuple):
    """A destination that was removed without a successor."""

    role: str
    since_ns: int

    @property
    def environment(self) -> str:
        return self.role.partition(" ")[2]

    def has_expired(self, now_ns: int) -> bool:
        return now_ns - self.since_ns > MAX_WAIT_NS

    def needed(self, missed: Mapping[int, Notification]) -> set[int]:
        """Return the numbers of the missed notifications that bring it up to date.

        An alert that both fired and resolved during the absence is omitted.
        """
        numbers: set[int] = set()
        unannounced: dict[str, list[int]] = {}
        for number, each in missed.items():
            environment = environment_of(each.labels) or self.environment
            if each.is_transient or self.environment not in ("", environment):
                continue
            if each.status == "resolved" and each.key in unannounced:
                numbers.difference_update(unannounced.pop(each.key))
                continue
            numbers.add(number)
            # An earlier one may have arrived although its request had no response.
            if each.status == "firing" and each.queued_ns >= self.since_ns:
                unannounced.setdefault(each.key, []).append(number)
        return numbers
