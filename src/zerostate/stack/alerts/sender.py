"""The distribution of queued notifications among the destinations."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import product
from typing import Final, TypeAlias, final

from zerostate.clock import Clock
from zerostate.stack.alerts.absences import Absence
from zerostate.stack.alerts.destinations import Destination, environment_of, recipients
from zerostate.stack.alerts.notifications import INCIDENT, Delivery, Notification
from zerostate.stack.alerts.state_store import AlertStateStore
from zerostate.stack.alerts.transports.channel import Channel
from zerostate.stack.alerts.transports.clients import Client, Clients
from zerostate.stack.alerts.transports.trial import send_tests
from zerostate.stack.server.periodic import PERIODIC

POLL_INTERVAL_S: Final = 0.5

Post: TypeAlias = Callable[[str, object], Awaitable[None]]
"""A replacement for `Webhook.post` that also receives the destination's URL."""


@final
class Sender:
    """Keeps each notification queued until all of its destinations have settled it.

    A destination that replaces another, such as a revoked webhook, gets what that one lacks.
    """

    def __init__(
        self,
        state_store: AlertStateStore,
        page_url: str,
        *,
        write: Callable[[Callable[[], None]], Awaitable[None]],
        firing: Callable[[], Iterable[Notification]],
        is_silenced: Callable[[Mapping[str, str]], bool],
        post: Post | None,
        clock: Clock,
    ) -> None:
        """Send the queue of `state_store`, routing all its updates through `write`."""
        self.channels: list[Channel] = []
        self.discarded = 0
        self.is_silenced = is_silenced
        self._state_store, self._page_url = state_store, page_url
        self._write, self._firing, self._post = write, firing, post
        self._clock = clock
        self._factory = Clients(clock)
        self._clients: dict[Channel, Client] = {}
        self._sending: dict[Channel, asyncio.Task[None]] = {}
        self._twin_ids: dict[str, set[str]] = {}

    @property
    def problem(self) -> str:
        """The errors of the destinations that are failing, or an empty string."""
        return "; ".join(each.problem for each in self.channels if each.problem)

    def configure(self, destinations: Iterable[Destination]) -> None:
        """Replace the destinations. Unchanged ones keep their state."""
        before = self.channels
        self.channels = [self.channel_of(e) or self._open(e) for e in destinations]
        # A saved destination stands in for its twin while the rules file lacks that.
        known = [each.destination for each in {*before, *self.channels}]
        for one, other in product(known, known):
            if one.is_saved != other.is_saved and one.is_twin_of(other):
                self._twin_ids.setdefault(one.id, set()).add(other.id)

    def wake(self) -> None:
        for channel in self.channels:
            channel.wake()

    async def run(self) -> None:
        try:
            # A crash, or a destination that is gone, may have left some behind.
            await self._remove_settled()
            await PERIODIC.repeat("notifications", self._start_due, POLL_INTERVAL_S)
        finally:
            self.channels = []
            await self._close_removed()

    async def send_all(self) -> None:
        """Make one attempt at each destination, regardless of its backoff."""
        await asyncio.gather(*(each.send() for each in await self._hand_over()))
        await self._remove_settled()

    async def test(
        self, destinations: Sequence[Destination] | None = None
    ) -> list[tuple[Destination, str]]:
        """Send a test message, by default to all; return each destination with its error."""
        if destinations is None:
            destinations = [each.destination for each in self.channels]
        problems = await send_tests(destinations, self._page_url, self._clock)
        results = list(zip(destinations, problems, strict=True))
        for destination, problem in results:
            if not problem and (channel := self.channel_of(destination)):
                channel.resume()
        return results

    async def discard(self, destination: Destination, numbers: Iterable[int]) -> int:
        """Drop the notifications that waited for a removed destination, and count them.

        Unlike one that is missing from the rules file, it is not expected to return.
        """
        state, key = self._state_store, destination.id
        if any(each.destination.id == key for each in self.channels):
            return 0  # The rules file has the same destination.
        await self._write(partial(state.forget, key))
        dropped = [n for n in numbers if self.get(n) and not self._has_settled(key, n)]
        self.discarded += len(dropped)
        await self.settle(destination, dropped, "the destination was removed")
        if not self.absences() and (unrouted := self.unrouted()):
            # They would reach the next destination as old news.
            await self._write(partial(state.acknowledge, *unrouted))
        await self._remove_settled()
        return len(dropped)

    def channel_of(self, destination: Destination) -> Channel | None:
        return next((e for e in self.channels if e.destination == destination), None)

    def recipients(self, notification: Notification) -> list[Destination]:
        destinations = [each.destination for each in self.channels]
        return recipients(destinations, environment_of(notification.labels))

    def unrouted(self) -> dict[int, Notification]:
        """Return the queued notifications without a recipient by number, oldest first."""
        queued = list(self._state_store.notifications.items())
        return {number: each for number, each in queued if not self.recipients(each)}

    def absences(self) -> dict[str, Absence]:
        """Return the destinations that are missing from the configuration, by id."""
        present = {each.destination.id for each in self.channels}
        return self._state_store.absent_from(present, self._clock.wall_ns())

    def waiting_count(self) -> int:
        """Count the queued notifications, except those that only absent destinations lack."""
        queued = set(self._state_store.notifications)
        retained = self._settled(queued) if self.absences() else {}
        return len(queued) - len(retained)

    def waiting(self, destination: Destination) -> dict[int, Notification]:
        state, key = self._state_store, destination.id
        return {
            number: each
            for number, each in list(state.notifications.items())
            if not self._has_settled(key, number)
            and destination in self.recipients(each)
        }

    def is_delivering(self, numbers: Sequence[int]) -> bool:
        """Return whether a destination that works has yet to get one of the notifications."""
        working = (each.destination for each in self.channels if not each.problem)
        return any(self.waiting(each).keys() & numbers for each in working)

    def firing(self, destination: Destination) -> list[Notification]:
        queued = {each.key for each in self.waiting(destination).values()}
        return [
            each
            for each in self._firing()
            if each.key not in queued and destination in self.recipients(each)
        ]

    def get(self, number: int) -> Notification | None:
        return self._state_store.notifications.get(number)

    async def settle(
        self, destination: Destination | None, numbers: Sequence[int], problem: str = ""
    ) -> None:
        """Record an outcome at `destination`, or with None the lack of a recipient."""
        delivered_ns = 0 if problem else self._clock.wall_ns()
        deliveries = [
            _delivery(number, each, destination, delivered_ns, problem)
            for number in numbers
            if (each := self.get(number))
        ]
        await self._write(partial(self._state_store.settle, deliveries))
        await self._remove_settled(numbers)

    def of_incidents(self) -> tuple[list[Delivery], list[Delivery]]:
        """Return the settled notifications about incidents, and those that are waiting."""
        outcomes = dict(self._state_store.deliveries)
        held = [e for n in self.unrouted() if (e := outcomes.pop((n, ""), None))]
        settled = outcomes.values()
        waiting = held + [
            _delivery(number, each, channel.destination, 0, channel.problem)
            for channel in self.channels
            for number, each in self.waiting(channel.destination).items()
        ]
        return [e for e in settled if e.incident], [e for e in waiting if e.incident]

    def _open(self, destination: Destination) -> Channel:
        client, url = self._factory.open(destination), destination.settings.url
        post = partial(self._post, url) if self._post else client.post
        channel = Channel(destination, self, post, self._page_url, self._clock)
        self._clients[channel] = client
        return channel

    async def _start_due(self) -> None:
        """Start the attempts that are due. A slow destination must not delay the others."""
        await self._close_removed()
        for channel in await self._hand_over():
            previous = self._sending.get(channel)
            if channel.is_due and (previous is None or previous.done()):
                self._sending[channel] = asyncio.create_task(channel.send())

    async def _hand_over(self) -> list[Channel]:
        """Return the channels, once the new ones know what their predecessors settled."""
        channels = self.channels
        roles = {each.destination.id: each.destination.role for each in channels}
        state, now_ns = self._state_store, self._clock.wall_ns()
        has_expired = any(each.has_expired(now_ns) for each in state.absences.values())
        # A file of secrets may be empty for a moment while it is replaced.
        if roles and (roles != state.roles or has_expired):
            await self._write(partial(state.hand_over, roles, now_ns))
            await self._remove_settled()
        return channels

    async def _close_removed(self) -> None:
        removed = self._clients.keys() - self.channels
        for channel in removed:
            if task := self._sending.pop(channel, None):
                task.cancel()
                await asyncio.wait([task])
            await self._clients.pop(channel).aclose()
        if removed:
            await self._remove_settled()

    def _has_settled(self, key: str, number: int) -> bool:
        """Return whether the destination with this id, or a twin, has settled a notification."""
        keys = key, *self._twin_ids.get(key, ())
        return any((number, each) in self._state_store.deliveries for each in keys)

    def _settled(self, numbers: Iterable[int] | None = None) -> dict[int, Notification]:
        """Return the queued notifications that all their present recipients have settled."""
        state = self._state_store
        return {
            number: each
            for number in (list(state.notifications) if numbers is None else numbers)
            if (each := self.get(number))
            and (own := self.recipients(each))
            and all(self._has_settled(one.id, number) for one in own)
        }

    async def _remove_settled(self, numbers: Iterable[int] | None = None) -> None:
        state, absences = self._state_store, self.absences()
        settled = self._settled(numbers)
        if settled and absences:
            # A resolution may release the firing notification that was retained.
            attempted = {number for number, _ in list(state.deliveries)}
            settled = self._settled(sorted(attempted & state.notifications.keys()))
        obsolete = set(settled)
        for key, absence in absences.items():
            obsolete -= absence.needed(
                {n: e for n, e in settled.items() if not self._has_settled(key, n)}
            )
        if obsolete:
            await self._write(partial(state.acknowledge, *sorted(obsolete)))


def _delivery(
    number: int,
    notification: Notification,
    destination: Destination | None,
    delivered_ns: int,
    problem: str,
) -> Delivery:
    is_incident = notification.name == INCIDENT
    return Delivery(
        number=number,
        destination_id=destination.id if destination else "",
        destination=destination.title if destination else "no recipient",
        incident=notification.labels.get("id", "") if is_incident else "",
        event=notification.event,
        queued_ns=notification.queued_ns or notification.starts_ns,
        delivered_ns=delivered_ns,
        problem=problem,
    )
