"""The retention and reporting of notifications that match no destination."""

import json
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final, final

from zerostate.clock import Clock
from zerostate.stack.alerts.absences import MAX_WAIT_NS
from zerostate.stack.alerts.destinations import environment_of
from zerostate.stack.alerts.sender import Sender
from zerostate.stack.alerts.state_store import AlertStateStore
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.stack.alerts.notifications import Notification

WARNING_NS: Final = 86_400 * NS_PER_S
"""How long the warning names the environment of a notification without a recipient."""

MAX_NAMED: Final = 10
"""Maximum number of environments in each list of the warning."""

_MAX_NAME_CHARACTERS: Final = 100


@final
class Unrouted:
    """The queued notifications without a recipient, which wait for one while they matter.

    A firing notification waits until its alert resolves. A resolution waits only if its
    alert had a recipient, so a destination that is added later receives no history.
    """

    def __init__(
        self,
        state_store: AlertStateStore,
        sender: Sender,
        write: Callable[[Callable[[], None]], Awaitable[None]],
        clock: Clock,
    ) -> None:
        self._state_store, self._sender = state_store, sender
        self._write, self._clock = write, clock
        self._recent: dict[str, Notification] = {}

    async def note(self, after: int) -> None:
        """Record which notifications with a number above `after` have no recipient."""
        new = {n: each for n, each in self._sender.unrouted().items() if n > after}
        if not new:
            return
        for each in new.values():
            if not self._sender.is_silenced(each.labels):
                environment = environment_of(each.labels)
                self._recent.pop(environment, None)
                self._recent[environment] = each
        self._recent = dict(list(self._recent.items())[-MAX_NAMED:])
        await self._sender.settle(None, list(new), "no destination matched it")
        await self.drop_obsolete()

    async def drop_obsolete(self) -> None:
        """Remove the notifications that no later destination needs."""
        if not (unrouted := self._sender.unrouted()):
            return
        state, oldest_ns = self._state_store, self._clock.wall_ns() - MAX_WAIT_NS
        outcomes = list(state.deliveries)
        never_routed = {number for number, key in outcomes if not key}
        never_routed -= {number for number, key in outcomes if key}
        obsolete: list[int] = []
        firing: dict[str, list[int]] = {}
        for number, each in unrouted.items():
            is_expired = (each.queued_ns or each.starts_ns) < oldest_ns
            if each.status == "resolved":
                starts = firing.pop(each.key, [])
                if is_expired or (starts and never_routed.issuperset(starts)):
                    obsolete += [*starts, number]
            elif not each.is_transient:
                firing.setdefault(each.key, []).append(number)
            elif is_expired or number in never_routed:
                obsolete.append(number)
        if obsolete:
            await self._write(partial(state.acknowledge, *obsolete))

    def warning(self) -> str:
        """Return a warning if destinations exist but miss notifications, or an empty string."""
        sender, oldest_ns = self._sender, self._clock.wall_ns() - WARNING_NS
        if not sender.channels:
            return ""
        recent = [each for each in self._recent.values() if each.queued_ns > oldest_ns]
        missed = {
            environment_of(each.labels)
            for each in (*sender.unrouted().values(), *recent)
            if not sender.recipients(each) and not sender.is_silenced(each.labels)
        }
        if not missed:
            return ""
        configured = {each.destination.settings.environment for each in sender.channels}
        return (
            f"no destination matches the notifications of {_environments(missed)}, "
            f"because the destinations are limited to {_environments(configured)}; "
            "correct a destination's environment, or add a destination without one"
        )

    def erase(self) -> None:
        """Forget the recent notifications, which may quote deleted data."""
        self._recent.clear()


def _environments(names: set[str]) -> str:
    # JSON encoding escapes the control characters of span data.
    shown = [
        json.dumps(name[:_MAX_NAME_CHARACTERS]) for name in sorted(names)[:MAX_NAMED]
    ]
    rest = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    return f"the environment{'s' * (len(names) > 1)} {', '.join(shown)}{rest}"
